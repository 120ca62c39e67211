"""usage: exchange.py NATIVE_PROGRAMS ARM64_PROGRAMS

Passes a data directory from a server on x86-64 to an emulated one on arm64, and back. `.ci/full arm64` runs this test.
"""

import contextlib
import logging
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from dataclasses import dataclass
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.security import CREATOR_ALL_ACL

EMULATOR = Path(__file__).resolve().parents[3] / ".ci/arm64/emulate"
TIMEOUT = 120
NODES = 200


@dataclass
class Platform:
    name: str
    programs: Path
    emulator: list

    def command(self, program, *arguments):
        return [*self.emulator, self.programs / program, *arguments]

    def run(self, program, *arguments):
        """Runs a program that must succeed, and returns its output."""
        result = subprocess.run(self.command(program, *arguments), capture_output=True, text=True, timeout=TIMEOUT)
        assert result.returncode == 0, f"{program} failed on {self.name}: {result.stdout}{result.stderr}"
        return result.stdout


@dataclass
class Server:
    process: subprocess.Popen
    log: Path
    address: str = ""
    client: KazooClient = None

    def wait_for(self, pattern):
        """Waits until the server's output matches a regular expression, and returns the match."""
        deadline = time.monotonic() + TIMEOUT
        while not (match := re.search(pattern, self.log.read_text())):
            assert self.process.poll() is None, f"the server exited with {self.process.returncode}"
            assert time.monotonic() < deadline, f"the server did not print {pattern}"
            time.sleep(0.05)
        return match

    def writes_directly(self):
        """Returns true if the server has a file open for direct, synchronous writes."""
        wanted = os.O_DIRECT | os.O_DSYNC
        for descriptor in Path(f"/proc/{self.process.pid}/fdinfo").iterdir():
            # The server may close other files meanwhile.
            with contextlib.suppress(FileNotFoundError):
                flags = int(re.search(r"flags:\t(\d+)", descriptor.read_text())[1], 8)
                if flags & wanted == wanted:
                    return True
        return False

    def metric(self, name):
        return int(re.search(rf"^{name}\t(\d+)$", self.ask(b"mntr"), re.MULTILINE)[1])

    def ask(self, word):
        host, port = self.address.split(":")
        with socket.create_connection((host, port), TIMEOUT) as connection, connection.makefile() as reply:
            connection.sendall(word)
            return reply.read()


@contextlib.contextmanager
def running(platform, data, *settings):
    """Starts a server, connects a client, and at the end kills the server with SIGKILL."""
    command = platform.command("corral-server")
    fixed = ["clientPortAddress=127.0.0.1", "clientPort=0", "admin.enableServer=false", "4lw.commands.whitelist=mntr"]
    for setting in [f"dataDir={data}", *fixed, *settings]:
        command += ["-o", setting]

    with tempfile.NamedTemporaryFile() as log:
        server = Server(subprocess.Popen(command, stdout=log, stderr=log), Path(log.name))
        try:
            server.address = server.wait_for(r"serving +(\S+),")[1]
            server.client = KazooClient(server.address, timeout=TIMEOUT, auth_data=[("digest", "user:password")])
            server.client.start(TIMEOUT)
            yield server
        except Exception:
            print(f"The output of the server on {platform.name}:\n{server.log.read_text()}", file=sys.stderr)
            raise
        finally:
            server.process.kill()
            server.process.wait()
            if server.client:
                server.client.stop()
                server.client.close()


def write_subtree(client, root):
    """Writes compressible and random values of many lengths, with several types of transactions."""
    generator = random.Random(root)
    client.create(root, makepath=True)
    # The bytes of these names have the high bit set, and C's `char` is signed only on x86-64.
    paths = [f"{root}/größe-{number}" for number in range(NODES)]
    values = [generator.randbytes(number) * (1 + number % 50) for number in range(NODES)]
    replies = [client.create_async(path, value) for path, value in zip(paths, values)]
    for reply in replies:
        reply.get(TIMEOUT)

    # Only a server that computes the same hash of the password can serve this node.
    client.create(f"{root}/protected-", generator.randbytes(300_000), acl=CREATOR_ALL_ACL, sequence=True)
    client.set_acls(paths[0], CREATOR_ALL_ACL)

    multi = client.transaction()
    multi.set_data(paths[1], b"changed")
    multi.delete(paths[2])
    for result in multi.commit():
        assert not isinstance(result, Exception), repr(result)


def read_tree(client):
    """Returns the value, the metadata and the ACL of each node that `write_subtree` has written below /test."""
    replies = {}
    for subtree in client.get_children("/test"):
        root = f"/test/{subtree}"
        for path in [root, *(f"{root}/{name}" for name in client.get_children(root))]:
            replies[path] = [client.get_async(path), client.get_acls_async(path)]
    return {path: [reply.get(TIMEOUT) for reply in pair] for path, pair in replies.items()}


class Exchange(unittest.TestCase):
    def setUp(self):
        # The system's temporary directory may be a tmpfs, which has no direct I/O.
        self.data = Path(self.enterContext(tempfile.TemporaryDirectory(dir=ARM64.programs)))

    def assert_tree(self, server, expected):
        found = read_tree(server.client)
        self.assertEqual(set(found), set(expected))
        for path, node in expected.items():
            self.assertEqual(found[path], node, path)
        self.assertEqual(server.metric("zk_digest_mismatches_count"), 0)

    def write(self, platform, compression):
        """Leaves a new snapshot, and transactions that only the log has. Returns the tree."""
        with running(platform, self.data, f"snapshot.compression={compression}", f"snapCount={NODES}") as server:
            write_subtree(server.client, f"/test/{platform.name}-snapshot")
            server.wait_for("Snapshotting: .* taken in")
            tree = read_tree(server.client)

        with running(platform, self.data) as server:
            self.assert_tree(server, tree)
            write_subtree(server.client, f"/test/{platform.name}-log")
            return read_tree(server.client)

    def assert_recovers(self, platform, tree):
        platform.run("corral-tool", "snapshot", "verify", self.data, "--log", self.data)

        # A server that could not read this snapshot would fall back to an older one, and serve the same tree.
        newest = max(self.data.glob("corral-snapshots/snapshot-" + "?" * 16))
        with running(platform, self.data) as server:
            self.assertIn(f"nodes of {newest}, then", server.log.read_text())
            self.assertGreater(server.metric("zk_sum_startup_txns_loaded"), NODES)
            self.assert_tree(server, tree)

    def round_trip(self, compression):
        tree = self.write(NATIVE, compression)
        self.assert_recovers(ARM64, tree)

        tree = self.write(ARM64, compression)
        self.assert_recovers(NATIVE, tree)

    def test_round_trip_with_zstd(self):
        self.round_trip("zstd")

    def test_round_trip_with_lz4(self):
        self.round_trip("lz4")

    def test_round_trip_without_compression(self):
        self.round_trip("none")

    def test_a_kill_under_load_loses_no_acknowledged_write(self):
        # With pwrite, dsync is direct and fdatasync is buffered. O_DIRECT has another value on arm64.
        for sync in ["dsync", "fdatasync"]:
            with running(ARM64, self.data, "log.io=pwrite", f"log.sync={sync}") as server:
                self.assertEqual(server.writes_directly(), sync == "dsync")

                replies = []
                for number in range(3 * NODES):
                    replies.append(server.client.create_async(f"/{sync}-{number}", bytes(5000)))
                    if number >= NODES:
                        replies[number - NODES].get(TIMEOUT)
            acknowledged = {reply.get().removeprefix("/") for reply in replies if reply.successful()}

            for platform in [ARM64, NATIVE]:
                with running(platform, self.data) as server:
                    lost = acknowledged - set(server.client.get_children("/"))
                    self.assertEqual(lost, set(), f"{sync}, read on {platform.name}")

    def test_the_shell_on_arm64_works_with_a_server_on_x86_64(self):
        with running(NATIVE, self.data) as server:
            ARM64.run("corral-cli", "-server", server.address, "create", "/größe", "value")
            self.assertEqual(server.client.get("/größe")[0], b"value")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)

    NATIVE = Platform("x86-64", Path(sys.argv[1]).resolve(), [])
    ARM64 = Platform("arm64", Path(sys.argv[2]).resolve(), [EMULATOR])
    # kazoo warns of each connection that a kill drops.
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    unittest.main(argv=sys.argv[:1], verbosity=2)
