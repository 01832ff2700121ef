"""Tests that a request or a job for `web` never reaches `web.test`, whose abbreviation that is."""

from fixture import ClusterTestCase


class Names(ClusterTestCase):
    def create_pair(self, name):
        for full_name in [name, f"{name}.test"]:
            self.api.create(full_name)

    def statuses(self, jobs):
        return sorted(self.api.wait_for_job(job)["status"] for job in jobs)

    def test_a_queued_job_does_not_move_on_to_a_longer_name(self):
        self.create_pair("queued")
        with self.api.paused_jobs():
            first = self.api.change("DELETE /2/instances/queued")
            later = [self.api.change(request, {"depends": [[first, []]]})
                     for request in ["PUT /2/instances/queued/shutdown", "DELETE /2/instances/queued"]]
        self.assertEqual(self.statuses([first, *later]), ["error", "error", "success"])
        self.assert_fields(self.api.get("/3/instances/queued.test"), status="running")

    def test_a_removed_instance_is_not_found(self):
        self.create_pair("gone")
        self.api.run_job("DELETE /3/instances/gone")
        for request in ["GET /3/instances/gone", "GET /3/instances/gone/disks", "POST /3/instances/gone/stop", "DELETE /3/instances/gone"]:
            self.assert_refused(request, None, 404)

    def test_a_node_needs_its_full_name(self):
        for request in ["GET /3/nodes/node3", "DELETE /3/nodes/node3"]:
            self.assert_refused(request, None, 404)

    def test_a_uuid_and_capital_letters_name_an_instance(self):
        self.api.create("known")
        for key in ["KNOWN", self.api.get("/3/instances/known")["uuid"]]:
            self.assertEqual(self.api.run_job(f"POST /3/instances/{key}/reboot")["title"], "Reboot instance known")

    def test_a_queued_removal_spares_the_next_instance_with_that_name(self):
        for name in ["live", "next"]:
            self.api.create(name, start=False)
        rule = {"priority": 0, "action": "PAUSE", "reason": [], "predicates": [["opcode", ["=", "OP_ID", "OP_INSTANCE_REMOVE"]]]}
        pause = self.api.change("POST /2/filters", rule)
        removal = self.api.call("DELETE /3/instances/live").json["job"]
        for old, new in [("live", "former"), ("next", "live")]:
            self.api.run_job(f"POST /3/instances/{old}/rename", {"name": new})
        self.api.change(f"DELETE /2/filters/{pause}")
        self.assertEqual(self.statuses([removal]), ["error"])
