"""Tests of the parts of Ganeti's remote API that its client library does not cover."""

import json
import signal

from fixture import ROOT, SMALL, ClusterTestCase


class Version2(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.create("web", disk_template="file", disks=[{"size_mib": 1}], start=False)

    def submit_and_wait(self, *request):
        answer = self.api.call(*request)
        self.assertEqual(answer.status, 200, answer.text)
        job = self.api.wait_for_job(answer.json)
        self.assertEqual(job["status"], "success", job["ops"][0]["error"])
        return self.api.get(f"/2/jobs/{answer.json}")

    def writable(self, opcode):
        return json.loads((ROOT / "tests/it/schema/formats.json").read_text())["$defs"][opcode]["properties"]

    def test_a_dry_run_changes_nothing(self):
        state = lambda: self.api.get("/2/instances/web")["serial_no"]
        before = state()
        for request, body in [
            ("POST /2/instances/web/reinstall", {}),
            ("PUT /2/instances/web/modify", {"beparams": {"vcpus": 2}}),
            ("POST /2/instances/web/disk/0/grow", {"amount": 1}),
            ("PUT /2/instances/web/migrate", {}),
            ("PUT /2/instances/web/startup", {}),
            ("DELETE /2/instances/web", {}),
        ]:
            for answer in [self.api.call(f"{request}?dry-run=1", body), self.api.call(request, body | {"dry_run": True})]:
                with self.subTest(request):
                    if answer.status != 400:
                        self.api.wait_for_job(answer.json)
                        self.assertTrue(all(op["dry_run"] for op in self.api.get(f"/2/jobs/{answer.json}")["ops"]))
                    self.assertEqual(state(), before)

    def test_a_reinstall_does_not_stop_a_protected_instance(self):
        self.api.create("kept", disk_template="file", disks=[{"size_mib": 1}], start=False)
        self.api.run_job("PATCH /3/instances/kept", {"protected": True})
        answer = self.api.call("POST /2/instances/kept/reinstall", {})
        self.assertEqual(answer.status, 200, answer.text)
        job = self.api.wait_for_job(answer.json)
        self.assertIn("is protected", str(job["ops"][0]["error"]))
        ops = self.api.get(f"/2/jobs/{answer.json}")["ops"]
        self.assertNotIn("OP_INSTANCE_SHUTDOWN", [op["OP_ID"] for op in ops])

    # covers: X25 X26
    def test_what_was_read_can_be_written_back(self):
        # Ganeti does not know the fake disk templates.
        self.gantry("cluster", "modify", "--enabled-disk-templates", "file,diskless", "--ipolicy-disk-templates", "file,diskless")
        # Ganeti also cannot accept nicparams and a node's ndparams in the form in which it returns them.
        for read, write, fields in [
            ("/2/info", "PUT /2/modify", self.writable("ClusterSetParams").keys() - {"compression_tools", "nicparams"}),
            ("/2/groups/default", "PUT /2/groups/default/modify",
             {"alloc_policy", "custom_ndparams", "custom_ipolicy", "custom_diskparams"}),
            ("/2/nodes/node2.demo", "POST /2/nodes/node2.demo/modify", self.writable("NodeSetParams").keys() - {"ndparams"}),
        ]:
            with self.subTest(read):
                settings = lambda: {key: value for key, value in self.api.get(read).items() if key in fields}
                before = settings()
                self.submit_and_wait(write, before)
                self.assertEqual(settings(), before)

    # covers: R58 R59 X13
    def test_each_table_can_be_queried(self):
        for table in "cluster export filter group instance job lock network node".split():
            with self.subTest(table):
                names = [field["name"] for field in self.api.get(f"/2/query/{table}/fields")["fields"][:2]]
                found = self.api.get(f"/2/query/{table}?fields={',%20'.join(names)}")
                self.assertEqual([field["name"] for field in found["fields"]], names)

    # covers: X8
    def test_the_reason_begins_the_trail(self):
        trail = self.submit_and_wait("PUT /2/instances/web/shutdown?reason=because")["ops"][0]["reason"]
        self.assertEqual([entry[:2] for entry in trail[:2]], [["gnt:user", "because"], ["gnt:library:rlib2:instances_name_shutdown", ""]])

    # covers: X7
    def test_a_body_cannot_name_another_object_or_an_unknown_field(self):
        for body in [{"instance_name": "other"}, {"bepramas": SMALL}]:
            self.assertEqual(self.api.call("PUT /2/instances/web/modify", body).status, 400, body)

    def test_hotplug_if_possible_of_ganeti_3_0_is_accepted(self):
        self.submit_and_wait("PUT /2/instances/web/modify", {"custom_beparams": SMALL, "hotplug_if_possible": True})

    # covers: R28
    def test_an_export_is_removed(self):
        self.submit_and_wait("PUT /2/instances/web/export", {"destination": "node1.demo"})
        self.submit_and_wait("DELETE /2/instances/web/export")
        self.assertNotIn("web", self.api.call("GET /2/query/export?fields=export").text)

    # covers: R39
    def test_a_network_is_renamed(self):
        self.submit_and_wait("POST /2/networks", {"name": "old", "network": "192.0.2.0/24"})
        self.submit_and_wait("PUT /2/networks/old/rename", {"new_name": "new"})
        self.assertEqual(self.api.get("/2/networks"), [{"name": "new", "uri": "/2/networks/new"}])

    # covers: C9
    def test_a_drained_queue_takes_only_what_insists(self):
        self.gantry("cluster", "queue", "drain")
        self.addCleanup(self.gantry, "cluster", "queue", "undrain")
        self.assertEqual(self.api.call("PUT /2/redistribute-config").status, 503)
        self.gantry("cluster", "redist-conf", codes=(1,))
        self.gantry("cluster", "redist-conf", "--yes-do-it")

    # covers: C231
    def test_sighup_does_not_end_the_gateway(self):
        self.api.process.send_signal(signal.SIGHUP)
        self.assertEqual(self.api.get("/version"), 2)
