"""The routine work on a release, with the chart's own probes and the usual DNS cache of 30 s, while a client writes.

Each step checks that no acknowledged write is lost, that the client's session survives, and how long the writes pause.
"""

import json
import re
import subprocess
import urllib.request
from contextlib import contextmanager, suppress

import yaml
from cluster import api, eventually, manual
from helm import CHART, ROOT, nested
from release import NAME, NEVER, RELEASED, SMALL, ZOOKEEPER, Case
from writer import Writer, connections_of_running_pods_stay_open

GUIDE = manual("kubernetes.md")
INSTALL, TEST = GUIDE.pop("Kubernetes")
TOP, STATUS_PAGE = GUIDE.pop("Look at an ensemble")
TAKE_OVER, REVERT = GUIDE.pop("Upgrade from Bitnami's chart")
(SECURE,) = GUIDE.pop("Secure a running ensemble")
ENABLE_BACKUPS, BACK_UP = GUIDE.pop("Back up")
(RESTORE,) = GUIDE.pop("Restore")
# test_repairs.py runs these.
GUIDE.pop("Two volumes are lost")
(COMPARE,) = GUIDE.pop("Compare storage classes")
(RENDER,) = GUIDE.pop("Without a Helm release")
assert not GUIDE, "a test must run every block of commands"


class UnderWrites(Case):
    def setUp(self):
        super().setUp()
        self.release.values = dict(SMALL)

    def start_writer(self, service=NAME):
        address = self.release.get(f"services/{service}")["spec"]["clusterIP"]
        self.writer = Writer(f"{address}:2181", self.release.acknowledged)
        self.addCleanup(self.writer.stop)

    def install(self, values=None):
        self.release.apply(3, values, "--wait")
        self.start_writer()

    @contextmanager
    def step(self, name, replicas=3, longest_pause=1):
        with self.writer.step(name, longest_pause):
            yield
            self.release.await_rollout()
        self.release.check(replicas)

    @contextmanager
    def unnoticed_step(self, name):
        with connections_of_running_pods_stay_open(self.release), self.step(name):
            yield

    def await_successor(self, pod):
        eventually(f"{pod.name} is replaced", lambda: any(it.name == pod.name and it.uid != pod.uid for it in self.release.pods()))
        self.release.kubectl("wait", "--for=condition=Ready", "--timeout=120s", f"pod/{pod.name}")


class Routine(UnderWrites):
    def test_upgrade_and_rollback(self):
        self.install()
        with self.unnoticed_step("upgrade"):
            self.release.submit(3, {"podAnnotations.round": "two"}, "--wait")
        with self.unnoticed_step("rollback"):
            self.release.helm("rollback", "--wait")

    def test_scaling(self):
        self.install()
        first = self.release.pods()[0]
        for replicas in (5, 1, 3):
            with self.step(f"scaling to {replicas}", replicas):
                self.release.submit(replicas, None, "--wait")
        self.assertEqual(self.release.pods()[0], first, "scaling has restarted a pod")

    def test_the_loss_of_pods_and_of_a_volume(self):
        def evict(pod):
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
            return api(f"namespaces/{release.namespace}/pods/{pod.name}/eviction", "POST", eviction)

        release = self.release
        self.install()
        with self.unnoticed_step("two evictions"):
            for _ in range(2):
                leader = release.leader()
                eventually("the budget allows an eviction", lambda leader=leader: evict(leader))
                self.assertIsNone(evict(next(it for it in release.pods() if it.name != leader.name)))
                self.await_successor(leader)

        with self.step("a crash of the leader"):
            leader = release.leader()
            release.type(f"ctr -n k8s.io tasks kill --signal SIGKILL {release.container(leader)}")
            eventually("it restarts", lambda: release.get(f"pods/{leader.name}")["status"]["containerStatuses"][0]["restartCount"])

        with self.unnoticed_step("the loss of the leader's pod and volume"):
            leader = release.leader()
            release.kubectl("delete", f"pvc/data-{leader.name}", f"pod/{leader.name}", "--wait=false")
            self.await_successor(leader)

    def test_a_frozen_leader(self):
        release = self.release
        release.apply(3, None, "--wait")
        leader = release.leader()
        follower = next(it for it in release.pods() if it != leader)
        self.writer = Writer(f"{follower.address}:2181", release.acknowledged)
        self.addCleanup(self.writer.stop)

        with connections_of_running_pods_stay_open(release, but=leader), self.step("a frozen leader"):
            container = release.container(leader)
            release.type(f"ctr -n k8s.io tasks pause {container}")
            self.assertNotEqual(release.leader(), leader)
            self.writer.await_write()
            release.type(f"ctr -n k8s.io tasks resume {container}")

    def test_an_upgrade_from_the_last_release_of_the_chart(self):
        self.release.apply(3, None, "--wait", chart=RELEASED)
        self.start_writer()
        with self.unnoticed_step("upgrade with reused values"):
            self.release.type("helm upgrade zk server/packaging/chart --wait --reuse-values --set podAnnotations.round=two")
        self.assertEqual(self.release.min_ready_seconds(), 0)

    def test_the_plain_manifest(self):
        """On the one node, its pods can neither avoid each other nor have a CPU each."""
        release = self.release
        objects = list(yaml.safe_load_all((ROOT / "server/packaging/kubernetes.yaml").read_text()))
        pod = objects[-1]["spec"]["template"]["spec"]
        del pod["affinity"]
        pod["containers"][0]["resources"]["requests"]["cpu"] = SMALL["resources.requests.cpu"]
        release.kubectl("apply", "-f", "-", input=yaml.safe_dump_all(objects))
        release.kubectl("rollout", "status", "statefulset/corral", "--timeout=180s")

        self.start_writer("corral")
        with self.writer.step("a rolling restart of the plain manifest", 1):
            release.type("kubectl rollout restart statefulset/corral; kubectl rollout status statefulset/corral --timeout=180s")
        for ordinal in range(3):
            release.check_writes(release.get(f"pods/corral-{ordinal}")["status"]["podIP"] + ":2181")


class Guide(UnderWrites):
    def status_page(self):
        def fetch():
            with suppress(OSError), urllib.request.urlopen("http://localhost:8080/", timeout=5) as reply:
                return reply.read().decode()

        with subprocess.Popen(["sh", "-c", f"exec {STATUS_PAGE}"], env=self.release.environment) as forwarder:
            try:
                return eventually("the status page opens", fetch, 30)
            finally:
                forwarder.kill()

    def test_installation_tools_backup_and_restore(self):
        release = self.release
        release.type(INSTALL)
        self.start_writer()

        with self.unnoticed_step("tools and backup"):
            for _ in range(2):
                self.assertIn("every pod serves clients", release.type(TEST))
            release.type(f"{TOP.strip()} --json >top.json")
            view = json.loads((release.home / "top.json").read_text())
            self.assertEqual((view["members_in_load"], view["notes"], view["verdict"]["is_healthy"]), (3, [], True))
            self.assertIn("<html", self.status_page())
            for pod in release.pods():
                self.assertNotIn("load", release.type(f"echo tops | nc -w2 {pod.address} 2181; ! nc -z -w2 {pod.address} 8080"))

            # A scheduled backup would have the later write.
            release.helm("upgrade", CHART, "--reuse-values", values={"backup.schedule": NEVER})
            before = list(release.acknowledged)
            release.type(ENABLE_BACKUPS)
            self.assertIn("a complete copy", release.type(BACK_UP))

        self.writer.stop()
        eventually("a write after the backup succeeds", release.write)
        later = release.acknowledged[-1]
        log = release.type(RESTORE)
        self.assertIn("the chart now empties the other members", log)
        self.assertNotIn("corral-tool restore", log)
        release.acknowledged = before
        release.check(3)
        for pod in release.pods():
            self.assertNotIn(later, release.nodes(f"{pod.address}:2181"))

        # Other tests keep the CPUs busy, which the verdict may say instead.
        report = release.type(COMPARE)
        self.assertRegex(report, "Use /classes/(standard|fast)|No clear winner|There is no recommendation, because")
        self.assertEqual(set(re.findall(r"/classes/(\w+) +[\d.]+ .s ", report)), {"standard", "fast"}, report)

    def test_rendered_manifests(self):
        def apply(command, changes):
            values = SMALL | {"replicaCount": 3, "scaling.password": "secret"} | changes
            (release.home / "values.yaml").write_text(json.dumps(nested(values)))
            release.type(command)
            release.await_rollout()

        release = self.release
        # Without the option, kubectl creates the hooks as ordinary objects, most of whose fields are immutable.
        with_hooks = RENDER.replace(" --no-hooks", "")
        apply(with_hooks, {})
        self.start_writer()
        with self.step("kubectl apply of a setting"):
            apply(with_hooks, {"maxClientCnxns": 70})
        with self.step("kubectl apply of an image"):
            apply(RENDER, {"image.tag": "custom"})
        self.assertEqual({pod.spec["containers"][0]["image"] for pod in release.pods()}, {"corral:custom"})

    def test_takeover_and_revert(self):
        release = self.release
        # Without a hook, a ZooKeeper pod can vanish while the service still routes to it. As the guide warns, the client then waits for
        # its connection timeout, whichever server replaces the pod.
        release.apply(3, {"lifecycleHooks.preStop.exec.command": ["sleep", "3"]}, chart=ZOOKEEPER)
        self.start_writer()

        # ZooKeeper's elections take longer than Corral's.
        with self.step("takeover", longest_pause=5):
            release.type(TAKE_OVER)

        self.writer.stop()
        release.type(REVERT)
        release.apply(3, chart=ZOOKEEPER)
        for pod in release.pods():
            release.check_writes(f"{pod.address}:2181")

    def test_quorum_tls(self):
        self.install()
        self.release.type("helm get values zk --output yaml >values.yaml")
        with self.unnoticed_step("three steps to quorum TLS"):
            self.release.type(SECURE)
        self.assertIn("members: with a trusted certificate", self.release.log(0))
