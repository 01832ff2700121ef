"""Tests the bin and the undo of jobs, with the bytes on the disks and with the rights of members."""

import os
import pty
import subprocess

from fixture import PROGRAM, ClusterTestCase, wait_until

VOLATILE = {"modified", "used_cpus", "used_memory_mib", "free_memory_mib", "free_disk_mib"}


class UndoTestCase(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.add_image("base")
        cls.api.add_network("lan", "10.1.0.0/24")
        for project, manager in [("shop", "ann"), ("other", "bob")]:
            cls.api.add_project(project, images=["base"], networks=["lan"], disk_template="sharedfile")
            cls.api.add_account(manager, **{project: "manager"})

    def create(self, name, **fields):
        job = self.api.create_with_disk(name, **{"os": "image:base", "interfaces": [{"network": "lan"}], **fields})
        self.write_disk(name, name)
        return job

    def read(self, path):
        ignored = VOLATILE | ({"settings"} if path == "/3/cluster" else set())
        return {name: value for name, value in self.api.get(path).items() if name not in ignored}

    def entry(self, instance, **options):
        [entry] = [entry for entry in self.api.items("/3/bin", **options) if entry["instance"] == instance]
        return f"/3/bin/{entry['uuid']}"

    def confirm_after(self, change, *args):
        """Runs a command, calls `change` while it asks, and then agrees. Returns what it prints afterwards."""
        terminal, its_end = pty.openpty()
        self.addCleanup(os.close, terminal)
        with subprocess.Popen([PROGRAM, *map(str, args)], stdin=its_end, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, env={**os.environ, "GANTRY_DIALECT": "gantry"}) as process:
            os.close(its_end)
            question = ""
            while "?" not in question:
                question += process.stdout.read(1) or self.fail(f"it has not asked: {question}")
            change()
            os.write(terminal, b"y\n")
            return process.stdout.read()

    def assert_problem(self, status, text, *request, **options):
        answer = self.api.call(*request, **options)
        self.assertEqual(answer.status, status, answer.text)
        self.assertIn(text, answer.json["detail"])


class Bin(UndoTestCase):
    def test_an_instance_returns_with_its_data_identity_and_addresses(self):
        self.create("whole", tags=["a"], start=False)
        self.api.run_job("POST /3/instances/whole/snapshots")
        self.api.run_job("POST /3/instances/whole/start")
        before = self.read("/3/instances/whole")
        self.new_gantry("instance", "delete", "--yes", "whole")
        self.assertNotIn(before["uuid"], self.api.column("/3/instances", "uuid"))
        self.assertIn("instance whole", self.new_gantry("bin", "list"))
        self.new_gantry("bin", "restore", "whole")
        self.assertEqual(self.read("/3/instances/whole"), before)
        self.assertEqual(self.read_disk("whole"), "whole")

    def test_its_name_is_free_and_its_address_is_not(self):
        self.create("twin")
        old = self.read("/3/instances/twin")
        self.api.run_job("DELETE /3/instances/twin")
        self.create("twin")
        self.write_disk("twin", "new")
        self.assertNotEqual(self.read("/3/instances/twin")["addresses"], old["addresses"])
        self.assert_problem(409, "another instance twin", f"POST {self.entry('twin')}/restore")
        self.new_gantry("bin", "restore", "twin", "--as", "elder")
        [file] = self.nodes.glob(f"*/*/{old['disks'][0]['uuid']}*")
        self.assertEqual((file.read_bytes()[:4], self.read_disk("twin")), (b"twin", "new"))

    def test_a_disk_returns_to_its_instance(self):
        self.create("pair", start=False, disks=[{"size_mib": 4}, {"size_mib": 8}])
        disks = self.api.items("/3/instances/pair/disks")
        self.api.run_job("DELETE /3/instances/pair/disks/0")
        self.api.run_job(f"POST {self.entry('pair')}/restore")
        self.assertEqual((self.api.items("/3/instances/pair/disks"), self.read_disk("pair")), (disks, "pair"))

    def test_a_repeated_deletion_does_not_purge(self):
        self.create("twice")
        uuid, file = self.read("/3/instances/twice")["uuid"], self.disk_file("twice")
        self.api.run_job(f"DELETE /3/instances/{uuid}")
        self.assertEqual([self.api.call(f"{method} /3/instances/{uuid}").status for method in ["GET", "DELETE"]], [404, 404])
        again = self.api.call("POST /3/jobs", {"ops": [{"OP_ID": "OP_INSTANCE_REMOVE", "instance_name": uuid, "use_bin": True}]})
        self.assertEqual(self.api.wait_for_job(again.json["job"])["status"], "error")
        self.assertTrue(file.exists())

    def test_these_delete_the_data_at_once(self):
        for name, delete in [
            ("a", lambda: self.gantry("instance", "remove", "-f", "a")),
            ("b", lambda: self.api.wait_for_job(self.api.call("DELETE /2/instances/b").json)),
            ("c", lambda: self.api.run_job("DELETE /3/instances/c?purge=true")),
            ("d", lambda: self.new_gantry("instance", "delete", "--yes", "--purge", "d")),
            ("e", lambda: [self.api.run_job("DELETE /3/instances/e"), self.new_gantry("bin", "purge", "--yes", "e")]),
        ]:
            with self.subTest(name):
                self.create(name)
                file = self.disk_file(name)
                delete()
                self.assertFalse(file.exists())

    def test_the_cluster_can_give_ganetis_commands_the_bin(self):
        self.create("old")
        self.new_gantry("cluster", "set", "--bin-for-ganeti", "yes")
        self.addCleanup(self.new_gantry, "cluster", "set", "--bin-for-ganeti", "no")
        self.gantry("instance", "remove", "-f", "old")
        self.new_gantry("bin", "restore", "old")
        self.assertEqual(self.read_disk("old"), "old")

    def test_an_entry_is_purged_when_its_time_has_ended(self):
        self.create("brief", start=False, disks=[{"size_mib": 4}, {"size_mib": 4}])
        self.create("lasting")
        files, kept = [self.disk_file("brief", index) for index in range(2)], self.disk_file("lasting")
        self.api.run_job("DELETE /3/instances/lasting")
        self.api.run_job("PATCH /3/cluster", {"bin_time_s": 1})
        self.addCleanup(self.api.run_job, "PATCH /3/cluster", {"bin_time_s": 3600})
        for path in ["brief/disks/1", "brief"]:
            self.api.run_job(f"DELETE /3/instances/{path}")
        wait_until("both are purged", lambda: not any(file.exists() for file in files), 90)
        self.assertTrue(kept.exists())

    def test_a_refusal_for_space_names_the_bin(self):
        self.create("space")
        self.api.run_job("DELETE /3/instances/space")
        huge = {"name": "huge", "memory_mib": 32, "disk_template": "file", "node": "node2.demo", "disks": [{"size_mib": 1 << 20}] * 4}
        self.assert_problem(409, "the bin holds", "POST /3/instances", huge)

    def test_members_reach_only_the_entries_of_their_project(self):
        self.create("mine", project="shop")
        self.api.run_job("DELETE /3/instances/mine", user="ann")
        entry = self.entry("mine")
        self.assertEqual(self.api.items("/3/bin", user="bob"), [])
        for request in [f"GET {entry}", f"DELETE {entry}", f"POST {entry}/restore"]:
            self.assertEqual(self.api.call(request, user="bob").status, 404)
        self.assertEqual(self.api.call(f"POST {entry}/restore", user="operator").status, 403)
        self.api.complete(f"POST {entry}/restore", user="ann")
        self.assert_fields(self.api.get("/3/instances/mine", user="ann"), status="running")

    def test_a_member_cannot_restore_what_an_administrator_has_deleted(self):
        self.create("abused", project="shop")
        self.api.run_job("DELETE /3/instances/abused")
        self.assert_problem(403, "only restore what a member has deleted", f"POST {self.entry('abused')}/restore", user="ann")

    def test_a_member_cannot_restore_into_a_network_that_the_project_has_lost(self):
        self.api.add_project("shut", networks=["lan"])
        self.api.add_account("cat", shut="manager")
        self.create("outside", project="shut")
        self.api.run_job("DELETE /3/instances/outside", user="cat")
        self.api.change("PATCH /3/projects/shut", {"networks": []})
        self.assert_problem(403, "may not use", f"POST {self.entry('outside')}/restore", user="cat")

    def test_the_bin_stays_on_while_a_deletion_waits_for_it(self):
        self.create("waits")
        with self.api.paused_jobs(["opcode", ["=", "OP_ID", "OP_INSTANCE_REMOVE"]]):
            job = self.api.call("DELETE /3/instances/waits").json["job"]
            self.assert_problem(409, f"job {job} may need the bin", "PATCH /3/cluster", {"bin_time_s": 0})
        self.api.wait_for_job(job)

    def test_a_disk_is_not_restored_while_its_purge_waits(self):
        self.create("doomed", start=False, disks=[{"size_mib": 4}] * 2)
        self.api.run_job("DELETE /3/instances/doomed/disks/1")
        with self.api.paused_jobs():
            job = self.api.call(f"DELETE {self.entry('doomed')}").json["job"]
            self.assert_problem(409, "about to purge", f"POST {self.entry('doomed')}/restore")
        self.api.wait_for_job(job)

    def test_what_was_promised_the_bin_is_kept_if_it_is_turned_off_during_the_question(self):
        job = self.create("told", start=False, disks=[{"size_mib": 4}] * 2)
        self.create("also", start=False)
        turn_off = lambda: self.api.run_job("PATCH /3/cluster", {"bin_time_s": 0})
        for command in [f"undo {job['id']}", "instance delete told", "instance delete told also", "instance set --disk 0:remove told"]:
            with self.subTest(command):
                answer = self.confirm_after(turn_off, *command.split())
                self.api.run_job("PATCH /3/cluster", {"bin_time_s": 3600})
                self.assertIn("the bin has been turned off", answer)
                self.assertEqual(self.read_disk("told"), "told")

    def test_an_instance_that_looks_like_the_copy_of_a_drill_goes_to_the_bin(self):
        self.create("restore-drill.db", start=False, tags=["gantry:drill"])
        file = self.disk_file("restore-drill.db")
        self.api.run_job("DELETE /3/instances/restore-drill.db")
        self.assertTrue(file.exists())

    def start_after_restoration(self, name, change):
        """Calls `change` while the start that follows a member's restoration waits, and returns the status of that job."""
        self.create(name, project="shop")
        self.api.run_job(f"DELETE /3/instances/{name}", user="ann")
        with self.api.paused_jobs(["opcode", ["=", "OP_ID", "OP_INSTANCE_STARTUP"]]):
            [start] = self.api.run_job(f"POST {self.entry(name)}/restore", user="ann")["follow_ups"]
            change()
        return self.api.wait_for_job(start)["status"]

    def test_a_restoration_does_not_start_another_instance_of_that_name(self):
        def replace():
            self.api.run_job("DELETE /3/instances/swapped")
            self.create("swapped", project="shop", start=False)
        self.assertEqual(self.start_after_restoration("swapped", replace), "error")

    def test_a_restoration_does_not_start_an_instance_that_has_left_the_project(self):
        hand_over = lambda: self.api.run_job("PATCH /3/instances/given", {"project": "other"})
        self.assertEqual(self.start_after_restoration("given", hand_over), "error")

    def test_only_a_request_for_its_address_names_an_entry(self):
        self.create("secret", project="other")
        self.gantry("cluster", "modify", "--enabled-hypervisors", "fake,kvm")
        self.create("probe", project="shop", start=False, hypervisor="kvm")
        mac = self.api.items("/3/instances/secret/interfaces")[0]["mac"]
        self.api.run_job("DELETE /3/instances/secret")
        guess = self.api.call("PATCH /3/instances/probe?plan=true", {"hypervisor_parameters": {"boot_order": mac}}, user="ann")
        self.assertEqual((guess.status, "secret" in guess.text), (400, False))
        self.assertIn("secret is in the bin", self.api.call("PATCH /3/instances/probe/interfaces/0?plan=true", {"mac": mac}).text)

    def test_another_project_cannot_prevent_a_restoration(self):
        self.create("wanted", project="shop", start=False)
        self.api.run_job("DELETE /3/instances/wanted", user="ann")
        same = {"name": "wanted", "project": "other", "memory_mib": 32, "os": "image:base", "disks": [{"size_mib": 4}], "start": False}
        self.assert_problem(409, "not available", "POST /3/instances", same, user="bob")
        self.api.run_job("POST /3/instances", same | {"name": "wanted.too"}, user="bob")
        self.api.run_job(f"POST {self.entry('wanted')}/restore", user="ann")

    def test_a_restoration_must_fit_into_the_quota(self):
        self.api.add_project("tight", quota={"vcpus": 1})
        self.create("first", project="tight")
        self.api.run_job("DELETE /3/instances/first")
        self.create("second", project="tight")
        self.assert_problem(409, "quota of 1", f"POST {self.entry('first')}/restore")


class Undo(UndoTestCase):
    def undo(self, job, **options):
        return self.api.complete(f"POST /3/jobs/{job['id']}/undo", **options)

    def test_each_change_is_reversed(self):
        self.create("web", start=False, disks=[{"size_mib": 4}, {"size_mib": 4}], tags=["old"], notes="old")
        self.api.run_job("POST /3/groups", {"name": "rack"})
        rules = [{"direction": "in", "action": "accept"}]
        self.api.run_job("POST /3/firewall", {"name": "open", "rules": rules})
        web, lan = "/3/instances/web", "/3/networks/lan"
        for path, request, body in [
            (web, f"PATCH {web}", {"vcpus": 2, "memory_mib": 64, "notes": "new", "protected": True, "project": "shop"}),
            (web, f"PATCH {web}", {"add_tags": ["new"], "remove_tags": ["old"], "settings": {"start_order": "4"}}),
            (web, f"PATCH {web}", {"login": {"user": "eve"}, "backend_parameters": {"auto_balance": "false"}}),
            (web, f"POST {web}/start", None), (web, f"POST {web}/rename", {"name": "www"}), (web, f"DELETE {web}", None),
            (web, f"POST {web}/disks", {"size_mib": 4}), (web, f"DELETE {web}/disks/0", None),
            (web, f"POST {web}/interfaces", {"network": "lan"}), (web, f"PATCH {web}/interfaces/0", {"ip": "10.1.0.99", "name": "x"}),
            ("/3/instances", "POST /3/instances/web/clone", {"name": "copy"}),
            ("/3/cluster", "PATCH /3/cluster", {"max_running_jobs": 7, "bin_time_s": 60, "backend_parameters": {"vcpus": "2"}}),
            ("/3/nodes/node3.demo", "PATCH /3/nodes/node3.demo", {"drained": True, "parameters": {"spindle_count": "4"}}),
            ("/3/groups/rack", "PATCH /3/groups/rack", {"allocation": "unallocable", "add_nodes": ["node3.demo"]}),
            ("/3/groups", "POST /3/groups", {"name": "new"}),
            (lan, f"PATCH {lan}", {"gateway": "10.1.0.254", "mtu": 1400, "add_reserved": ["10.1.0.200"], "rule_sets": ["open"]}),
            (lan, f"PUT {lan}/groups/rack", {"mode": "routed", "link": "7"}),
            ("/3/networks", "POST /3/networks", {"name": "new", "subnet": "10.2.0.0/24", "connections": [{"group": "rack", "mode": "routed", "link": "8"}]}),
            ("/3/firewall", "PATCH /3/firewall/open", {"rules": [{"direction": "in", "action": "drop"}]}),
            ("/3/firewall", "DELETE /3/firewall/open", None),
        ]:
            with self.subTest(request, body=body):
                read = lambda: self.api.column(path) if path == "/3/instances" else self.read(path)
                before = read()
                self.undo(self.api.run_job(request, body))
                self.assertEqual(read(), before)
        self.assertEqual(self.read_disk("web"), "web")

    def test_a_job_that_has_changed_and_started_an_instance_of_a_project_is_reversed(self):
        self.create("grown", project="other", start=False)
        ops = [{"OP_ID": "OP_INSTANCE_SET_PARAMS", "instance_name": "grown", "beparams": {"vcpus": 2}},
               {"OP_ID": "OP_INSTANCE_STARTUP", "instance_name": "grown"}]
        self.new_gantry("undo", self.api.run_job("POST /3/jobs", {"ops": ops})["id"], "--yes")
        self.assert_fields(self.read("/3/instances/grown"), vcpus=1, status="stopped")

    def test_a_later_change_of_another_field_stays(self):
        self.create("both", start=False)
        job = self.api.run_job("PATCH /3/instances/both", {"vcpus": 2})
        self.api.run_job("PATCH /3/instances/both", {"notes": "later"})
        self.assertIn("CPUs from 2", self.new_gantry("undo", job["id"], "--plan"))
        self.new_gantry("undo", job["id"], "--yes")
        self.assert_fields(self.read("/3/instances/both"), vcpus=1, notes="later")

    def test_a_later_change_of_the_same_field_is_named(self):
        self.create("again", start=False)
        first, second = (self.api.run_job("PATCH /3/instances/again", {"vcpus": count}) for count in [2, 3])
        self.assert_problem(409, f"job {second['id']} has changed vcpus of", f"POST /3/jobs/{first['id']}/undo")

    def test_what_would_lose_data_is_refused(self):
        creation = self.create("data", start=False, disks=[{"size_mib": 4}] * 2)
        for reason, request, body in [
            ("cannot shrink", "PATCH /3/instances/data/disks/0", {"size_mib": 8}),
            ("overwritten disks", "POST /3/instances/data/reinstall", {}),
            ("its data is gone", "DELETE /3/instances/data/disks/1?purge=true", None),
        ]:
            self.assert_problem(409, reason, f"POST /3/jobs/{self.api.run_job(request, body)['id']}/undo")
        self.assert_problem(409, "since", f"POST /3/jobs/{creation['id']}/undo")

    def test_a_creation_is_not_undone_without_a_bin(self):
        job = self.create("kept")
        self.api.run_job("PATCH /3/cluster", {"bin_time_s": 0})
        self.addCleanup(self.api.run_job, "PATCH /3/cluster", {"bin_time_s": 3600})
        self.assert_problem(409, "has no bin", f"POST /3/jobs/{job['id']}/undo")

    def test_a_change_during_the_question_is_not_overwritten(self):
        self.create("asked", start=False)
        job = self.api.run_job("PATCH /3/instances/asked", {"vcpus": 2})
        self.confirm_after(lambda: self.api.run_job("PATCH /3/instances/asked", {"vcpus": 3}), "undo", job["id"])
        self.assert_fields(self.read("/3/instances/asked"), vcpus=3)

    def test_the_restoration_of_a_running_instance_is_undone(self):
        self.create("back")
        self.undo(self.undo(self.api.run_job("DELETE /3/instances/back")))
        self.assertIn("back", self.api.column("/3/bin", "instance"))

    def test_an_archived_job_is_undone(self):
        self.create("past", start=False)
        job = self.api.run_job("PATCH /3/instances/past", {"notes": "x"})
        self.gantry("job", "archive", job["id"])
        self.new_gantry("undo", job["id"], "--yes")
        self.assert_fields(self.read("/3/instances/past"), notes="")

    def test_a_member_undoes_only_what_a_member_could_do(self):
        self.create("own", project="shop", start=False, vcpus=2)
        path = "/3/instances/own"
        by_admin = self.api.run_job(f"PATCH {path}", {"settings": {"limit_net_out": "1M"}, "add_tags": ["watched"]})
        self.assertEqual(self.api.call(f"POST /3/jobs/{by_admin['id']}/undo", user="ann").status, 404)
        job = self.api.run_job(f"PATCH {path}", {"vcpus": 1}, user="ann")
        undo = f"POST /3/jobs/{job['id']}/undo"
        self.assertEqual([self.api.call(undo, user=user).status for user in ["bob", "operator", "reader"]], [404, 403, 403])
        self.api.change("PATCH /3/projects/shop", {"quota": {"vcpus": 1}})
        self.assert_problem(409, "quota", undo, user="ann")
        self.api.change("PATCH /3/projects/shop", {"quota": {"vcpus": None}})
        self.undo(job, user="ann")
        self.assert_fields(self.read(path), vcpus=2)

    def test_a_member_cannot_undo_a_change_of_an_instance_that_has_left_the_project(self):
        self.create("left", project="shop", start=False)
        job = self.api.run_job("PATCH /3/instances/left", {"notes": "x"}, user="ann")
        self.api.run_job("PATCH /3/instances/left", {"project": "other"})
        self.assert_problem(409, "its instance has left the project", f"POST /3/jobs/{job['id']}/undo", user="ann")
        self.assert_fields(self.read("/3/instances/left"), notes="x")
