"""A Helm release in a namespace of its own, as its operator and its clients see it."""

import itertools
import re
import shutil
import subprocess
import threading
from contextlib import contextmanager

from control_plane import api, eventually
from helm import CHART, helm
from runtime import IMAGE

NAME = "zk-zookeeper"
NUMBERS = itertools.count(1)


def shell(server, *command):
    """Returns the output of corral-cli, or None if it fails."""
    line = [IMAGE / "root/usr/bin/corral-cli", "-timeout", "4000", "-server", server, *command]
    result = subprocess.run(line, capture_output=True, text=True, check=False)
    return None if result.returncode else result.stdout + "\n"


class Release:
    def __init__(self, kubelet):
        self.kubelet, self.namespace = kubelet, f"test-{next(NUMBERS)}"
        self.values, self.acknowledged = {"preAllocSize": 1024}, []
        api("namespaces", "POST", {"metadata": {"name": self.namespace}})

    def helm(self, command, *arguments, values=None):
        return helm(command, "zk", *arguments, "--namespace", self.namespace, values=values, kubeconfig=self.kubelet.home / "kubeconfig")

    def get(self, path, group="api/v1"):
        return api(f"namespaces/{self.namespace}/{path}", group=group)

    def submit(self, replicas, values=None, *flags, chart=CHART):
        """Installs or upgrades the release. Helm waits only for the hooks."""
        values = self.values | {"replicaCount": replicas} | (values or {})
        return self.helm("upgrade", chart, "--install", "--reset-values", "--timeout=150s", *flags, values=values)

    def apply(self, replicas, values=None, *flags, chart=CHART):
        self.submit(replicas, values, *flags, chart=chart)
        self.await_rollout()

    def await_rollout(self):
        def is_done():
            it = self.get(f"statefulsets/{NAME}", "apis/apps/v1")
            counts = {it["status"].get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            return it["status"].get("observedGeneration") == it["metadata"]["generation"] and counts == {it["spec"]["replicas"]}

        eventually("the rollout is complete", is_done)

    def uninstall(self):
        self.helm("uninstall", "--ignore-not-found")
        eventually("the pods are gone", lambda: not self.pods())

    def delete_claims(self, *ordinals):
        for name in (f"data-{NAME}-{it}" for it in ordinals):
            path = f"namespaces/{self.namespace}/persistentvolumeclaims/{name}"
            # The controller that would remove the finalizer does not run.
            api(path, "PATCH", {"metadata": {"finalizers": None}})
            api(path, "DELETE")
            shutil.rmtree(self.kubelet.home / self.namespace / "claims" / name)

    def pods(self):
        """The servers' pods, in the order of their ordinals."""
        listed = self.get("pods?labelSelector=app.kubernetes.io/component=zookeeper")["items"]
        return [pod for it in listed if (pod := self.kubelet.pods.get(it["metadata"]["uid"]))]

    def log(self, suffix):
        return "".join(path.read_text() for path in (self.kubelet.home / self.namespace).glob(f"{NAME}-{suffix}*/log"))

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

    def check_writes(self, server):
        if expected := set(self.acknowledged):
            names = eventually(f"{server} serves", lambda: shell(server, "sync", "/") and shell(server, "ls", "/"))
            lost = expected - set(re.findall(r"\w+", names))
            assert not lost, f"{server} lacks {lost}"

    def write(self):
        """Tries to create a node, and returns true if that was acknowledged."""
        name, servers = f"n{next(NUMBERS)}", ",".join(f"{pod.address}:2181" for pod in self.pods())
        if is_acknowledged := bool(servers and shell(servers, "create", f"/{name}")):
            self.acknowledged.append(name)
        return is_acknowledged

    @contextmanager
    def under_writes(self):
        def run():
            while not done.wait(0.1):
                self.write()

        done, writer = threading.Event(), threading.Thread(target=run)
        eventually("a write succeeds", self.write)
        writer.start()
        try:
            yield
        finally:
            done.set()
            writer.join()
        eventually("a write succeeds", self.write)
