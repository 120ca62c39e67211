"""The image under Docker's engine, with the commands of the manual."""

import json
import subprocess
import tempfile
import unittest
from pathlib import Path

from cluster import eventually, manual, run
from helm import ROOT
from release import shell
from writer import Writer

GUIDE = manual("containers.md")
SINGLE, ENSEMBLE = GUIDE.pop("Containers")
(BACK_UP,) = GUIDE.pop("Back up")
(GOING_BACK,) = GUIDE.pop("Going back")
assert not GUIDE, "a test must run every block of commands"

IMAGE = "corral:0.4.0"
COMPOSE = ["docker", "compose", "-f", ROOT / "server/packaging/compose.yaml"]
SERVICE = {
    "services": {"zookeeper": {"image": IMAGE, "ports": ["2181:2181"], "volumes": ["data:/data", "log:/log"]}},
    "volumes": {"data": {"external": True}, "log": {"external": True}},
}


def type_in(directory, commands):
    return run("sh", "-ec", commands, cwd=directory)


def state(container):
    return json.loads(run("docker", "inspect", container))[0]["State"]


class Docker(unittest.TestCase):
    def setUp(self):
        self.addCleanup(type_in, "/", "docker ps -aq | xargs -r docker rm --force --volumes; docker volume prune --all --force")

    def test_one_server_its_backup_and_the_way_back(self):
        type_in(ROOT, SINGLE)
        eventually("a write succeeds", lambda: shell("localhost:2181", "create", "/run"))
        self.assertIn("a complete copy", type_in(ROOT, BACK_UP))
        run("docker", "stop", "corral")
        self.assertEqual(state("corral")["ExitCode"], 0)

        project = Path(tempfile.mkdtemp(), "guide")
        project.mkdir()
        (project / "compose.yaml").write_text(json.dumps(SERVICE))
        type_in(project, "docker compose up --wait")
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

        run("docker", "run", "-d", "--name=idle", "--health-start-period=1ms", "--health-interval=100ms", IMAGE, "sleep", "infinity")
        eventually("a container without a server is unhealthy", lambda: state("idle")["Health"]["Status"] == "unhealthy")

    def test_a_directory_that_docker_has_created_for_root(self):
        for mount, arguments in [("/data", []), ("/log", []), ("/mnt", ["-o", "dataDir=/mnt/new"])]:
            command = ["docker", "run", "--rm", f"-v/var/lib/new{mount}:{mount}", IMAGE, *arguments]
            result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
            self.assertRegex(result.stderr.splitlines()[-1], f"{mount}.*uid 1000.*chown")
