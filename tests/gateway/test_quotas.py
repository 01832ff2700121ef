"""Tests that requests cannot exceed a quota, even if each of them fits when it is submitted."""

from fixture import ClusterTestCase


class Quotas(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.add_image("base")

    def start_project(self, name, n_instances=0, **quota):
        """Creates a project with a manager of the same name, and returns the paths of its stopped instances."""
        self.project = name
        self.api.add_project(name, images=["base"], disk_template="sharedfile", quota=quota)
        self.api.add_account(name, **{name: "manager"})
        for number in range(n_instances):
            self.api.run_job(*self.creation(number), user=name)
        return [f"/3/instances/{name}{number}" for number in range(n_instances)]

    def creation(self, number):
        return "POST /3/instances", {"name": f"{self.project}{number}", "project": self.project, "memory_mib": 32,
                                     "os": "image:base", "disks": [{"size_mib": 4}], "start": False}

    def check_race(self, requests, **usage):
        """Starts all jobs at once. The quota must be enough for exactly two of them."""
        with self.api.paused_jobs():
            jobs = [self.api.call(*request, user=self.project).json["job"] for request in requests]
        errors = [self.api.wait_for_job(job)["ops"][0]["error"] for job in jobs]
        self.assertEqual([error["code"] for error in errors if error], ["quota_exceeded"] * (len(jobs) - 2), errors)
        self.assert_fields(self.api.get(f"/3/projects/{self.project}")["usage"], **usage)

    def test_concurrent_creations(self):
        for name, quota in [("a", {"instances": 2}), ("b", {"vcpus": 2}), ("c", {"memory_mib": 64}), ("d", {"disk_mib": 8})]:
            with self.subTest(quota):
                self.start_project(name, **quota)
                self.check_race(map(self.creation, range(5)), **quota)

    def test_concurrent_growth(self):
        paths = self.start_project("grow", 4)
        for request, body, quota in [
            ("PATCH {}", {"vcpus": 2}, {"vcpus": 6}), ("PATCH {}", {"memory_mib": 64}, {"memory_mib": 192}),
            ("PATCH {}/disks/0", {"size_mib": 8}, {"disk_mib": 24}), ("POST {}/disks", {"size_mib": 4}, {"disk_mib": 32}),
            ("POST {}/snapshots", {}, {"snapshots": 2}),
        ]:
            with self.subTest(quota):
                self.api.change("PATCH /3/projects/grow", {"quota": quota})
                self.check_race([(request.format(path), body) for path in paths], **quota)

    def test_a_request_beyond_the_quota_names_the_field(self):
        [path] = self.start_project("full", 1, vcpus=1, memory_mib=32, disk_mib=4)
        for request, field, value in [(f"PATCH {path}", "vcpus", 2), (f"PATCH {path}", "memory_mib", 64), (f"POST {path}/disks", "size_mib", 4)]:
            self.assert_refused(request, {field: value}, 409, f"/{field}", user="full")

    def test_a_purge_frees_the_quota(self):
        [path] = self.start_project("single", 1, instances=1)
        self.assertEqual(self.api.call(*self.creation(1), user="single").status, 409)
        self.api.run_job(f"DELETE {path}", user="single")
        self.assertIn("purging its part of the bin would free 1", self.api.call(*self.creation(1), user="single").text)
        [entry] = self.api.column("/3/bin", "uuid", user="single")
        self.api.run_job(f"DELETE /3/bin/{entry}", user="single")
        self.api.run_job(*self.creation(1), user="single")

    def test_a_project_above_its_quota_can_shrink(self):
        [path] = self.start_project("over", 1)
        self.api.change("PATCH /3/projects/over", {"quota": {"memory_mib": 8}})
        self.api.run_job(f"PATCH {path}", {"memory_mib": 16}, user="over")

    def test_a_running_guest_cannot_give_back_memory_that_it_still_has(self):
        [path] = self.start_project("sly", 1)
        self.api.run_job(f"POST {path}/start", user="sly")
        self.assert_refused(f"PATCH {path}", {"memory_mib": 16}, 409, "/memory_mib", user="sly")
