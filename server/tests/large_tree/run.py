#!/usr/bin/env python3
"""Runs servers with a large deep tree and default timeouts, and prints what each step has cost.

One server is filled, takes a snapshot under writes, and is restarted before and after lone writes. If three such trees fit on the host, it
then grows into an ensemble, in which a member is replaced and the leader is killed under writes, and a backup is restored.
Each step compares the digests. The data is in TMPDIR, and takes about 600 bytes for each node of each server.
"""

import argparse
import contextlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

# The memory that one server needs for each key, with a margin.
CORRAL_BYTES = 190
ZOOKEEPER_BYTES = 650
# The disk space that one server needs for each key.
DISK_BYTES = 600
# An hour at ten writes a second.
LONE_WRITES = 36_000
STEP_SECONDS_MAX = 1800


def available_memory():
    return int(re.search(r"MemAvailable: *(\d+)", Path("/proc/meminfo").read_text())[1]) * 1024


def keys_that_fit(memory_bytes):
    return min(available_memory() // memory_bytes, shutil.disk_usage(tempfile.gettempdir()).free // DISK_BYTES)


def free_ports(count):
    with contextlib.ExitStack() as sockets:
        return [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Server:
    def __init__(self, command, home, number, ports):
        self.command = command
        self.number = number
        self.data = home / f"data-{number}"
        self.port, self.admin_port, quorum_port, election_port = ports
        self.line = f"server.{number}=127.0.0.1:{quorum_port}:{election_port}"
        self.process = None

    def start(self, members=()):
        self.data.mkdir(exist_ok=True)
        (self.data / "myid").write_text(str(self.number))
        # ZooKeeper must complete a whole synchronization within this limit.
        init_limit = 300 if self.command[0] == "java" else 10
        lines = ["tickTime=2000", f"initLimit={init_limit}", "syncLimit=5", "autopurge.purgeInterval=1", "4lw.commands.whitelist=*"]
        lines += [f"dataDir={self.data}", "clientPortAddress=127.0.0.1", f"clientPort={self.port}"]
        lines += ["admin.serverAddress=127.0.0.1", f"admin.serverPort={self.admin_port}"]
        config = self.data.with_suffix(".cfg")
        config.write_text("\n".join(lines + [member.line for member in members]) + "\n")

        with self.data.with_suffix(".log").open("w") as log:
            self.process = subprocess.Popen([*self.command, config], stdout=log, stderr=log)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def log(self):
        return self.data.with_suffix(".log").read_text()

    def ask(self, word, pattern):
        assert self.process.poll() is None, f"server {self.number} has exited:\n{self.log()[-3000:]}"
        try:
            with socket.create_connection(("127.0.0.1", self.port), 10) as connection:
                connection.sendall(word.encode())
                return re.findall(pattern, connection.makefile().read())
        except OSError:
            return []

    def mode(self):
        return "".join(self.ask("srvr", r"Mode: (\w+)"))

    def zxid(self):
        return int("".join(self.ask("srvr", r"Zxid: (\w+)")) or "0", 16)

    def state(self):
        """The number of nodes, and the newest recorded digest with its zxid."""
        return self.ask("srvr", r"Node count: (\d+)"), self.ask("hash", r"(\w+): (-?\d+)")[-1:]

    def peak_gb(self):
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) * 1024 / 1e9


def wait_for(what, condition):
    began = time.monotonic()
    while not condition():
        assert time.monotonic() - began < STEP_SECONDS_MAX, f"timed out while waiting for {what}"
        time.sleep(0.02)
    return time.monotonic() - began


class Run:
    def __init__(self, programs, keys, servers, is_corral):
        self.programs = programs
        self.keys = keys
        self.servers = servers
        self.is_corral = is_corral

    def report(self, step, seconds, server):
        print(f"{self.keys:>11,} keys  {step:<26}{seconds:8.1f} s {server.peak_gb():7.2f} GB", flush=True)

    def load(self, server, duration, pace=("--connections", "4", "--rate", "1000")):
        tree = ["--tree", "deep", "--keys", str(self.keys), "--reuse"]
        writes = ["--workload", "set", *pace, "--warmup", "1ms", "--duration", duration]
        command = [self.programs / "corral-bench", "load", "--hosts", f"127.0.0.1:{server.port}", *tree, *writes]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL)

    @contextlib.contextmanager
    def writes(self, server):
        """Writes before, during and after the block. Digests are recorded for every 128th transaction."""

        def await_writes():
            wait_for("service", server.mode)
            target = server.zxid() + 300
            wait_for("writes", lambda: server.zxid() > target or load.poll() is not None)
            assert load.poll() is None, "the load generator has exited"

        load = self.load(server, "3600s")
        try:
            await_writes()
            yield
            await_writes()
        finally:
            load.send_signal(signal.SIGINT)
            load.wait()

    def assert_state(self, server, expected):
        nodes, digest = expected
        assert digest and self.keys < int(nodes[0]) < 1.1 * self.keys, expected
        assert digest[0] in server.ask("hash", r"(\w+): (-?\d+)"), f"server {server.number} lacks the digest {digest}"
        # ZooKeeper also counts mismatches after it has received a snapshot under writes.
        if self.is_corral:
            assert server.ask("mntr", r"digest_mismatches_count\s(\d+)") == ["0"], f"server {server.number} has diverged"

    def assert_agreement(self):
        wait_for("equal zxids", lambda: len({server.zxid() for server in self.servers}) == 1)
        expected = self.servers[0].state()
        for server in self.servers:
            self.assert_state(server, expected)

    def snapshot(self, server):
        """Returns the duration of a new snapshot, without the wait for one that is running."""
        if not self.is_corral:
            # It takes one at each start, so this one is without writes.
            return int(re.findall(r"Snapshot taken in (\d+) ms", server.log())[-1]) / 1000

        zxid = server.zxid()
        url = f"http://127.0.0.1:{server.admin_port}/commands/snapshot?streaming=false"
        request = urllib.request.Request(url, headers={"Authorization": "digest test:test"})
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=STEP_SECONDS_MAX).read()

        def durations():
            taken = re.findall(r"Snapshotting: (\w+) .* taken in (\d+) ms", server.log())
            return [int(ms) / 1000 for start, ms in taken if int(start, 16) >= zxid]

        wait_for("the snapshot", durations)
        return durations()[0]

    def fill(self):
        """Corral also fills ZooKeeper's tree, which saves most of the time."""
        server = self.servers[0]
        command = server.command
        server.command = [self.programs / "corral-server"]
        server.start()
        wait_for("the first start", server.mode)
        began = time.monotonic()
        self.load(server, "100ms").wait()
        self.report("fill", time.monotonic() - began, server)
        if self.is_corral:
            return

        server.kill()
        filled = server.data.rename(server.data.with_name("filled"))
        subprocess.run([self.programs / "corral-tool", "export", "--end-sessions", filled, server.data], check=True, stdout=subprocess.DEVNULL)
        shutil.rmtree(filled)
        server.command = command
        server.start()
        wait_for("ZooKeeper's first start", server.mode)

    def standalone(self):
        server = self.servers[0]
        with self.writes(server):
            self.report("snapshot", self.snapshot(server), server)
        self.restart("restart", server)

        target = server.zxid() + LONE_WRITES
        load = self.load(server, "3600s", ["--connections", "1", "--outstanding", "1"])
        try:
            wait_for("the lone writes", lambda: server.zxid() > target)
        finally:
            load.send_signal(signal.SIGINT)
            load.wait()
        self.restart("restart after lone writes", server)

    def restart(self, step, server):
        expected = server.state()
        server.kill()
        server.start()
        self.report(step, wait_for("the restart", server.mode), server)
        self.assert_state(server, expected)

    def ensemble(self):
        members = self.servers
        leader, follower, joiner = members
        leader.kill()
        for server in [leader, follower, joiner] if self.is_corral else [leader, follower]:
            server.start(members)
        wait_for("the ensemble", lambda: all(server.mode() for server in members if server.process))

        joiner.kill()
        shutil.rmtree(joiner.data, ignore_errors=True)
        with self.writes(follower):
            joiner.start(members)
            self.report("join", wait_for("the new member", joiner.mode), joiner)
        self.assert_agreement()
        if not self.is_corral:
            return
        assert joiner.log().count("FOLLOWING") == 1, f"the join has needed several attempts:\n{joiner.log()}"

        with self.writes(follower):
            assert leader.mode() == "leader"
            leader.kill()
            self.report("failover", wait_for("a leader", lambda: "leader" in (follower.mode(), joiner.mode())), follower)
            leader.start(members)
            self.report("former leader's restart", wait_for("the former leader", leader.mode), leader)
        assert "receiving a snapshot" not in leader.log(), leader.log()
        self.assert_agreement()
        self.backup(follower, joiner)

    def backup(self, source, target):
        nodes, _ = source.state()
        zxid = source.zxid()
        copy = source.data.with_name("backup")
        began = time.monotonic()
        subprocess.run([self.programs / "corral-tool", "backup", source.data, copy], check=True, stdout=subprocess.DEVNULL)
        self.report("backup", time.monotonic() - began, source)

        for server in self.servers:
            server.kill()
            shutil.rmtree(server.data)
        began = time.monotonic()
        restore = subprocess.run([self.programs / "corral-tool", "restore", copy, target.data], capture_output=True, text=True)
        assert restore.returncode == 0 and "corrupted" not in restore.stderr, restore.stderr
        target.start()
        wait_for("the restored server", target.mode)
        self.report("restore and start", time.monotonic() - began, target)
        # The restore has compared the digests. It writes one snapshot, so the server knows no earlier ones.
        assert target.state()[0] == nodes and target.zxid() >= zxid


def key_count(text):
    trees = {"standalone": 1, "ensemble": 3}.get(text)
    keys = min(keys_that_fit(CORRAL_BYTES) // trees // 10**6 - 1, 100) * 10**6 if trees else int(text)
    if not 1000 <= keys <= 10**8:
        raise argparse.ArgumentTypeError("the tree must have 1,000 to 100 million keys")
    return keys


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of corral-server, corral-bench and corral-tool")
    parser.add_argument("keys", type=key_count, nargs="+", help="a number, or as many as fit: standalone, ensemble")
    parser.add_argument("--zookeeper", metavar="JARS", help="run ZooKeeper from the jars in this directory instead")
    options = parser.parse_args()
    if not (options.programs / "corral-server").exists():
        parser.error(f"{options.programs} has no corral-server; run cargo build --release, and pass target/release")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    for keys in options.keys:
        memory_bytes = ZOOKEEPER_BYTES if options.zookeeper else CORRAL_BYTES
        needed = keys * memory_bytes
        trees = keys_that_fit(memory_bytes) // keys
        if trees == 0:
            sys.exit(f"{keys:,} keys need {needed / 1e9:.0f} GB of memory and {keys * DISK_BYTES / 1e9:.0f} GB in TMPDIR; use fewer keys")

        command = [options.programs / "corral-server"]
        if options.zookeeper:
            java = ["java", f"-Xmx{(needed >> 20) + 512}m", "-Dorg.apache.logging.log4j.level=INFO"]
            command = [*java, "-cp", f"{options.zookeeper}/*", "org.apache.zookeeper.server.quorum.QuorumPeerMain"]

        with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as running:
            ports = free_ports(12)
            servers = [Server(command, Path(home), index + 1, ports[index::3]) for index in range(3)]
            for server in servers:
                running.callback(server.kill)

            run = Run(options.programs, keys, servers, not options.zookeeper)
            run.fill()
            run.standalone()
            if trees >= 3:
                run.ensemble()


if __name__ == "__main__":
    main()
