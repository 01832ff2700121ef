"""Tests what requests do to an instance, its disks, its snapshots and its history."""

import ctypes
import re

from fixture import MIB, ClusterTestCase


def crypt(password, setting):
    function = ctypes.CDLL("libcrypt.so.1").crypt
    function.restype = ctypes.c_char_p
    return function(password.encode(), setting.encode()).decode()


class Instances(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.add_image("base")

    def test_an_instance_has_what_was_asked_for(self):
        self.api.create_with_disk("new", vcpus=2, notes="mine", tags=["blue"], os="image:base")
        self.assert_fields(self.api.get("/3/instances/new"), status="running", node="node2.demo", vcpus=2, memory_mib=32,
                           disk_mib=4, notes="mine", tags=["blue"], os="image:base", has_local_disks=False)

    def test_the_password_of_a_guest_is_stored_as_a_hash_that_crypt_verifies(self):
        job = self.api.create_with_disk("login", os="image:base", login={"password": "pä$$ 'w0rd"})
        user_data = self.api.get("/3/instances/login")["os_parameters"]["user-data"]
        stored = re.search(r"password: '(\$6\$.*)'", user_data)[1]
        self.assertEqual(crypt("pä$$ 'w0rd", stored), stored)
        self.assertNotIn("'w0rd", str(job) + (self.api.directory / "audit.log").read_text())

    def test_a_change_is_pending_until_the_next_reboot(self):
        self.api.create("pending")
        self.api.run_job("PATCH /3/instances/pending", {"vcpus": 2})
        self.assert_fields(self.api.get("/3/instances/pending"), needs_restart=True,
                           pending_changes=[{"name": "be/vcpus", "running": "1", "configured": "2", "text": "CPUs from 1 to 2"}])
        self.api.run_job("POST /3/instances/pending/reboot")
        self.assert_fields(self.api.get("/3/instances/pending"), needs_restart=False, pending_changes=[])

    def test_a_suspended_instance_stops_only_without_its_memory(self):
        self.api.create("asleep")
        self.api.run_job("POST /3/instances/asleep/suspend")
        self.assert_fields(self.api.get("/3/instances/asleep"), status="suspended")
        stop = self.api.call("POST /3/instances/asleep/stop").json["job"]
        self.assertNotEqual(self.api.wait_for_job(stop)["status"], "success")
        self.api.run_job("POST /3/instances/asleep/stop", {"discard_memory": True})
        self.assert_fields(self.api.get("/3/instances/asleep"), status="stopped")

    def test_a_protected_instance_is_not_removed(self):
        self.api.create("kept")
        self.api.run_job("PATCH /3/instances/kept", {"protected": True})
        self.assert_refused("DELETE /3/instances/kept", None, 409)

    def test_a_move_keeps_the_status(self):
        for verb, template, status in [("migrate", "sharedfile", "running"), ("migrate", "sharedfile", "stopped"),
                                       ("migrate", "fake", "stopped"), ("failover", "sharedfile", "running")]:
            with self.subTest(name := f"{verb}-{template}-{status}"):
                self.api.create_with_disk(name, disk_template=template, start=status == "running")
                self.api.run_job(f"POST /3/instances/{name}/{verb}", {"node": "node3.demo"})
                self.assert_fields(self.api.get(f"/3/instances/{name}"), node="node3.demo", status=status)

    def test_a_disk_is_added_grown_and_removed(self):
        self.api.create_with_disk("disks", start=False)
        self.api.run_job("POST /3/instances/disks/disks", {"size_mib": 8, "name": "data"})
        file = self.disk_file("disks", 1)
        self.assertEqual(file.stat().st_size, 8 * MIB)
        self.api.run_job("PATCH /3/instances/disks/disks/data", {"size_mib": 12})
        self.assertEqual(file.stat().st_size, 12 * MIB)
        self.api.run_job("DELETE /3/instances/disks/disks/1?purge=true")
        self.assertEqual((file.exists(), self.api.column("/3/instances/disks/disks", "size_mib")), (False, [4]))

    def test_a_growth_that_waits_does_not_hit_the_next_disk(self):
        self.api.create_with_disk("shifted", start=False, disks=[{"size_mib": 4, "name": name} for name in "abcd"])
        with self.api.paused_jobs():
            answers = [self.api.call("DELETE /3/instances/shifted/disks/b"), self.api.call("PATCH /3/instances/shifted/disks/c", {"size_mib": 8})]
        for answer in answers:
            self.api.wait_for_job(answer.json["job"])
        self.assertEqual(self.api.column("/3/instances/shifted/disks", "size_mib")[-1], 4)

    def test_two_disks_grow_at_the_same_time(self):
        self.api.create_with_disk("both", start=False, disks=[{"size_mib": 4}] * 2)
        with self.api.paused_jobs():
            jobs = [self.api.call(f"PATCH /3/instances/both/disks/{index}", {"size_mib": 8}).json["job"] for index in [0, 1]]
        for job in jobs:
            self.api.wait_for_job(job)
        self.assertEqual(self.api.column("/3/instances/both/disks", "size_mib"), [8, 8])

    def test_the_history_of_a_first_setting_lists_no_defaults(self):
        self.api.create("noted", start=False)
        self.api.run_job("PATCH /3/instances/noted", {"notes": "mine"})
        changes = self.api.items("/3/instances/noted/history")[0]["changes"]
        self.assertEqual([change["field"] for change in changes], ["settings.notes"])

    def test_a_double_click_removes_only_one_disk(self):
        self.api.create_with_disk("clicked", start=False, disks=[{"size_mib": 4, "name": name} for name in "abc"])
        with self.api.paused_jobs():
            jobs = [self.api.call("DELETE /3/instances/clicked/disks/1").json["job"] for _ in range(2)]
        self.assertCountEqual([self.api.wait_for_job(job)["status"] for job in jobs], ["success", "error"])
        self.assertEqual(self.api.column("/3/instances/clicked/disks"), ["a", "c"])

    def test_replicas_move_to_another_node(self):
        self.api.create_with_disk("mirrored", disk_template="fake-mirrored", secondary_node="node1.demo")
        self.api.run_job("POST /3/instances/mirrored/replace-disks", {"secondary_node": "node3.demo"})
        self.assert_fields(self.api.get("/3/instances/mirrored"), secondary_node="node3.demo")

    def test_a_failover_takes_the_content_to_the_replica(self):
        self.api.create_with_disk("local", disk_template="file", os="image:base", start=False)
        self.api.run_job("PATCH /3/instances/local/replica", {"node": "node3.demo", "interval_s": 3600})
        self.api.run_job("POST /3/instances/local/replicate")
        self.assert_fields(self.api.get("/3/instances/local")["replica"], node="node3.demo", is_current=True)
        self.write_disk("local", "latest")
        self.api.run_job("POST /3/instances/local/failover")
        self.assertEqual((self.api.get("/3/instances/local")["node"], self.read_disk("local")), ("node3.demo", "latest"))
        self.api.run_job("DELETE /3/instances/local/replica")
        self.assertIsNone(self.api.get("/3/instances/local")["replica"])

    def create_with_snapshot(self, name):
        self.api.create_with_disk(name, os="image:base", start=False)
        self.api.run_job(f"POST /3/instances/{name}/snapshots", {"name": "before"})
        self.write_disk(name, "changed")

    def test_a_revert_brings_the_content_back(self):
        self.create_with_snapshot("reverted")
        self.api.run_job("POST /3/instances/reverted/snapshots/before/revert")
        self.assertEqual(self.read_disk("reverted"), "base")

    def test_a_snapshot_is_listed_until_it_is_removed(self):
        self.create_with_snapshot("listed")
        [snapshot] = self.api.items("/3/instances/listed/snapshots")
        self.assert_fields(snapshot, name="before", state="ready", consistency="stopped", is_scheduled=False)
        self.api.run_job("DELETE /3/instances/listed/snapshots/before")
        self.assertEqual(self.api.items("/3/instances/listed/snapshots"), [])

    def test_a_clone_has_the_current_content_or_that_of_a_snapshot(self):
        self.create_with_snapshot("original")
        self.api.run_job("POST /3/instances/original/clone", {"name": "now"})
        self.api.run_job("POST /3/instances/original/clone", {"name": "then", "snapshot": "before"})
        self.assertEqual([self.read_disk("now"), self.read_disk("then")], ["changed", "base"])

    def test_the_history_says_who_has_changed_what_and_why(self):
        self.api.create("story", start=False)
        job = self.api.run_job("PATCH /3/instances/story?reason=busy", {"vcpus": 3})
        for path in ["/3/instances/story/history", "/3/history"]:
            latest = next(entry for entry in self.api.items(path) if entry["job"])
            self.assert_fields(latest, job=job["id"], user="admin@api", reason="busy")
            self.assertIn(3, [change["after"] for change in latest["changes"]], latest)

    def test_the_history_leaves_out_an_earlier_instance_with_the_same_name(self):
        self.api.create("again", start=False)
        self.api.run_job("DELETE /3/instances/again")
        job = self.api.create("again", start=False)
        self.assertEqual(set(self.api.column("/3/instances/again/history", "job")), {job["id"]})
