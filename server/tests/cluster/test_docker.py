"""The image under Docker's engine, with the commands of the manual."""

import json
import os
import subprocess
import tempfile
import unittest
import urllib.request
from pathlib import Path

from cluster import eventually, manual, run
from helm import ROOT
from release import shell
from writer import Writer

GUIDE = manual("containers.md")
SINGLE, ENSEMBLE = GUIDE.pop("Containers")
TOP, STATUS_PAGE = GUIDE.pop("Look at an ensemble")
(BACK_UP,) = GUIDE.pop("Back up")
RESTORE, START = GUIDE.pop("Restore")
RECOVER, REPLACE_LOST = GUIDE.pop("A majority is lost")
(GOING_BACK,) = GUIDE.pop("Going back")
assert not GUIDE, "a test must run every block of commands"

IMAGE = "corral:0.6.0"
ANSWERS = "/opt/bitnami/scripts/zookeeper/healthcheck.sh"
COMPOSE = ["docker", "compose", "-f", ROOT / "server/packaging/compose.yaml"]
SERVICE = {
    "services": {"zookeeper": {"image": IMAGE, "ports": ["2181:2181"], "volumes": ["data:/data", "log:/log"]}},
    "volumes": {"data": {"external": True}, "log": {"external": True}},
}


def type_in(directory, commands):
    return run("sh", "-ec", commands, cwd=directory)


def state(container):
    return json.loads(run("docker", "inspect", container))[0]["State"]


def passes(container, *check):
    return subprocess.run(["docker", "exec", container, *check], capture_output=True, check=False).returncode == 0


class Docker(unittest.TestCase):
    def setUp(self):
        self.addCleanup(type_in, "/", "docker ps -aq | xargs -r docker rm --force --volumes; docker volume prune --all --force")

    def test_one_server_its_backup_and_the_way_back(self):
        type_in(ROOT, SINGLE)
        eventually("a write succeeds", lambda: shell("localhost:2181", "create", "/run"))
        self.assertIn("a complete copy", type_in(ROOT, BACK_UP.replace("corral-zk1-1", "corral")))
        run("docker", "stop", "corral")
        self.assertEqual(state("corral")["ExitCode"], 0)

        project = Path(tempfile.mkdtemp(), "guide")
        project.mkdir()
        (project / "compose.yaml").write_text(json.dumps(SERVICE))
        type_in(project, "docker compose up --wait")
        # The image's check also passes while the data loads.
        eventually("it serves", lambda: passes("guide-zookeeper-1", "corral-health", "ready"))
        self.assertTrue(shell("localhost:2181", "create", "/run/compose"))
        type_in(project, GOING_BACK)

        variables = [f"--env={it}" for it in ("VERSION=3.9", "ZOO_DATA_DIR=/data", "ZOO_DATA_LOG_DIR=/log")]
        run("docker", "run", "-d", "-u1000", "-p2181:2181", "-vdata:/data", "-vlog:/log", *variables, "bitnami/zookeeper:stand-in")
        self.assertIn("compose", eventually("ZooKeeper serves", lambda: shell("localhost:2181", "ls", "/run")))

    def test_the_ensemble(self):
        def leads(service):
            return "Mode: leader" in run(*COMPOSE, "exec", "-T", service, "zkServer.sh", "status")

        type_in(ROOT, ENSEMBLE)
        servers = [f"127.0.0.1:{port}" for port in (2181, 2182, 2183)]
        acknowledged = []
        writer = Writer(",".join(servers), acknowledged)
        self.addCleanup(writer.stop)

        for command in ("kill", "stop"):
            with writer.step(f"docker compose {command} of the leader", 1):
                run(*COMPOSE, command, next(filter(leads, ("zk1", "zk2", "zk3"))))
                writer.await_write()
                run(*COMPOSE, "up", "--wait")

        writer.stop()
        run(*COMPOSE, "down")
        run(*COMPOSE, "up", "--wait")
        for server in servers:
            names = shell(server, "sync", "/") and shell(server, "ls", "/")
            self.assertLessEqual(set(acknowledged), set(names.strip("[]\n").split(", ")))

    def test_the_tasks_on_the_ensemble(self):
        type_in(ROOT, ENSEMBLE)
        view = json.loads(type_in(ROOT, f"{TOP.strip()} --json 2>/dev/null"))
        self.assertEqual((view["members_in_load"], view["notes"]), (3, []))
        with urllib.request.urlopen(type_in(ROOT, STATUS_PAGE).strip(), timeout=30) as reply:
            self.assertIn(b"<html", reply.read())

        self.assertTrue(shell("localhost:2181", "create", "/earlier"))
        self.assertIn("a complete copy", type_in(ROOT, BACK_UP))
        self.assertTrue(shell("localhost:2181", "create", "/later"))
        advice = type_in(ROOT, f"! {BACK_UP.strip()} --log-dir /log")
        self.assertRegex(advice, "The running server has opened its log in /datalog\n$")

        type_in(ROOT, RESTORE)
        type_in(ROOT, START)
        for port in (2181, 2182, 2183):
            self.assertCountEqual(shell(f"localhost:{port}", "ls", "/").strip("[]\n").split(", "), ["earlier", "zookeeper"])
        self.assertTrue(shell("localhost:2181", "create", "/restored"))

    def test_the_loss_of_a_majority(self):
        home = Path(tempfile.mkdtemp())
        (home / "server").symlink_to(ROOT / "server")
        type_in(home, ENSEMBLE)
        self.assertTrue(shell("localhost:2183", "create", "/earlier"))

        self.assertIn("standaloneEnabled=false", type_in(home, RECOVER))
        self.assertTrue(shell("localhost:2183", "create", "/alone"))

        type_in(home, REPLACE_LOST)
        for port in (2181, 2182, 2183):
            self.assertCountEqual(shell(f"localhost:{port}", "ls", "/").strip("[]\n").split(", "), ["alone", "earlier", "zookeeper"])

    def test_a_server_that_is_loading_is_live_but_not_ready(self):
        # The server reads this file of its data directory, and a pipe without a writer blocks it.
        data = Path(tempfile.mkdtemp())
        data.chmod(0o777)
        os.mkfifo(data / "epochs")
        run("docker", "run", "-d", "--name=loading", "--health-interval=1s", f"-v{data}:/data", IMAGE)
        eventually("it is healthy", lambda: state("loading")["Health"]["Status"] == "healthy", 60)
        self.assertFalse(passes("loading", ANSWERS))
        self.assertFalse(passes("loading", "corral-health", "ready"))

    def test_a_server_that_has_stopped_answering_is_not_live(self):
        run("docker", "run", "-d", "--name=frozen", "-eZOO_HC_TIMEOUT=1", "--health-interval=1s", "--health-retries=1", IMAGE)
        eventually("it serves", lambda: passes("frozen", "corral-health", "ready"))
        eventually("it is healthy", lambda: state("frozen")["Health"]["Status"] == "healthy", 60)
        run("docker", "kill", "--signal=STOP", "frozen")
        eventually("it is unhealthy", lambda: state("frozen")["Health"]["Status"] == "unhealthy", 60)

    def test_a_users_check_fails_soon_although_it_inherits_the_start_period(self):
        run("docker", "run", "-d", "--name=own", "--health-cmd=false", "--health-interval=1s", "--health-retries=2", IMAGE)
        eventually("it is unhealthy", lambda: state("own")["Health"]["Status"] == "unhealthy", 60)

    def test_the_health_check_suits_every_layout(self):
        layouts = {
            "own": [IMAGE, "-o", "clientPort=2190"],
            "direct": ["--entrypoint=corral-server", IMAGE, "-o", "dataDir=/data", "-o", "clientPort=2191"],
            "official-without-quorum": ["-eZOO_MY_ID=1", "-eZOO_SERVERS=server.1=0.0.0.0:2888:3888;2192 server.2=127.0.0.2:1:2", IMAGE],
            "bitnami": ["-u1001", "--read-only", "-eALLOW_ANONYMOUS_LOGIN=yes", "-eZOO_PORT_NUMBER=2193", "-v/bitnami/zookeeper", IMAGE],
            "confluent": ["-eZOOKEEPER_CLIENT_PORT=2194", IMAGE],
        }
        for name, arguments in layouts.items():
            run("docker", "run", "-d", "--name", name, *arguments)
        for name in layouts:
            with self.subTest(name):
                eventually(f"{name} is healthy", lambda name=name: state(name)["Health"]["Status"] == "healthy", 60)
                eventually(f"{name} answers", lambda name=name: passes(name, ANSWERS), 60)

        run("docker", "run", "-d", "--name=idle", "--health-start-period=1ms", "--health-interval=100ms", IMAGE, "sleep", "infinity")
        eventually("a container without a server is unhealthy", lambda: state("idle")["Health"]["Status"] == "unhealthy")

    def test_a_directory_that_docker_has_created_for_root(self):
        for mount, arguments in [("/data", []), ("/log", []), ("/mnt", ["-o", "dataDir=/mnt/new"])]:
            command = ["docker", "run", "--rm", f"-v/var/lib/new{mount}:{mount}", IMAGE, *arguments]
            result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
            self.assertRegex(result.stderr.splitlines()[-1], f"{mount}.*uid 1000.*chown")
