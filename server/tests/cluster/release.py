"""A Helm release in a namespace of its own, as its operator and its clients see it.

The namespace enforces the restricted Pod Security level, so every test also checks that.
"""

import json
import os
import re
import subprocess
import tempfile
import unittest
import uuid
from dataclasses import dataclass, field
from pathlib import Path

from cluster import KUBECONFIG, api, eventually, run
from helm import CHART, ROOT, HelmError, helm

NAME = "zk-zookeeper"
ZOOKEEPER = Path(__file__).with_name("zookeeper-chart")
RELEASED = "/shared/released/server/packaging/chart"
STATIC = {"scaling.enabled": False}
# This shortens a hook that can never succeed.
DOOMED = {"scaling.timeoutSeconds": 10}
# A schedule for a CronJob that only the test starts: February 31.
NEVER = "0 0 31 2 *"
# With these values, the pods of several tests fit on one small node.
SMALL = {"preAllocSize": 1024, "resources.requests.cpu": "5m"}
# These shorten each rollout.
QUICK = {"startupProbe.periodSeconds": 2, "minReadySeconds": 0, "lifecycleHooks.preStop.sleep.seconds": 0}


def shell(server, *command):
    """Returns the output of corral-cli, or None if it fails."""
    result = subprocess.run(["corral-cli", "-timeout", "4000", "-server", server, *command], capture_output=True, text=True, check=False)
    return None if result.returncode else result.stdout + "\n"


@dataclass(frozen=True)
class Pod:
    name: str
    uid: str
    address: str
    spec: dict = field(compare=False, repr=False)


class Release:
    def __init__(self):
        self.namespace = f"test-{uuid.uuid4().hex[:8]}"
        self.values = SMALL | QUICK
        self.acknowledged = []
        api("namespaces", "POST", {"metadata": {"name": self.namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})

        # The operator's working directory, whose kubeconfig selects the namespace.
        self.home = Path(tempfile.mkdtemp())
        (self.home / "server").symlink_to(ROOT / "server")
        config = json.loads(KUBECONFIG.read_text())
        config["contexts"][0]["context"]["namespace"] = self.namespace
        (self.home / "kubeconfig").write_text(json.dumps(config))
        self.environment = os.environ | {"KUBECONFIG": str(self.home / "kubeconfig")}

    def helm(self, command, *arguments, values=None):
        return helm(command, "zk", *arguments, values=values, kubeconfig=self.home / "kubeconfig", home=Path.home())

    def kubectl(self, *arguments, **options):
        return run("kubectl", *arguments, env=self.environment, **options)

    def type(self, commands):
        """Runs commands as the operator would type them, and returns their output."""
        return run("sh", "-ec", commands, env=self.environment, cwd=self.home)

    def get(self, path, group="api/v1"):
        return api(f"namespaces/{self.namespace}/{path}", group=group)

    def submit(self, replicas, values=None, *flags, chart=CHART):
        """Installs or upgrades the release. Helm waits only for the hooks."""
        values = self.values | {"replicaCount": replicas} | (values or {})
        return self.helm("upgrade", chart, "--install", "--reset-values", *flags, values=values)

    def apply(self, replicas, values=None, *flags, chart=CHART):
        self.submit(replicas, values, *flags, chart=chart)
        self.await_rollout()

    def min_ready_seconds(self):
        return self.get(f"statefulsets/{NAME}", "apis/apps/v1")["spec"].get("minReadySeconds", 0)

    def await_rollout(self):
        def is_done():
            it = self.get(f"statefulsets/{NAME}", "apis/apps/v1")
            counts = {it["status"].get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")} | {len(self.pods())}
            return it["status"].get("observedGeneration") == it["metadata"]["generation"] and counts == {it["spec"]["replicas"]}

        eventually("the rollout is complete", is_done, 300)

    def uninstall(self):
        self.helm("uninstall", "--ignore-not-found")
        eventually("the pods are gone", lambda: not self.pods())

    def remove(self):
        """Deletes the namespace. The state that it prints is shown only for a test that has failed."""
        for pod in self.get("pods")["items"]:
            name = pod["metadata"]["name"]
            print(f"== {name}: {pod['status']['phase']}\n{self.get(f'pods/{name}/log?tailLines=20')}")
        for event in self.get("events?fieldSelector=type=Warning")["items"][-15:]:
            print(event["involvedObject"]["name"], event["message"])
        api(f"namespaces/{self.namespace}", "DELETE")

    def volume(self, ordinal, claim="data"):
        """The directory of a claim on the node."""
        return Path("/volumes", self.get(f"persistentvolumeclaims/{claim}-{NAME}-{ordinal}")["spec"]["volumeName"])

    def delete_claims(self, *ordinals):
        self.kubectl("delete", "pvc", *(f"data-{NAME}-{it}" for it in ordinals))

    def pods(self):
        """The servers' pods, in the order of their ordinals."""
        listed = self.get("pods?labelSelector=app.kubernetes.io/component=zookeeper")["items"]
        return [Pod(it["metadata"]["name"], it["metadata"]["uid"], it["status"].get("podIP"), it["spec"]) for it in listed]

    def leader(self):
        def leads(pod):
            answer = subprocess.run(["nc", "-w2", pod.address, "2181"], input="srvr", capture_output=True, text=True, check=False)
            return "Mode: leader" in answer.stdout

        return eventually("a pod leads", lambda: next(filter(leads, self.pods()), None))

    def container(self, pod):
        """The id of the server's container, as containerd knows it."""
        return self.get(f"pods/{pod.name}")["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]

    def log(self, ordinal):
        return self.get(f"pods/{NAME}-{ordinal}/log") or ""

    def check(self, replicas, first_id=1):
        """Every pod serves on the target port of the service, has the replicas as voters, and has all acknowledged writes."""
        target = self.get(f"services/{NAME}")["spec"]["ports"][0]["targetPort"]
        assert len(self.pods()) == replicas
        for pod in self.pods():
            port = next(it["containerPort"] for it in pod.spec["containers"][0]["ports"] if it["name"] == target)
            server = f"{pod.address}:{port}"
            config = eventually(f"{pod.name} serves", lambda server=server: shell(server, "config"))
            voters = re.findall(rf"server\.(\d+)={NAME}-(\d+)\..*:participant", config)
            assert voters == [(str(first_id + it), str(it)) for it in range(replicas)], config
            self.check_writes(server)

    def nodes(self, server):
        """The children of the root, which are the writes of the tests."""
        return set(re.findall(r"\w+", eventually(f"{server} serves", lambda: shell(server, "sync", "/") and shell(server, "ls", "/"))))

    def check_writes(self, server):
        if expected := set(self.acknowledged):
            lost = expected - self.nodes(server)
            assert not lost, f"{server} lacks {lost}"

    def write(self):
        """Tries to create a node, and returns true if that was acknowledged."""
        name = f"n{uuid.uuid4().hex[:12]}"
        servers = ",".join(f"{pod.address}:2181" for pod in self.pods() if pod.address)
        if is_acknowledged := bool(servers and shell(servers, "create", f"/{name}")):
            self.acknowledged.append(name)
        return is_acknowledged


class Case(unittest.TestCase):
    def setUp(self):
        self.release = Release()
        self.addCleanup(self.release.remove)

    def scale(self, replicas, values=None, *flags):
        self.release.apply(replicas, values, *flags)
        self.release.check(replicas)

    def refused(self, message, replicas, values=None, *flags):
        """Returns the output of Helm."""
        with self.assertRaisesRegex(HelmError, message) as caught:
            self.release.submit(replicas, values, *flags)
        return str(caught.exception)

    def rollback_refused(self, message, revision):
        pods = self.release.pods()
        with self.assertRaisesRegex(HelmError, message):
            self.release.helm("rollback", str(revision))
        # Helm leaves the release pending until a rollback to the deployed revision.
        self.release.helm("rollback")
        self.assertEqual(self.release.pods(), pods)
