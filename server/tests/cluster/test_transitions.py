"""The changes of a release that the chart must carry out or refuse. The cluster's DNS has no cache, which shortens each step."""

import json
import shutil
import urllib.request

from cluster import api, eventually
from helm import CLIENT_TLS, QUORUM_SASL, QUORUM_TLS, SECURE
from release import DOOMED, NAME, STATIC, ZOOKEEPER, Case, Release, shell

# The first step of a revert.
PUBLIC_PASSWORDS = {"extraEnvVars": [{"name": "ZOO_CFG_sessionPassword_secrets", "value": "public"}]}


class Takeover(Case):
    def take_over_and_revert(self, version, replicas, sizes):
        release, old = self.release, {"image.tag": version}
        release.values |= {"dataLogDir": "/bitnami/zookeeper/dataLog"}
        release.apply(replicas, old, chart=ZOOKEEPER)
        self.refused("static members", replicas + 2)
        eventually("a write succeeds", release.write)
        for size in [replicas, *sizes]:
            self.scale(size)
        self.refused("cannot verify secret session passwords", size, {"revert": True})
        release.apply(size, PUBLIC_PASSWORDS)
        release.apply(size, PUBLIC_PASSWORDS | {"revert": True})
        if size > 1:
            self.refused("is reverted", size)
        release.apply(size, old, chart=ZOOKEEPER)
        eventually("ZooKeeper accepts a write", release.write)
        for pod in release.pods():
            release.check_writes(f"{pod.address}:2181")

    def test_one_replica_of_3_8(self):
        self.take_over_and_revert("3.8", 1, [])

    def test_one_replica_of_3_9(self):
        self.take_over_and_revert("3.9", 1, [3])

    def test_three_replicas_of_3_8(self):
        self.take_over_and_revert("3.8", 3, [])

    def test_three_replicas_of_3_9(self):
        self.take_over_and_revert("3.9", 3, [1])

    def test_fewer_replicas_on_the_claims_of_zookeeper(self):
        release = self.release
        release.apply(3, chart=ZOOKEEPER)
        eventually("a write succeeds", release.write)
        release.uninstall()
        self.refused("post-scale", 1, DOOMED)
        eventually("the pod refuses", lambda: "may have writes that this pod lacks" in release.log(0))
        self.scale(3)

    def test_zookeeper_that_was_shrunk(self):
        release = self.release
        for replicas in (3, 1):
            release.apply(replicas, chart=ZOOKEEPER)
            eventually("ZooKeeper serves", lambda: shell(f"{release.pods()[0].address}:2181", "sync", "/"))
        eventually("a write succeeds", release.write)
        self.refused("left over from a larger ensemble", 1)
        release.delete_claims(1, 2)
        self.scale(1, {"extraEnvVars": [{"name": "CORRAL_DROP_VOTERS", "value": "true"}]})
        self.scale(3)

    def test_zookeeper_that_has_grown_since_a_revert(self):
        release = self.release
        release.values |= PUBLIC_PASSWORDS
        self.scale(2)
        self.scale(1)
        release.delete_claims(1)
        release.apply(1, {"revert": True})
        release.apply(0)
        release.apply(2, chart=ZOOKEEPER)
        eventually("a write succeeds", release.write)
        self.rollback_refused("a revert cannot change replicaCount", 3)
        release.uninstall()
        self.refused("post-scale", 2, DOOMED)
        eventually("the pod refuses", lambda: "this member list was stored with other data" in release.log(0))
        shutil.rmtree(release.volume(0) / "data/membership")
        self.scale(2)

    def test_ensemble_across_releases(self):
        release, other = self.release, Release()
        self.addCleanup(other.remove)
        hosts = [f"{NAME}-0.{NAME}-headless.{it.namespace}.svc.cluster.local:2888:3888" for it in (release, other)]
        servers = {"zooServers": f"{hosts[0]}::1 {hosts[1]}::2"}
        release.apply(1, servers, chart=ZOOKEEPER)
        other.apply(1, servers | STATIC | {"minServerId": 2})
        eventually("a write succeeds", release.write)
        self.refused("zooServers", 1, servers)
        self.refused("static members", 1)
        self.refused("static members", 1, STATIC)
        release.apply(1, servers | STATIC)
        eventually("a write succeeds", release.write)
        release.check_writes(f"{other.pods()[0].address}:2181")

    def test_immutable_fields(self):
        override, name = {"service.headless.servicenameOverride": "peers"}, {"commonLabels": {"app.kubernetes.io/name": "mine"}}
        both = override | name | {"podLabels": {"app.kubernetes.io/instance": "{{ .Release.Name }}-pods"}}
        for old, new in [(override | name, override | name), ({"serviceName": "peers"}, both)]:
            self.release.submit(0, old, chart=ZOOKEEPER)
            self.release.submit(0, new)
            self.release.uninstall()


class Membership(Case):
    def test_scaling_and_rollback(self):
        release = self.release
        release.values |= {"metrics.enabled": True}
        self.scale(3)
        first = release.pods()[0]
        eventually("a write succeeds", release.write)
        self.scale(1)
        release.helm("rollback", "1")
        release.await_rollout()
        release.check(3)
        self.assertEqual(release.pods()[0], first, "scaling has restarted a pod")
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{first.address}:9141/metrics") as reply:
            self.assertIn(b"\nznode_count ", reply.read())

    def test_growth_that_restarts_the_only_voter(self):
        self.scale(2)
        self.scale(1)
        self.scale(3, {"logLevel": "WARN"}, "--wait")

    def test_reinstall_with_other_replicas(self):
        release = self.release
        self.scale(1)
        eventually("a write succeeds", release.write)
        for replicas in (3, 2):
            release.uninstall()
            self.scale(replicas)
        release.uninstall()
        self.refused("may have writes", 1, STATIC)
        self.refused("post-scale", 1, DOOMED)
        self.scale(2)

    def test_reinstall_without_the_first_claim(self):
        release = self.release
        self.scale(3)
        eventually("a write succeeds", release.write)
        self.refused("a revert cannot change replicaCount", 1, {"revert": True})
        release.uninstall()
        self.refused("that the reverted members lack", 1, {"revert": True})
        release.delete_claims(0)
        self.refused("would start empty", 1)
        self.scale(3)

    def test_an_old_list_with_one_voter_beside_a_leader(self):
        release = self.release
        self.scale(2)
        self.scale(1)
        members = release.volume(0) / "data/membership/zoo.cfg.dynamic"
        old = members.read_text()
        self.scale(3)
        members.write_text(old)
        api(f"namespaces/{release.namespace}/pods/{NAME}-0", "DELETE")
        eventually("the pod refuses", lambda: "has this pod as the only voter" in release.log(0))

    def test_a_revert_converts_all_voters(self):
        release = self.release
        release.values |= PUBLIC_PASSWORDS
        self.scale(1)
        release.apply(1, {"revert": True})
        release.apply(0)
        self.scale(2)
        self.rollback_refused("a revert cannot change replicaCount", 2)
        release.uninstall()
        self.refused("post-scale", 1, DOOMED)
        release.submit(1, {"revert": True})
        api(f"namespaces/{release.namespace}/pods/{NAME}-0", "DELETE")
        eventually("the pod refuses", lambda: "2 voters, which must all be reverted" in release.log(0))

    def test_fewer_replicas_on_the_claims_of_static_members(self):
        self.scale(3, STATIC)
        self.release.uninstall()
        self.refused("post-scale", 2, DOOMED)
        eventually("the pod refuses", lambda: "may have writes that this pod lacks" in self.release.log(0))
        self.scale(3)

    def test_reinstall_with_other_addresses(self):
        release = self.release
        self.scale(2)
        self.scale(1)
        eventually("a write succeeds", release.write)
        for values, message in [
            ({"minServerId": 5}, "set minServerId=1"),
            ({"dataLogDir": "/wal"}, "Move the log"),
            ({"containerPorts.client": 2182}, "restore that host and those ports"),
        ]:
            release.uninstall()
            self.refused("post-scale", 1, values | DOOMED)
            eventually(f"the pod logs {message!r}", lambda message=message: message in release.log(0))
        self.scale(1)

    def test_changes_that_cannot_roll(self):
        release = self.release
        self.scale(2)
        eventually("a write succeeds", release.write)
        api(f"namespaces/{release.namespace}/configmaps", "POST", {"metadata": {"name": "extra"}, "data": {"ZOO_CFG_server_9": "a:1:2"}})
        for values, message in [
            ({"containerPorts.client": 2182}, "change service.ports.client instead"),
            ({"containerPorts.follower": 2889}, "cannot become"),
            ({"containerPorts.election": 3889}, "cannot become"),
            ({"minServerId": 2}, "cannot become"),
            ({"clusterDomain": "example"}, "cannot become"),
            ({"dataLogDir": "/wal"}, "dataLogDir cannot be added"),
            ({"extraEnvVarsCM": "extra"}, "overrides the membership"),
            ({"configuration": "server.1=a:1:2;2181\nserver.2=b:1:2;2181"}, "reconfiguration cannot be disabled"),
            (STATIC, "reconfiguration cannot be disabled"),
            (QUORUM_TLS, "tls.quorum.step=1"),
            (QUORUM_SASL, "auth.quorum.step=1"),
        ]:
            with self.subTest(values):
                self.refused(message, 2, values)
        release.apply(0)
        self.scale(2, QUORUM_TLS | {"containerPorts.client": 2182, "containerPorts.election": 3889})
        self.rollback_refused("ports of running members cannot change", 1)

    def test_remedies_on_a_stopped_ensemble(self):
        release, port = self.release, {"containerPorts.client": 2182}
        release.values |= PUBLIC_PASSWORDS
        self.scale(1)
        self.scale(2)
        eventually("a write succeeds", release.write)
        release.apply(2, {"revert": True})
        release.apply(0)
        self.scale(2)
        release.apply(0)
        for ordinal in (0, 1):
            shutil.rmtree(release.volume(ordinal) / "data/membership")
        self.scale(2, port)

    def test_static_members(self):
        self.scale(1, STATIC)
        eventually("a write succeeds", self.release.write)
        self.refused("static members", 3, STATIC)
        self.release.apply(0, STATIC)
        self.scale(3, STATIC)
        self.refused("may have writes", 1, STATIC)
        self.rollback_refused("the static voters are not", 1)
        self.scale(3)
        self.rollback_refused("cannot disable reconfiguration", 3)

    def test_own_configuration(self):
        release = self.release
        lines = "dataDir=/bitnami/zookeeper/data\nclientPort=2181\ninitLimit=10\nsyncLimit=5\npreAllocSize=1024\n"
        servers = [f"server.{it + 4}={NAME}-{it}.{NAME}-headless.{release.namespace}.svc.cluster.local:2888:3888\n" for it in (0, 1)]
        release.values |= {"minServerId": 4}
        release.apply(2, {"configuration": lines + "".join(servers)})
        release.check(2, first_id=4)
        self.refused("static members", 1, {"configuration": lines})
        release.apply(2)
        release.check(2, first_id=4)


class Security(Case):
    def test_scaling_with_tls_and_sasl(self):
        def logged_in(ordinal, *command):
            return release.kubectl("exec", f"{NAME}-{ordinal}", "--", "zkCli.sh", *command)

        def scale(replicas):
            release.apply(replicas)
            for ordinal in range(replicas):
                self.assertEqual(logged_in(ordinal, "config").count(":participant"), replicas)

        release = self.release
        release.values |= SECURE | {"usePasswordFiles": True}
        scale(2)
        eventually("the root is restricted", lambda: "'ann" in logged_in(0, "getAcl", "/"))
        self.assertIsNone(shell(f"{release.pods()[0].address}:2181", "config"))
        self.refused("reject each other", 2, {"auth.quorum.learnerPassword": "new", "auth.quorum.serverPasswords": "new"})
        self.refused("has logins, which these values would disable", 2, {"auth.client.enabled": False})
        self.refused("does not trust the CA", 2, {"tls.quorum.existingSecret": f"{NAME}-client-crt"})
        scale(1)
        logged_in(0, "create", "/private", "alone")
        scale(3)
        self.assertIn("alone", logged_in(2, "get", "/private"))

    def test_quorum_tls_and_sasl_in_steps(self):
        def step(number):
            return QUORUM_TLS | QUORUM_SASL | {"tls.quorum.step": number, "auth.quorum.step": number}

        self.scale(3)
        eventually("a write succeeds", self.release.write)
        self.release.submit(3, step(1) | {"updateStrategy.rollingUpdate.partition": 3})
        self.refused("from step 0", 3, step(2))
        for number in (1, 2, 3):
            self.scale(3, step(number))
        self.refused("quorum.step=2", 3)
        self.rollback_refused("cannot skip a step", 1)
        for values in (step(2), step(1), {}):
            self.scale(3, values)

    def test_rotation_of_the_quorum_login(self):
        for learner, users in [("old", "old"), ("old", "old,new"), ("new", "old,new"), ("new", "new")]:
            login = {"learnerUser": learner, "learnerPassword": learner, "serverUsers": users, "serverPasswords": users}
            self.scale(2, {"auth.quorum": login | {"enabled": True}})

    def test_growth_that_switches_clients_to_tls(self):
        self.scale(1)
        self.release.apply(2, CLIENT_TLS | {"service.disableBaseClientPort": True})
        self.assertEqual(shell(f"{self.release.pods()[1].address}:2181", "config").count(":participant"), 2)

    def test_only_a_changed_password_restarts_the_pods(self):
        templates = []
        for password in ("first", "first", "second", ""):
            self.release.submit(0, {"scaling.password": password})
            templates.append(json.dumps(self.release.get(f"statefulsets/{NAME}", "apis/apps/v1")["spec"]["template"]))
        self.assertEqual([templates.index(it) for it in templates], [0, 0, 2, 2])

    def test_a_password_in_the_configuration_has_no_checksum(self):
        versions = []
        for password in ("first", "first", "second"):
            self.release.submit(0, {"configuration": f"clientPort=2181\nssl.keyStore.password={password}\n"})
            template = self.release.get(f"statefulsets/{NAME}", "apis/apps/v1")["spec"]["template"]
            versions.append(template["metadata"]["annotations"]["checksum/configuration"].split("-"))
        self.assertEqual(versions, [[versions[0][0], revision] for revision in "113"])

    def test_volume_permissions(self):
        """Only this init container needs more than the restricted level. Without fsGroup, the volume stays root's."""
        api(f"namespaces/{self.release.namespace}", "PATCH", {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}})
        self.scale(1, {"volumePermissions.enabled": True, "podSecurityContext.enabled": False})
