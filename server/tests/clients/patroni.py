"""Runs Patroni with two PostgreSQL servers. Patroni uses the coordination server to decide which of them leads.

usage: CORRAL_SERVER=path/of/corral-server VENV/bin/python patroni.py
       ZOOKEEPER_JARS=DIR VENV/bin/python patroni.py       the same with Apache ZooKeeper, for comparison

VENV has `patroni[zookeeper]` and `psycopg2-binary`. PostgreSQL is Debian's. If root starts this program,
PostgreSQL and Patroni run as the user postgres, because they refuse to run as root.

What this proves: the leader's lock is an ephemeral node, and one Patroni at a time holds it. When its holder dies,
the lock becomes free after the session timeout, not earlier and not much later. A change of the configuration
reaches all members through watches. Sessions, locks and data survive a kill and restart of the coordination
server. For the user this means: there are never two PostgreSQL servers that accept writes, and no acknowledged
write is lost (Patroni replicates synchronously).

One thread writes without a pause to the PostgreSQL server that accepts writes, and remembers what was
acknowledged. Another one asks both servers without a pause whether they accept writes. The cases run one after the
other. Each case continues with the state that the last one left, and waits for conditions with deadlines. The
first failure ends the run.

Prints `ok NAME: measurements` or `FAILED NAME: why` for each case. The exit status is 0 only if nothing failed.

Invariant: no process outlives this one. It adopts the orphans of its children, and kills all its descendants at
the end. Only a kill -9 of this process prevents that.

Not here: ensembles, a partitioned network, power losses (PostgreSQL runs with fsync=off).
"""

import contextlib
import ctypes
import glob
import json
import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import psutil
import psycopg2
from kazoo.client import KazooClient

TTL = 20.0  # Session timeout in seconds, the shortest that Patroni accepts.
TICK = 1.0  # tickTime in seconds. An expired session ends at most this much late.
LOOP = 2.0  # Seconds between two checks by Patroni.
RETRY = 4.0  # Seconds for which a leader keeps leading without the coordination server.
WAIT = 60.0  # Upper bound for a single wait, long enough for a busy machine.
SLACK = 10.0  # Tolerance for times with an upper bound: promotion, connecting, scheduling.
NAMES = ("a", "b")
SCOPE = "/service/test"


def until(what, condition, seconds=WAIT):
    """Polls until `condition()` is true, and returns its value."""
    deadline = time.monotonic() + seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds:g} s for {what}")
        time.sleep(0.05)


def free_ports(count):
    """Returns free ports below the range that the system uses for outgoing connections."""
    ports = []
    while len(ports) < count:
        port = random.randrange(20000, 30000)
        with contextlib.suppress(OSError), socket.socket() as sock:
            sock.bind(("127.0.0.1", port))
            if port not in ports:
                ports.append(port)
    return ports


class Coordination:
    """The coordination server."""

    def __init__(self, work, port):
        self.work, self.port, self.process = work, port, None
        os.makedirs(f"{work}/coordination")
        with open(f"{work}/zoo.cfg", "w") as file:
            file.write(
                f"tickTime={TICK * 1000:.0f}\ninitLimit=10\nsyncLimit=5\ndataDir={work}/coordination\nclientPort={port}\n"
                "clientPortAddress=127.0.0.1\nmaxSessionTimeout=60000\nadmin.enableServer=false\n"
            )
        jars = os.environ.get("ZOOKEEPER_JARS")
        if jars:
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            self.command = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
            self.command += ["-XX:-UsePerfData", "-Xshare:auto"]
            self.command += ["-cp", f"{jars}/*", main, f"{work}/zoo.cfg"]
        else:
            self.command = [os.environ["CORRAL_SERVER"], "--config", f"{work}/zoo.cfg"]

    def start(self):
        with open(f"{self.work}/coordination.log", "a") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.work)
        until("the coordination server", self.serves)

    def serves(self):
        assert self.process.poll() is None, "the coordination server has ended"
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=2) as sock:
                sock.sendall(b"srvr")
                return b"Mode: " in b"".join(iter(lambda: sock.recv(4096), b""))
        except OSError:
            return False

    def kill(self):
        self.process.kill()
        self.process.wait()


class Node:
    """A PostgreSQL server with its Patroni."""

    def __init__(self, name, work, coordination_port, bin_dir):
        self.name, self.work = name, work
        self.port, self.rest = free_ports(2)
        self.data = f"{work}/{name}/data"
        self.log = f"{work}/{name}.log"
        os.makedirs(f"{work}/{name}")
        own(f"{work}/{name}")
        config = {
            "scope": "test",
            "name": name,
            "restapi": {"listen": f"127.0.0.1:{self.rest}", "connect_address": f"127.0.0.1:{self.rest}"},
            "zookeeper": {"hosts": [f"127.0.0.1:{coordination_port}"]},
            "bootstrap": {
                "dcs": {
                    "ttl": int(TTL),
                    "loop_wait": int(LOOP),
                    "retry_timeout": int(RETRY),
                    "synchronous_mode": True,
                    "postgresql": {"use_pg_rewind": True, "parameters": {"fsync": "off", "shared_buffers": "16MB"}},
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, {"auth": "trust"}, "data-checksums"],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "connect_address": f"127.0.0.1:{self.port}",
                "data_dir": self.data,
                "bin_dir": bin_dir,
                "pgpass": f"{work}/{name}/pgpass",
                "authentication": {
                    "superuser": {"username": "postgres", "password": "p"},
                    "replication": {"username": "replicator", "password": "p"},
                },
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                "parameters": {"unix_socket_directories": f"{work}/{name}"},  # pg_rewind accepts no sockets in the data directory.
            },
        }
        with open(f"{work}/{name}.yml", "w") as file:
            json.dump(config, file)  # JSON is also YAML.

    def start(self):
        user = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.getuid() == 0 else {}
        program = os.path.join(os.path.dirname(sys.executable), "patroni")
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(
                [program, f"{self.work}/{self.name}.yml"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=f"{self.work}/{self.name}", start_new_session=True, **user,
            )  # fmt: skip

    def kill(self):
        """Kills Patroni and PostgreSQL, so that the other node sees a power loss. Patroni dies first, because
        it would announce the end of PostgreSQL."""
        with open(f"{self.data}/postmaster.pid") as file:
            postmaster = psutil.Process(int(file.readline()))
        family = [postmaster, *postmaster.children(recursive=True)]
        for process in [psutil.Process(self.process.pid), *family]:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        self.process.wait()
        until("the end of its processes", lambda: not any(process.is_running() for process in family))

    def ask(self, path, method="GET", body=None):
        """Returns the reply of this node's Patroni, or `None` for an error. `/primary` is an error on a node
        that does not lead."""
        data = json.dumps(body).encode() if body is not None else None
        request = urllib.request.Request(f"http://127.0.0.1:{self.rest}{path}", data=data, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                text = answer.read().decode()
        except OSError:  # This includes HTTP errors.
            return None
        return json.loads(text) if text.startswith("{") else text

    def connect(self):
        return psycopg2.connect(host="127.0.0.1", port=self.port, user="postgres", dbname="postgres", connect_timeout=2)

    def query(self, sql):
        with contextlib.closing(self.connect()) as connection, connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchall()

    def takes_writes(self):
        try:
            return not self.query("SELECT pg_is_in_recovery()")[0][0]
        except psycopg2.Error:
            return False


class Writer(threading.Thread):
    """Inserts rows one by one on the server that accepts writes, and remembers which of them were acknowledged."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.acknowledged, self.ended = [], False
        self.where = {
            "host": ",".join("127.0.0.1" for _ in nodes), "port": ",".join(str(node.port) for node in nodes), "user": "postgres",
            "dbname": "postgres", "target_session_attrs": "read-write", "connect_timeout": 2,
        }  # fmt: skip

    def run(self):
        number = 0
        while not self.ended:
            try:
                with contextlib.closing(psycopg2.connect(**self.where)) as connection, connection.cursor() as cursor:
                    connection.autocommit = True
                    while not self.ended:
                        number += 1
                        cursor.execute("INSERT INTO rows VALUES (%s)", (number,))
                        self.acknowledged.append(number)
                        time.sleep(0.005)
            except psycopg2.Error:
                time.sleep(0.05)

    def goes_on(self):
        """Waits for an acknowledged write that started after this call."""
        enough = len(self.acknowledged) + 2
        until("writes to continue", lambda: len(self.acknowledged) >= enough)


class Witness(threading.Thread):
    """Asks all the time which servers accept writes. Three replies prove that both do: one server, the other,
    and the first again."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes, self.ended, self.looks, self.two = nodes, False, 0, 0

    def run(self):
        one, other = self.nodes
        while not self.ended:
            if one.takes_writes() and other.takes_writes() and one.takes_writes():
                self.two += 1
            self.looks += 1
            time.sleep(0.02)


class Cluster:
    def __init__(self, work):
        bin_dir = sorted(glob.glob("/usr/lib/postgresql/*/bin"))[-1]
        self.coordination = Coordination(work, *free_ports(1))
        self.nodes = [Node(name, work, self.coordination.port, bin_dir) for name in NAMES]
        self.writer, self.witness = Writer(self.nodes), Witness(self.nodes)

    def leader(self):
        """Returns the node that Patroni calls the leader, if it accepts writes and is the only one."""
        leaders = [node for node in self.nodes if node.ask("/primary") and node.takes_writes()]
        return leaders[0] if len(leaders) == 1 else None

    def whole(self):
        """Returns the leader if the other node replicates from it synchronously."""
        leader = self.leader()
        cluster = leader and leader.ask("/cluster")
        if not cluster:
            return None
        members = {member["name"]: (member["role"], member["state"]) for member in cluster["members"]}
        other = self.other(leader)
        expected = {leader.name: ("leader", "running"), other.name: ("sync_standby", "streaming")}
        timelines = {member.get("timeline") for member in cluster["members"]}
        streams = leader.query("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'sync'")[0][0]
        return leader if members == expected and len(timelines) == 1 and streams == 1 else None

    def other(self, node):
        return next(other for other in self.nodes if other is not node)

    def timeline(self, node):
        return node.ask("/patroni")["timeline"]

    def all_there(self, node):
        """Checks that a node has all rows acknowledged so far. A standby may show them a moment later."""
        expected = set(self.writer.acknowledged)
        rows = until("acknowledged rows", lambda: (rows := {row for (row,) in node.query("SELECT id FROM rows")}) >= expected and rows)
        return f"{len(expected)} rows acknowledged, {len(rows)} found"

    # -- the cases, in their order --

    def bootstrap(self):
        """Both nodes start at the same time without data, and one of them creates the database."""
        self.coordination.start()
        for node in self.nodes:
            node.start()
        leader = until("a leader and a standby", self.whole, 2 * WAIT)
        with contextlib.closing(leader.connect()) as connection, connection, connection.cursor() as cursor:
            cursor.execute("CREATE TABLE rows (id bigint PRIMARY KEY)")
        self.writer.start()
        self.witness.start()
        self.writer.goes_on()
        systems = {node.query("SELECT system_identifier FROM pg_control_system()")[0][0] for node in self.nodes}
        assert len(systems) == 1, systems
        return f"{leader.name} leads; {self.all_there(self.other(leader))}"

    def nodes_of_patroni(self):
        """Checks Patroni's nodes in the coordination server: the lock and the member node of the leader belong
        to the same session."""
        leader = self.leader()
        with self.client() as client:
            value, lock = client.get(f"{SCOPE}/leader")
            assert value.decode() == leader.name, value
            owners = {name: client.get(f"{SCOPE}/members/{name}")[1].ephemeralOwner for name in client.get_children(f"{SCOPE}/members")}
            assert set(owners) == set(NAMES) and len(set(owners.values())) == 2 and 0 not in owners.values(), owners
            assert lock.ephemeralOwner == owners[leader.name], (lock, owners)
            assert client.get(f"{SCOPE}/initialize")[1].ephemeralOwner == 0
            return " ".join(sorted(client.get_children(SCOPE)))

    def configuration(self):
        """A configuration change through one node reaches both."""
        # An odd number: PostgreSQL shows 2048kB as 2MB.
        value = f"{random.randrange(1001, 9000, 2)}kB"
        answer = self.leader().ask("/config", "PATCH", {"postgresql": {"parameters": {"work_mem": value}}})
        assert answer["postgresql"]["parameters"]["work_mem"] == value, answer
        begin = time.monotonic()
        until("both nodes to use the new value", lambda: all(node.query("SHOW work_mem") == [(value,)] for node in self.nodes), LOOP + SLACK)
        return f"after {time.monotonic() - begin:.1f} s"

    def switchover(self):
        """The lock is handed over on request."""
        old = self.leader()
        new = self.other(old)
        before = self.timeline(old)
        begin = time.monotonic()
        # The answer does not count: Patroni reads lock and request one after the other, and if both change in between, it
        # reports a failure that was none.
        old.ask("/switchover", "POST", {"leader": old.name, "candidate": new.name})
        until("leader and standby to swap roles", lambda: self.whole() is new)
        assert self.timeline(new) == before + 1
        self.writer.goes_on()
        return f"complete after {time.monotonic() - begin:.1f} s; {self.all_there(new)}"

    def failover(self):
        """The leader dies. Its session ends when its timeout is over, not earlier, and the other node takes over."""
        old = self.whole()
        new = self.other(old)
        before = self.timeline(old)
        with self.client() as client:
            gone = threading.Event()
            client.get(f"{SCOPE}/leader", watch=lambda event: event.type == "DELETED" and gone.set())
            begin = time.monotonic()
            old.kill()
            assert gone.wait(TTL + TICK + SLACK), "the lock of the dead leader was not released"
            free = time.monotonic() - begin
        until("the other node to lead", lambda: self.leader() is new, LOOP + SLACK)
        led = time.monotonic() - begin
        self.writer.goes_on()
        assert self.timeline(new) == before + 1
        assert free > TTL * 0.6, f"the lock was free after only {free:.1f} s"
        assert free < TTL + TICK + 4, f"the lock stayed for {free:.1f} s"
        return f"lock free after {free:.1f} s, the other node led after {led:.1f} s; {self.all_there(new)}"

    def comes_back(self):
        """The killed node comes back as a standby."""
        leader = self.leader()
        begin = time.monotonic()
        self.other(leader).start()
        until("the node to follow", lambda: self.whole() is leader, 2 * WAIT)
        return f"after {time.monotonic() - begin:.1f} s; {self.all_there(self.other(leader))}"

    def restart(self):
        """The coordination server is killed and started again. Sessions, the lock and the leader must stay the same."""
        leader = self.whole()
        before, lock = self.timeline(leader), self.lock()
        begin = time.monotonic()
        self.coordination.kill()
        self.coordination.start()
        down = time.monotonic() - begin
        assert self.lock() == lock, "the lock has changed"
        # Wait until all sessions that did not come back have expired.
        end = time.monotonic() + TTL + 2 * TICK
        while time.monotonic() < end:
            assert self.lock() == lock, "the lock has changed"
            assert leader.takes_writes(), "the leader no longer accepts writes"
            time.sleep(0.2)
        until("a leader and a standby", lambda: self.whole() is leader)
        assert self.timeline(leader) == before
        self.writer.goes_on()
        return f"served again after {down:.1f} s; {leader.name} still leads; {self.all_there(self.other(leader))}"

    def outage(self):
        """The coordination server is away for longer than any session timeout, so no node leads. It comes back
        with all sessions and the lock, and then one node leads again."""
        lock = self.lock()
        begin = time.monotonic()
        self.coordination.kill()
        until("the leader to step down", lambda: not any(node.takes_writes() for node in self.nodes), TTL + SLACK)
        stepped = time.monotonic() - begin
        while time.monotonic() < begin + TTL + 2 * TICK:
            assert not any(node.takes_writes() for node in self.nodes), "a node leads without the lock"
            time.sleep(0.2)
        self.coordination.start()
        begin = time.monotonic()
        assert self.lock() == lock, "the lock has changed"
        leader = until("a leader and a standby", self.whole, TTL + WAIT)
        self.writer.goes_on()
        return f"no leader after {stepped:.1f} s; complete {time.monotonic() - begin:.1f} s after its return; {self.all_there(leader)}"

    def never_two(self):
        """The two servers never accepted writes at the same time, and no acknowledged row is lost."""
        self.writer.ended = self.witness.ended = True
        self.writer.join(WAIT)
        self.witness.join(WAIT)
        assert self.witness.two == 0, f"two servers accepted writes in {self.witness.two} of {self.witness.looks} checks"
        return f"{self.witness.looks} checks; " + "; ".join(f"{node.name}: {self.all_there(node)}" for node in self.nodes)

    # -- helpers of the cases --

    @contextlib.contextmanager
    def client(self):
        client = KazooClient(f"127.0.0.1:{self.coordination.port}", timeout=20)
        client.start(timeout=WAIT)
        try:
            yield client
        finally:
            client.stop()
            client.close()

    def lock(self):
        with self.client() as client:
            value, stat = client.get(f"{SCOPE}/leader")
            return value, stat.czxid, stat.ephemeralOwner


CASES = (
    "bootstrap", "nodes_of_patroni", "configuration", "switchover", "failover", "comes_back", "restart", "outage", "never_two",
)


def own(path):
    """Gives a file to the user who runs PostgreSQL."""
    if os.getuid() == 0:
        user = pwd.getpwnam("postgres")
        os.chown(path, user.pw_uid, user.pw_gid)


def reap(*_):
    """Reaps adopted processes that have ended. Patroni waits for a stopped PostgreSQL until not even a zombie
    is left."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def end_all():
    def rest():
        children = psutil.Process().children(recursive=True)
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()
        return children

    until("the end of all processes", lambda: not rest(), 20)


def main():
    if not (os.environ.get("CORRAL_SERVER") or os.environ.get("ZOOKEEPER_JARS")):
        sys.exit(__doc__.split("\n\n")[1])
    pr_set_child_subreaper = 36
    if ctypes.CDLL(None).prctl(pr_set_child_subreaper, 1, 0, 0, 0):
        sys.exit("prctl(PR_SET_CHILD_SUBREAPER) failed: this process cannot adopt orphans")
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(130))
    signal.signal(signal.SIGCHLD, reap)
    work = tempfile.mkdtemp(prefix="patroni-")
    os.chmod(work, 0o755)
    failed = None
    try:
        cluster = Cluster(work)
        for name in CASES:
            begin = time.monotonic()
            try:
                said = getattr(cluster, name)()
            except Exception as error:
                failed = name
                print(f"FAILED {name}: {type(error).__name__}: {' '.join(str(error).split())[:600]}", flush=True)
                for log in sorted(glob.glob(f"{work}/*.log")):
                    with open(log, errors="replace") as file:
                        lines = [line for line in file.read().splitlines() if "is starting up" not in line]
                        print(f"--- {log}", *lines[-40:], sep="\n", file=sys.stderr)
                break
            print(f"ok {name}: {said} [{time.monotonic() - begin:.1f} s]", flush=True)
    finally:
        end_all()
        shutil.rmtree(work, ignore_errors=True)
    os._exit(1 if failed else 0)  # Threads of a failed case may still wait.


if __name__ == "__main__":
    main()
