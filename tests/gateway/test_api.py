"""Tests of API version 3, and of the parts of version 2 responses that its clients hide."""

import json
import urllib.parse

from fixture import Gateway, ClusterTestCase, events, run, wait_until


class Api(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for number in range(1, 13):
            cls.api.create(f"web{number}", tags=["even"] * (number % 2 == 0), disk_template="sharedfile", disks=[{"size_mib": 1}])
        cls.api.run_job("POST /3/networks", {"name": "lan", "subnet": "192.0.2.0/24"})

    def names(self, **arguments):
        return [item["name"] for item in self.api.get(f"/3/instances?{urllib.parse.urlencode(arguments)}")["items"]]

    def test_a_healthy_cluster_has_no_errors(self):
        self.gantry("cluster", "verify", "--live")
        self.assertEqual([finding for finding in self.api.get("/3/health")["findings"] if finding["severity"] == "error"], [])

    def test_pages_have_each_instance_once(self):
        seen, after = [], ""
        while after is not None:
            page = self.api.get(f"/3/instances?limit=5{after and f'&after={after}'}")
            seen, after = seen + [item["name"] for item in page["items"]], page["next"]
        self.assertEqual(seen, [f"web{number}" for number in range(1, 13)])

    def test_sorted_pages_have_each_instance_once(self):
        for name, size in [("web8", 64), ("web9", 128)]:
            self.api.run_job(f"PATCH /3/instances/{name}", {"memory_mib": size})
        order = {"sort": "memory", "descending": "true", "limit": 7}
        after = self.api.get(f"/3/instances?{urllib.parse.urlencode(order)}")["next"]
        seen = self.names(**order) + self.names(**order, after=after)
        self.assertEqual((seen[:2], sorted(seen)), (["web9", "web8"], sorted(self.names())))

    def test_a_page_can_follow_an_instance_that_is_gone(self):
        self.assertEqual(self.names(after="web10a"), ["web11", "web12"])

    def test_search_and_filters_all_apply(self):
        self.api.run_job("POST /3/instances/web11/stop")
        self.assertEqual(self.names(search="WEB1 even"), ["web10", "web12"])
        self.assertEqual(self.names(search="web1", status="running", node="node2.demo"), ["web1", "web10", "web12"])
        self.assertEqual(self.names(search="web1", node="node3.demo"), [])
        self.assertEqual(self.names(search="nothing.*("), [])

    def test_wrong_input_names_the_field(self):
        for request, body, word in [
            ("GET /3/instances?sort=nmae", None, "nmae"), ("GET /3/instances?limit=0", None, "limit"),
            ("GET /3/instances?limt=5", None, "limt"), ("POST /3/instances/web1/stop", {"timeout_s": "x"}, "timeout_s"),
            ("POST /3/instances/web1/stop", {"tiemout": 1}, "tiemout"), ("POST /3/jobs", {"ops": [{}, 5]}, "ops"),
            ("POST /3/session", {"user": "admin"}, "password"),
        ]:
            answer = self.api.call(request, body)
            self.assertEqual((answer.status, word in answer.json["detail"]), (400, True), answer.text)

    def test_no_job_is_made_for_an_object_that_does_not_exist(self):
        for request in ["POST /3/instances/none/reboot", "DELETE /3/groups/none", "PATCH /3/nodes/none"]:
            self.assertEqual(self.api.call(request).status, 404, request)

    def test_an_etag_saves_the_body_and_guards_a_change(self):
        tag = self.api.call("GET /3/instances/web2").headers["ETag"]
        self.assertEqual(self.api.call("GET /3/instances/web2", headers={"If-None-Match": tag}).status, 304)
        self.api.run_job("PATCH /3/instances/web2", {"vcpus": 2}, headers={"If-Match": tag})
        new = {"If-Match": self.api.call("GET /3/instances/web2").headers["ETag"]}
        self.api.run_job("PATCH /3/instances/web2", {"add_tags": ["blue"]}, headers=new)
        late = self.api.call("PATCH /3/instances/web2", {"vcpus": 3}, headers={"If-Match": tag})
        self.assertEqual(late.status, 412, late.text)
        self.assertEqual(self.api.get("/3/instances/web2")["vcpus"], 2)

    def test_head_has_the_headers_of_get(self):
        head, get = (self.api.call(f"{method} /3/networks/lan") for method in ["HEAD", "GET"])
        self.assertEqual((head.status, head.headers["ETag"], head.text), (200, get.headers["ETag"], ""))
        self.assertEqual(self.api.call("HEAD /3/networks/lan", user=None).status, 401)

    def test_names_in_a_path_are_decoded_and_never_empty(self):
        self.assertEqual(self.api.get("/2/nodes/node1%2Edemo")["name"], "node1.demo")
        for path in ["/2/nodes/%ff", "/2/nodes//tags", "/3/instances//usage"]:
            self.assertEqual(self.api.call(f"GET {path}").status, 404, path)

    def test_a_plan_changes_nothing(self):
        jobs = self.api.get("/3/jobs")["total"]
        self.assertTrue(self.api.call("POST /3/instances/web3/stop?plan=1").json["ops"][0]["steps"])
        self.assertEqual((self.api.get("/3/instances/web3")["status"], self.api.get("/3/jobs")["total"]), ("running", jobs))

    def test_a_repeated_request_gets_the_same_job(self):
        jobs = [self.api.call("POST /3/instances/web4/reboot", headers={"Idempotency-Key": key}).json for key in "aab"]
        self.assertTrue(jobs[0] == jobs[1] != jobs[2], jobs)

    def test_a_repeated_creation_or_removal_gets_the_job_that_has_done_it(self):
        for request in [("POST /3/instances", {"name": "once", "memory_mib": 32}), ("DELETE /3/instances/once",)]:
            first, second = (self.api.run_job(*request, headers={"Idempotency-Key": request[0]})["id"] for _ in range(2))
            self.assertEqual(first, second)
            self.assertIn(self.api.call(*request, headers={"Idempotency-Key": "b"}).status, [404, 409])

    def test_a_stream_resumes_at_another_gateway(self):
        with self.api.open("GET /3/events") as stream:
            _, _, last = next(events(stream))
        job = self.api.run_job("POST /3/instances/web5/stop")["id"]
        other = Gateway(self.work)
        self.addCleanup(other.stop)
        wanted = {("job", job, "success"), ("instance", "web5", "changed"), ("node", "node3.demo", "connected")}
        with other.open("GET /3/events", headers={"Last-Event-ID": last}) as stream:
            for kind, data, _ in events(stream):
                wanted -= {data and (kind, data.get("id", data.get("name")), data.get("status", data.get("event")))}
                if not wanted:
                    break
        self.assertEqual(wanted, set())

    def test_a_stream_tells_of_a_lost_node(self):
        with self.api.open("GET /3/events?types=node") as stream:
            self.freeze("node3")
            data = next(data for kind, data, _ in events(stream) if kind)
        self.assertEqual((data["name"], data["event"]), ("node3.demo", "disconnected"))

    def test_a_job_is_followed_to_its_end(self):
        job = self.api.call("POST /3/jobs", {"ops": [{"OP_ID": "OP_TEST_DELAY", "duration": 1}]}).json["job"]
        with self.api.open(f"GET /3/jobs/{job}/events") as stream:
            statuses = [data["status"] for _, data, _ in events(stream)]
        self.assertEqual(statuses[-2:], ["running", "success"])

    def test_the_list_of_version_2_is_never_stale(self):
        for verb, status in [("stop", "ADMIN_down"), ("start", "running")] * 5:
            self.gantry("instance", verb, "web6")
            self.assertEqual(self.api.get("/2/instances?bulk=1")[5]["status"], status)

    def test_version_2_is_written_as_python_writes_it(self):
        for path in ["/version", "/2/instances", "/2/instances?bulk=1", "/2/nodes?bulk=1", "/2/info", "/2/jobs/3", "/2/x"]:
            answer = self.api.call(f"GET {path}")
            self.assertEqual(answer.text, json.dumps(answer.json) + "\n")
        self.assertEqual(list(answer.json), ["code", "message", "explain"])

    def test_graphs_survive_a_restart_of_all_daemons(self):
        wait_until("each node has saved", lambda: len(list(self.nodes.glob("node*/usage"))) == 3)
        first = self.api.get("/3/nodes/node2.demo/usage")["points"][0]
        run(self.nodes / "stop-all")
        run(self.nodes / "start-all")
        wait_until("the outage is over", lambda: self.api.call("GET /3/nodes").status == 200)
        self.await_nodes()
        wait_until("the history is back", lambda: first in self.api.get("/3/nodes/node2.demo/usage")["points"])
        self.assertTrue(self.api.get("/3/nodes/node2.demo/usage?period=month")["points"])

    def test_the_gateway_outlives_all_daemons(self):
        run(self.nodes / "stop-all")
        try:
            self.assertIn("cannot reach the master", self.api.call("GET /metrics").json["detail"])
        finally:
            run(self.nodes / "start-all")
        wait_until("the outage is over", lambda: self.api.call("GET /3/nodes").status == 200)
        self.await_nodes()
        self.api.run_job("POST /3/instances/web7/stop")
