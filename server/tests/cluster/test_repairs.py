"""Wrong values and members that are down: an upgrade leads out, or fails with the command that does, and never costs a quorum."""

import re
from pathlib import Path

from cluster import api, eventually, manual
from helm import HelmError
from release import DOOMED, NAME, NEVER, SMALL, STATIC, ZOOKEEPER, Case
from writer import Writer

MISTYPED = {"image.tag": "mistyped"}
# The server refuses this value.
INVALID = {"extraEnvVars": [{"name": "ZOO_CFG_snapCount", "value": "many"}]}
CHANGED = {"podAnnotations.round": "two"}
_, BACK_UP = manual("kubernetes.md")["Back up"]
RECOVER, DELETE_LOST_CLAIMS, ADD_VOTERS = manual("kubernetes.md")["Two volumes are lost"]


class Repairs(Case):
    def install_broken(self, values):
        self.release.submit(3, values, "--no-hooks")
        eventually("a pod exists", self.release.pods)

    def follow(self, refusal):
        """Runs the command that a refusal names."""
        self.release.type(re.search(r"kubectl delete [\w/ -]+", refusal)[0])

    def test_a_mistyped_image(self):
        self.install_broken(MISTYPED)
        self.scale(3, None, "--wait")

    def test_a_mistyped_image_with_ordered_pods(self):
        self.release.values |= {"podManagementPolicy": "OrderedReady"}
        self.install_broken(MISTYPED)
        self.scale(3)

        self.release.submit(3, INVALID, "--no-hooks")
        eventually("the pod refuses", lambda: "snapCount" in self.release.log(2))
        refusal = self.refused("OrderedReady", 3)
        self.release.submit(3, None, "--no-hooks")
        self.follow(refusal)
        self.scale(3)

    def test_a_value_that_stops_all_pods(self):
        release = self.release
        self.scale(3)
        eventually("a write succeeds", release.write)
        release.apply(0)

        self.assertIn("no pod serves clients", self.refused("timed out after 10 s", 3, INVALID | DOOMED))
        self.refused("cannot become", 3, {"dataLogDir": "/wal"})
        self.scale(3, None, "--wait")

        release.apply(0)
        self.refused("post-scale", 3, INVALID | DOOMED)
        with self.assertRaisesRegex(HelmError, "would stall") as caught:
            release.helm("rollback", "1")
        self.follow(str(caught.exception))
        release.helm("rollback", "1", "--wait")
        release.check(3)

    def test_pods_without_claims_are_not_stopped_unasked(self):
        self.release.values |= {"persistence.enabled": False}
        self.install_broken(MISTYPED)
        self.refused("upgrade with replicaCount=0 first", 3)
        self.release.apply(0)
        self.scale(3)

    def test_a_mistyped_storage_class(self):
        self.install_broken({"persistence.storageClass": "mistyped"})
        eventually("all pods exist", lambda: len(self.release.pods()) == 3)
        self.follow(self.refused("pending", 3))
        self.scale(3)

    def test_an_upgrade_with_a_member_down(self):
        release = self.release
        self.scale(3)
        volume = release.volume(0)
        away = volume.rename(volume.with_suffix(".away"))
        release.kubectl("delete", "pod", f"{NAME}-0")
        eventually("the pod is created again", lambda: len(release.pods()) == 3)
        writer = Writer(f"{release.pods()[2].address}:2181", release.acknowledged)
        self.addCleanup(writer.stop)

        pods = release.pods()
        with writer.step("a refused upgrade", 5):
            refusal = self.refused(f"would cost the quorum, because these pods do not serve: {NAME}-0;", 3, CHANGED)
        self.assertEqual(release.pods(), pods)
        with self.assertRaisesRegex(HelmError, f"waiting for pod {NAME}-0"):
            release.helm("test")
        writer.stop()

        override = {"scaling.allowOutage": re.search(r"allowOutage=(\w+)", refusal)[1]}
        self.refused("post-scale", 3, CHANGED | override | DOOMED)
        eventually("the rollout reaches pod 0", lambda: not {it.uid for it in pods} & {it.uid for it in release.pods()})
        self.refused("would cost the quorum", 3, override)

        away.rename(volume)
        release.await_rollout()
        release.check(3)

    def test_a_bad_value_stays_in_one_pod(self):
        self.scale(3)
        others = self.release.pods()[:2]
        self.release.submit(3, INVALID, "--no-hooks")
        eventually("the pod refuses", lambda: "snapCount" in self.release.log(2))
        self.scale(3)
        self.assertEqual(self.release.pods()[:2], others)

    def test_growth_without_volumes(self):
        self.release.values |= {"persistence.storageClass": "scarce", "persistence.size": "8192Mi"}
        self.scale(3)
        self.refused(f"timed out after 10 s: waiting to add pod {NAME}-3", 5, DOOMED)
        self.scale(3)

    def test_room_for_exactly_three_servers(self):
        quota = {"metadata": {"name": "room"}, "spec": {"hard": {"requests.memory": "3200Mi", "limits.memory": "4Gi"}}}
        api(f"namespaces/{self.release.namespace}/resourcequotas", "POST", quota)
        self.scale(3, {"resources.requests.memory": "1Gi", "resources.limits.memory": "1Gi"}, "--wait")


class LostVolumes(Case):
    def lose_two_volumes(self):
        """The pods 0 and 1 can no longer mount their volumes. Pod 2 has every write."""
        release = self.release
        eventually("a write succeeds", release.write)
        release.check(3)
        for ordinal in (0, 1):
            volume = release.volume(ordinal)
            volume.rename(volume.with_suffix(".lost"))
        release.kubectl("delete", "pod", f"{NAME}-0", f"{NAME}-1")

    def recover(self):
        release = self.release
        release.type(RECOVER)
        eventually("the survivor accepts writes", release.write)
        self.assertIn("Dropped members: 1, 2.", release.log(2))

    def test_replacements_join_the_survivor(self):
        self.scale(3)
        self.lose_two_volumes()
        self.release.type(DELETE_LOST_CLAIMS)
        self.release.await_rollout()
        self.release.check(3)

    def test_the_survivor_serves_alone_until_there_are_replacements(self):
        release = self.release
        self.scale(3)
        self.lose_two_volumes()
        self.recover()
        release.kubectl("delete", "pod", f"{NAME}-2")
        eventually("it still serves alone after a restart", release.write)

        release.type(DELETE_LOST_CLAIMS)
        release.await_rollout()
        release.type(ADD_VOTERS)
        release.check(3)

        release.kubectl("delete", "pod", f"{NAME}-2")
        release.await_rollout()
        eventually("a write succeeds", release.write)
        release.check(3)

    def test_static_members_are_recovered(self):
        release = self.release
        release.values |= STATIC
        self.scale(3)
        self.lose_two_volumes()
        self.recover()

        release.type(DELETE_LOST_CLAIMS)
        (release.volume(2) / "data/survivors").unlink()
        release.kubectl("delete", "pod", f"{NAME}-2")
        release.await_rollout()
        release.check(3)

    def test_a_recovery_beside_running_members_changes_nothing(self):
        release = self.release
        self.scale(3)
        release.type(RECOVER)
        eventually("the log has the reason", lambda: "server 1 answers at" in release.log(2))
        release.await_rollout()
        release.check(3)
        self.assertEqual(list(release.volume(2).glob("data/*recover*")), [])

    def test_a_restore_changes_nothing_until_it_can_mount_every_claim(self):
        release = self.release
        release.values |= {"backup.enabled": True, "backup.member": 2, "backup.schedule": NEVER, "backup.mountTimeoutSeconds": 60}
        self.scale(3)
        eventually("a write succeeds", release.write)
        self.assertIn("a complete copy", release.type(BACK_UP))
        release.apply(0)
        volume = release.volume(1)
        volume.rename(volume.with_suffix(".lost"))

        self.refused(f"mount-data-{NAME}-1", 0, {"backup.restore": "latest"})
        for ordinal in (0, 2):
            self.assertEqual(list(release.volume(ordinal).glob("data/.*")), [])

        release.delete_claims(1)
        release.submit(0, {"backup.restore": "latest"})
        self.scale(3)


class WaitForDns(Case):
    """Each upgrade waits as long as a pod of ZooKeeper remains. The partition keeps such pods."""

    def test_a_canary_among_zookeeper(self):
        release, default = self.release, {"minReadySeconds": ""}
        release.apply(2, chart=ZOOKEEPER)
        eventually("a write succeeds", release.write)
        canary = default | {"updateStrategy.rollingUpdate.partition": 1}
        old = release.pods()[1]

        release.submit(2, canary, "--no-hooks")
        self.assertEqual(release.min_ready_seconds(), 35)
        eventually("the last pod is replaced", lambda: len(pods := release.pods()) == 2 and pods[1].uid != old.uid)
        release.submit(2, canary, "--no-hooks")
        self.assertEqual(release.min_ready_seconds(), 35)

        self.scale(2)
        release.submit(2, default, "--no-hooks")
        self.assertEqual(release.min_ready_seconds(), 0)


class Backups(Case):
    def back_up(self, name):
        """Returns the condition with which the job has ended, and its log."""

        def ending():
            conditions = release.get(f"jobs/{name}", "apis/batch/v1")["status"].get("conditions", [])
            return next((it["type"] for it in conditions if it["type"] in ("Complete", "Failed")), None)

        release = self.release
        release.kubectl("create", "job", name, f"--from=cronjob/{NAME}-backup")
        return eventually("the job ends", ending), release.kubectl("logs", f"job/{name}")

    def test_a_restore_to_a_point_in_time_with_a_log_volume(self):
        release = self.release
        release.values |= {"dataLogDir": "/wal", "backup.enabled": True, "backup.member": 1, "backup.keep": 1, "backup.schedule": NEVER}
        self.scale(3, None, "--wait")
        self.assertEqual(self.back_up("first")[0], "Complete")
        eventually("a write succeeds", release.write)
        time = release.type("date -u +%FT%T.%3NZ").strip()
        eventually("a write succeeds", release.write)
        later = release.acknowledged.pop()
        self.assertIn("added", self.back_up("second")[1])

        restore = {"backup.restore": "latest", "backup.restoreTime": time}
        self.refused("requires replicaCount=0", 3, restore)
        self.refused("requires a stopped ensemble", 0, restore)
        release.apply(0)
        self.refused(r"has no backup mistyped; set backup.restore to one of \[2", 0, {"backup.restore": "mistyped"})
        self.refused("--time", 0, restore | {"backup.restoreTime": "yesterday"})
        self.assertEqual(list(release.volume(1).glob("data/.before-restore-*")), [])

        release.submit(0, restore)
        self.scale(3)
        for pod in release.pods():
            self.assertNotIn(later, release.nodes(f"{pod.address}:2181"))
        for ordinal in range(3):
            self.assertEqual(len(list(release.volume(ordinal).glob("data/.before-restore-*/corral-identity"))), 1)

        ending, log = self.back_up("after-restore")
        self.assertEqual((ending, len(re.findall("kept ", log)), len(re.findall("deleted ", log))), ("Complete", 1, 1), log)

    def test_a_restore_after_the_loss_of_all_claims(self):
        release = self.release
        release.values |= {"backup.enabled": True, "backup.keep": 1, "backup.schedule": NEVER}
        self.scale(1)
        eventually("a write succeeds", release.write)
        directory = re.search(r"kept /backup/(\S+)", self.back_up("good")[1])[1]

        release.apply(0)
        release.kubectl("delete", "pod", "-l", "app.kubernetes.io/component=backup", "--field-selector=status.phase=Succeeded")
        release.delete_claims(0)
        release.apply(1)
        self.assertIn(f"kept /backup/{directory}", self.back_up("empty")[1])

        release.apply(0)
        self.refused(f"several ensembles; set backup.restore to one of .{directory} ", 0, {"backup.restore": "latest"})
        release.submit(0, {"backup.restore": directory})
        self.refused("would apply to a later restore", 1, {"backup.restoreTime": "1"})
        self.scale(1)

    def test_a_backup_of_a_stopped_member_fails(self):
        release = self.release
        release.values = SMALL | {"backup.enabled": True, "backup.keep": 1, "backup.schedule": "* * * * *"}
        self.scale(1)
        cron_job = f"cronjobs/{NAME}-backup"
        eventually("a scheduled backup succeeds", lambda: release.get(cron_job, "apis/batch/v1")["status"].get("lastSuccessfulTime"))

        release.submit(1, INVALID | {"backup.schedule": NEVER}, "--no-hooks")
        eventually("the pod refuses", lambda: "snapCount" in release.log(0))
        backups = Path("/volumes", release.get(f"persistentvolumeclaims/{NAME}-backup")["spec"]["volumeName"])
        (today,) = backups.glob("2*")
        yesterday = today.rename(today.with_name("2000" + today.name[4:]))

        output = release.type(BACK_UP)
        self.assertIn("this member is stopped", output)
        self.assertRegex(output, "manual-backup +Fail")
        self.assertEqual(list(backups.glob("2*")), [yesterday])
        self.assertTrue((yesterday / "confirmed").exists(), "a failed backup has replaced a good one")

        # A job that is killed after the copy leaves this state.
        (yesterday / "manifest.json").touch()
        release.values["backup.schedule"] = NEVER
        release.apply(0)
        self.refused("the last backup has failed", 0, {"backup.restore": "latest"})
