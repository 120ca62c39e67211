"""A stand-in for the kubelet, the scheduler, cluster DNS and the volume provisioner.

Each pod gets a network namespace with a new address on the bridge `pods`, and runs its init containers and its first container.
Service addresses, network policies, resource limits and restarts after a failed liveness probe do not exist.
"""

import base64
import os
import subprocess
import threading
import time

from control_plane import api
from runtime import Corral, ZooKeeper, expand


class Missing(Exception):
    """A Secret or a ConfigMap for which the pod waits."""


class Pod(threading.Thread):
    def __init__(self, home, pod, number):
        super().__init__(daemon=True, name=pod["metadata"]["name"])
        self.spec, self.uid, self.namespace = pod["spec"], pod["metadata"]["uid"], pod["metadata"]["namespace"]
        self.path, self.dir = f"namespaces/{self.namespace}/pods/{self.name}", home / self.namespace / self.name
        self.hosts, self.number, self.address = home / "hosts", number, f"10.250.{number // 250}.{number % 250 + 2}"
        self.ending, self.reported, self.container = threading.Event(), None, None

    def data(self, kind, reference):
        found = api(f"namespaces/{self.namespace}/{kind}/{reference.get('secretName') or reference['name']}")
        if not found and not reference.get("optional"):
            raise Missing
        decode = base64.b64decode if kind == "secrets" else str.encode
        data = {key: decode(value) for key, value in (found or {}).get("data", {}).items()}
        return {it["path"]: data[it["key"]] for it in reference["items"]} if "items" in reference else data

    def variables(self, container):
        found = {}
        for it in container.get("env", []):
            source = it.get("valueFrom", {})
            if reference := source.get("secretKeyRef") or source.get("configMapKeyRef"):
                data = self.data("secrets" if "secretKeyRef" in source else "configmaps", reference)
                if reference["key"] in data or not reference.get("optional"):
                    found[it["name"]] = data[reference["key"]].decode()
            else:
                found[it["name"]] = expand(it.get("value", ""), found)
        return found

    def volume(self, spec):
        claim = spec.get("persistentVolumeClaim")
        path = self.dir.parent / "claims" / claim["claimName"] if claim else self.dir / self.uid / spec["name"]
        path.mkdir(parents=True, exist_ok=True)
        path.chmod(0o777)
        for source in spec.get("projected", {}).get("sources", [spec]):
            for kind in source.keys() & {"secret", "configMap"}:
                for name, value in self.data(f"{kind.lower()}s", source[kind]).items():
                    (path / name).write_bytes(value)
        return path

    def publish(self, is_present):
        """Each pod has a slot in the hosts file, so that a change never moves another pod's line under a reader."""
        line = f"{self.address} {self.name}.{self.spec.get('subdomain')}.{self.namespace}.svc.cluster.local" if is_present else "#"
        with open(self.hosts, "r+b") as file:
            os.pwrite(file.fileno(), f"{line:127}\n".encode(), self.number * 128)

    def report(self, phase, is_ready=False, code=None):
        if self.reported != (phase, is_ready):
            self.reported = (phase, is_ready)
            state = {"running": {}} if code is None else {"running": None, "terminated": {"exitCode": code}}
            container = {"name": self.spec["containers"][0]["name"], "ready": is_ready, "state": state}
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = {"phase": phase, "podIP": self.address, "containerStatuses": [container], "conditions": [ready]}
            api(f"{self.path}/status", "PATCH", {"status": status})

    def run_containers(self):
        """Returns the exit code."""
        volumes = {it["name"]: self.volume(it) for it in self.spec.get("volumes", []) if not it["name"].startswith("kube-api-access")}
        for spec in self.spec.get("initContainers", []):
            if Corral(self, spec, self.variables(spec), volumes).process.wait():
                return 1
        spec = self.spec["containers"][0]
        self.container = (ZooKeeper if "bitnami/" in spec["image"] else Corral)(self, spec, self.variables(spec), volumes)
        while not self.ending.wait(0.5) and self.container.process.poll() is None:
            self.report("Running", self.container.is_ready())
        return self.container.stop(self.spec["terminationGracePeriodSeconds"])

    def run(self):
        self.dir.mkdir(parents=True, exist_ok=True)
        api(f"{self.path}/binding", "POST", {"metadata": {"name": self.name}, "target": {"name": "node"}})
        with subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sandbox:
            sandbox.stdout.readline()
            self.network = ["nsenter", "-t", str(sandbox.pid), "-n"]
            subprocess.run(f"ip link add v{self.number} master pods up type veth peer eth0 netns {sandbox.pid}".split(), check=True)
            setup = f"link set lo up\naddress add {self.address}/16 dev eth0\nlink set eth0 up\n"
            subprocess.run([*self.network, "ip", "-batch", "-"], input=setup, text=True, check=True)
            code = 0
            while not self.ending.is_set():
                try:
                    code = self.run_containers()
                    if self.spec["restartPolicy"] == "Never":
                        break
                    self.report("Running")
                except Missing:
                    pass
                self.ending.wait(1)
        self.publish(False)
        self.report("Failed" if code else "Succeeded", code=code)
        self.ending.wait()
        api(self.path, "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})


class Kubelet(threading.Thread):
    """Runs all pods. `pods` has them by uid."""

    def __init__(self, home):
        super().__init__(daemon=True)
        self.home, self.pods = home, {}
        (home / "hosts").write_text(f"{'127.0.0.1 localhost':127}\n")

    def run(self):
        while True:
            listed = {it["metadata"]["uid"]: it for it in api("pods")["items"]}
            for uid in listed.keys() - self.pods.keys():
                pod = self.pods[uid] = Pod(self.home, listed[uid], len(self.pods) + 1)
                pod.publish("subdomain" in pod.spec)
                pod.start()
            for uid, pod in self.pods.items():
                if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                    pod.ending.set()
            time.sleep(0.3)
