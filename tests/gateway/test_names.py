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
