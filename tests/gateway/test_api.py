"""Tests of API version 3, and of the parts of version 2 responses that its clients hide."""

import json
import urllib.parse

import jsonschema
import openapi_spec_validator
from fixture import Gateway, ClusterTestCase, events, run, wait_until


class Api(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for number in range(1, 13):
            cls.api.create(f"web{number}", tags=["even"] * (number % 2 == 0), disk_template="sharedfile", disks=[{"size": 1}])
        cls.api.run_job("POST /3/networks", {"network_name": "lan", "network": "192.0.2.0/24"})

    def names(self, **arguments):
        return [item["name"] for item in self.api.get(f"/3/instances?{urllib.parse.urlencode(arguments)}")["items"]]

    def test_the_description_is_valid_and_all_answers_fit_it(self):
        document = self.api.get("/3/openapi.json")
        openapi_spec_validator.validate(document, cls=openapi_spec_validator.OpenAPIV31SpecValidator)
        names = {"instance_name": "web1", "node_name": "node1.demo", "group_name": "default", "network_name": "lan", "job_id": 3}

        def check(answer, operation, status):
            schema = operation["responses"][status]["content"]["application/json"]["schema"]
            jsonschema.validate(answer, {**schema, "components": document["components"]})

        readable = {path: methods["get"] for path, methods in document["paths"].items() if path[:2] == "/3" and "get" in methods}
        readable = {path: operation for path, operation in readable.items() if "304" in operation["responses"]}
        self.assertGreater(len(readable), 15)
        for path, operation in readable.items():
            with self.subTest(path):
                check(self.api.get(path.format(**names)), operation, "200")
        for verb in ["stop", "migrate"]:
            operation = document["paths"][f"/3/instances/{{instance_name}}/{verb}"]["post"]
            check(self.api.call(f"POST /3/instances/web1/{verb}?plan=true").json, operation, "200")

    def test_a_healthy_cluster_has_no_errors(self):
        self.gantry("cluster", "verify", "--live")
        self.assertEqual([finding for finding in self.api.get("/3/health")["findings"] if finding["severity"] == "error"], [])

    def test_pages_have_each_instance_once(self):
        seen, after = [], ""
        while after is not None:
            page = self.api.get(f"/3/instances?limit=5&fields=name{after and f'&after={after}'}")
            seen, after = seen + [item["name"] for item in page["items"]], page["next"]
        self.assertEqual(seen, [f"web{number}" for number in range(1, 13)])

    def test_a_page_can_follow_an_instance_that_is_gone(self):
        self.assertEqual(self.names(after="web10a"), ["web11", "web12"])

    def test_search_and_filter_both_apply(self):
        self.assertEqual(self.names(search="WEB1 even"), ["web10", "web12"])
        self.assertEqual(self.names(search="web1", filter=json.dumps(["!", ["=[]", "tags", "even"]])), ["web1", "web11"])
        self.assertEqual(self.names(search="nothing.*("), [])

    def test_wrong_input_names_the_field(self):
        for request, body, word in [
            ("GET /3/instances?fields=nmae", None, "nmae"), ("GET /3/instances?limit=0", None, "limit"),
            ("GET /3/instances?limt=5", None, "limt"), ("POST /3/instances/web1/stop", {"timeout": "x"}, "timeout"),
            ("POST /3/instances/web1/stop", {"tiemout": 1}, "tiemout"), ("POST /3/jobs", {"ops": [{}, 5]}, "ops[1]"),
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
        self.api.run_job("PATCH /3/instances/web2", {"beparams": {"vcpus": 2}}, headers={"If-Match": tag})
        new = {"If-Match": self.api.call("GET /3/instances/web2").headers["ETag"]}
        self.api.run_job("POST /3/instances/web2/add-tags", {"tags": ["blue"]}, headers=new)
        late = self.api.call("PATCH /3/instances/web2", {"beparams": {"vcpus": 3}}, headers={"If-Match": tag})
        self.assertEqual(late.status, 412, late.text)
        self.assertEqual(self.api.get("/3/instances/web2")["be/vcpus"], 2)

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
        jobs = [self.api.call("POST /3/instances/web4/reboot", {"reboot_type": "hard"}, headers={"Idempotency-Key": key}).json
                for key in "aab"]
        self.assertTrue(jobs[0] == jobs[1] != jobs[2], jobs)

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

    def test_the_gateway_outlives_all_daemons(self):
        run(self.nodes / "stop-all")
        try:
            self.assertIn("cannot reach the master", self.api.call("GET /metrics").json["detail"])
        finally:
            run(self.nodes / "start-all")
        wait_until("the outage is over", lambda: self.api.call("GET /3/nodes").status == 200)
        self.await_nodes()
        self.api.run_job("POST /3/instances/web7/stop")
