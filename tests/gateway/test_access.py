"""Tests of authentication, permissions and the audit log."""

import base64
import itertools
import json
import os
import re
import select
import signal
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

from fixture import PASSWORD, Gateway, ClusterTestCase, events, wait_until


class Access(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.create("own", tags=["owner:ann"])
        cls.foreign_job = cls.api.create("foreign")["id"]

    def add_user(self, name, rights):
        self.gantry("gateway", "add-user", name, "--rights", rights, "--directory", self.api.directory, input=PASSWORD)

    def test_a_tenant_lists_only_its_own(self):
        job = self.api.run_job("POST /3/instances/own/reboot", user="tenant")["id"]
        for path in ["/2/instances", "/2/instances?bulk=1", "/3/instances", "/3/instances?search=o", "/3/jobs"]:
            text = self.api.call(f"GET {path}", user="tenant").text
            self.assertTrue("own" in text and "foreign" not in text, text)
        for version, (number, status) in itertools.product("23", [(job, 200), (self.foreign_job, 404)]):
            self.assertEqual(self.api.call(f"GET /{version}/jobs/{number}", user="tenant").status, status)

    def test_a_plan_shows_a_tenant_no_other_node(self):
        plan = self.api.call("POST /3/instances/own/reboot?plan=1", user="tenant").text
        self.assertEqual(set(re.findall(r"node\d", plan)), {"node2"})

    def test_a_tenant_hears_only_of_its_own(self):
        with self.api.open("GET /3/events", user="tenant") as stream:
            self.api.run_job("PATCH /3/instances/foreign", {"vcpus": 2})
            job = self.api.run_job("PATCH /3/instances/own", {"vcpus": 2})["id"]
            heard = set()
            for kind, data, _ in events(stream):
                if kind:
                    heard.add(data.get("name"))
                    if data.get("job") == job:
                        break
        # Another test gives "reused" to the tenant, and its last event can arrive this late.
        self.assertEqual(heard - {"reused"}, {"own"})

    def test_a_tenant_cannot_find_a_foreign_instance_by_searching(self):
        self.assertEqual(self.api.get("/3/instances?search=foreign", user="tenant"), {"items": [], "total": 0, "next": None})

    def test_a_tenant_cannot_replay_the_time_before_it_had_an_instance(self):
        with self.api.open("GET /3/events") as stream:
            _, _, last = next(events(stream))
        self.api.create("reused")
        self.api.run_job("DELETE /3/instances/reused")
        self.api.create("reused", tags=["owner:bob"])
        job = self.api.run_job("PATCH /3/instances/reused", {"add_tags": ["owner:ann"]})["id"]
        other = Gateway(self.work)
        self.addCleanup(other.stop)
        with other.open("GET /3/events", user="tenant", headers={"Last-Event-ID": last}) as stream:
            # The first ID can predate the last change to one of the tenant's instances.
            about = (data for _, data, _ in events(stream) if data and data.get("name") == "reused")
            self.assertEqual(next(data["job"] for data in about if data.get("job")), job)

    def test_nor_the_old_values_in_the_event_that_hands_it_over(self):
        self.api.create("sold", tags=["owner:bob"])
        with self.api.open("GET /3/events", user="tenant") as stream:
            for tag in ["owner:ann", "later"]:
                self.api.run_job("PATCH /3/instances/sold", {"add_tags": [tag]})
            # The event for the guest's start can arrive this late. It has no changes.
            about = (data.get("changes", []) for _, data, _ in events(stream) if data and data.get("name") == "sold")
            before = (change["before"] for changes in about for change in changes if change["field"] == "tags")
            self.assertEqual([next(before), next(before)], [None, ["owner:ann", "owner:bob"]])

    def test_nor_the_time_before_its_node_came_into_the_group(self):
        self.add_user("developer", "read:group=dev")
        self.api.create("joined", "node3.demo")
        self.gantry("group", "add", "dev")
        self.gantry("group", "assign-nodes", "dev", "node3.demo")
        job = self.api.run_job("PATCH /3/instances/joined", {"add_tags": ["new"]})["id"]
        other = Gateway(self.work)
        self.addCleanup(other.stop)
        with other.open("GET /3/events?after=0.0", user="developer") as stream:
            self.assertEqual(next(data["job"] for _, data, _ in events(stream) if data and data.get("job")), job)

    def test_results_and_events_need_more_than_list(self):
        job = self.api.wait_for_job(self.api.get("/2/instances/foreign/info"))["id"]
        results = [self.api.get(f"/2/jobs/{job}", user=user)["opresult"] for user in ["lister", "reader"]]
        self.assertEqual((results[0], list(results[1][0])), ([None], ["foreign"]))
        self.assertEqual(self.api.call("GET /3/events", user="lister").status, 403)

    def test_an_operator_cannot_pass_parameters(self):
        for body in [{"hvparams": {"kernel_path": "/x"}}, {"force": True}, {"priority": -10}, {"shutdown_timeout": 301}]:
            self.assertEqual(self.api.call("PUT /2/instances/own/shutdown", body, user="operator").status, 403)
            self.assertEqual(self.api.call("POST /3/instances/own/start", body, user="operator").status, 400)
        self.assert_refused("POST /3/instances/own/stop", {"timeout_s": 301}, 403, "/timeout_s", user="operator")
        self.assert_refused("POST /3/instances/own/start", {"boot_cdrom": True}, 403, "/boot_cdrom", user="operator")

    def test_other_sites_cannot_use_a_session(self):
        login = self.api.call("POST /3/session", {"user": "admin", "password": PASSWORD}, user=None)
        cookie = {"Cookie": login.headers["Set-Cookie"].split(";")[0]}
        status = lambda **extra: self.api.call("GET /3/nodes", user=None, headers={**cookie, **extra}).status
        self.assertEqual((status(), status(Origin="https://other.example")), (200, 403))
        self.api.call("DELETE /3/session", user=None, headers=cookie)
        self.assertEqual(status(), 401)

    def test_a_new_password_ends_the_old_one_and_its_streams(self):
        self.add_user("bob", "operate")
        with self.api.open("GET /3/events", user="bob") as stream:
            self.assertEqual(stream.status, 200)
            self.gantry("gateway", "add-user", "bob", "--directory", self.api.directory, input="another-one")
            stream.read()
        statuses = [self.api.call("GET /3/nodes", user="bob", password=password).status for password in [PASSWORD, "another-one"]]
        self.assertEqual(statuses, [401, 200])
        self.assertEqual(self.api.get("/3/session", user="bob", password="another-one")["cluster"], "operate")
        self.gantry("gateway", "remove-user", "-f", "bob", "--directory", self.api.directory)
        self.assertEqual(self.api.call("GET /3/nodes", user="bob", password="another-one").status, 401)

    def test_a_right_that_is_lost_while_the_body_is_awaited_no_longer_counts(self):
        self.add_user("slow", "write")
        body = json.dumps({"name": "late"}).encode()
        login = base64.b64encode(f"slow:{PASSWORD}".encode()).decode()
        with ssl._create_unverified_context().wrap_socket(socket.create_connection(("127.0.0.1", self.api.port), 60)) as connection:
            connection.sendall(f"POST /3/groups HTTP/1.1\r\nAuthorization: Basic {login}\r\nContent-Type: application/json\r\n"
                               f"Content-Length: {len(body)}\r\nExpect: 100-continue\r\n\r\n".encode())
            self.assertIn(b" 100 ", connection.recv(100))
            self.gantry("gateway", "remove-user", "-f", "slow", "--directory", self.api.directory)
            connection.sendall(body)
            self.assertIn(b" 401 ", connection.recv(100))

    def test_a_waiting_job_fails_if_its_instance_changes_hands(self):
        self.add_user("local", "operate:group=default")
        self.api.create("handed", tags=["owner:ann"])
        uuid = self.api.call("POST /2/filters", {"priority": 0, "action": "PAUSE", "reason": [],
                                                 "predicates": [["opcode", ["=", "OP_ID", "OP_INSTANCE_SHUTDOWN"]]]}).json
        jobs = [self.api.call("POST /3/instances/handed/stop", user=user).json["job"] for user in ["tenant", "local"]]
        self.api.run_job("PATCH /3/instances/handed", {"remove_tags": ["owner:ann"]})
        self.gantry("group", "rename", "default", "renamed")
        self.addCleanup(self.gantry, "group", "rename", "renamed", "default")
        self.api.call(f"DELETE /2/filters/{uuid}")
        self.assertEqual([(self.api.wait_for_job(job)["ops"][0]["error"] or {}).get("code") for job in jobs], ["forbidden"] * 2)

    def test_a_user_with_a_wrong_line_keeps_its_rights_when_it_gets_a_password(self):
        with (self.api.directory / "users").open("a") as users:
            users.write("carl old write\ncarl {crypt}x operate\n")
        self.assertEqual(self.gantry("gateway", "list-users", "--directory", self.api.directory).count("ignored"), 2)
        output = self.gantry("gateway", "add-user", "carl", "--directory", self.api.directory, input=PASSWORD)
        self.assertIn("with the rights operate", output)

    def test_wrong_rights_are_refused_before_the_password_is_read(self):
        output = self.gantry("gateway", "add-user", "dora", "--rights", "raed", "--directory", self.api.directory, "--json",
                             input="", codes=range(1, 20))
        self.assertIn("is not a right", output)

    def test_guessing_is_slowed_down_without_locking_others_out(self):
        statuses = [self.api.call("GET /version", user="mallory", password=str(number)).status for number in range(15)]
        self.assertEqual((statuses[0], statuses[-1], self.api.get("/version")), (401, 429, 2))

    def test_only_a_trusted_proxy_separates_the_limits_of_its_clients(self):
        for proxies, status, logged in [("127.0.0.1", 200, "192.0.2.1"), ("192.0.2.0/24", 429, "127.0.0.1")]:
            gateway = Gateway(self.work, "--trusted-proxies", proxies)
            self.addCleanup(gateway.stop)
            log_in = lambda address, password: gateway.call("GET /version", password=password, headers={"X-Forwarded-For": address}).status
            wait_until("guessing is limited", lambda: log_in("192.0.2.1", "wrong") == 429)
            self.assertEqual(log_in("192.0.2.2", PASSWORD), status)
            self.assertEqual(json.loads((gateway.directory / "refused.log").read_text().splitlines()[-1])["address"], logged)

    def test_many_first_requests_at_once_are_one_guess(self):
        self.add_user("script", "read")
        with ThreadPoolExecutor(30) as pool:
            self.assertEqual(set(pool.map(lambda _: self.api.call("GET /version", user="script").status, range(30))), {200})

    def test_anonymous_users_get_only_ganetis_lists_and_only_if_allowed(self):
        gateway = Gateway(self.work, "--allow-anonymous")
        self.addCleanup(gateway.stop)
        for request, status in [("GET /2/instances?bulk=1", 200), ("GET /3/nodes", 401), ("GET /metrics", 401),
                                ("PUT /2/instances/own/shutdown", 401), ("GET /2/instances/own/console", 401)]:
            self.assertEqual(gateway.call(request, user=None).status, status, request)

    def test_the_audit_log_has_changes_without_their_secrets(self):
        job = self.api.call("PUT /2/instances/own/modify?reason=why", {"osparams_private": {"key": "s3cret"}}).json
        self.api.call("DELETE /3/instances/own", user="reader")
        entries = lambda name: [json.loads(line) for line in (self.api.directory / name).read_text().splitlines()]
        last = json.dumps(entries("audit.log")[-2:])
        self.assertTrue(all(text in last for text in ['"admin"', "OP_INSTANCE_SET_PARAMS", "127.0.0.1", f": {job}"]), last)
        self.assertNotIn("s3cret", last)
        wait_until("the refusal is recorded", lambda: entries("refused.log")[-1]["user"] == "reader")

    def test_nor_has_it_those_of_refused_requests(self):
        new = {"instance_name": "x", "mode": "create", "disk_template": "diskless", "disks": [], "nics": []}
        for op in [{"OP_ID": "OP_INSTANCE_MULTI_ALLOC", "instances": [{**new, "osparams_secret": {"key": "s3cret"}}]},
                   {"OP_ID": "OP_REPOSITORY_SET", "name": "far", "place": "s3:https://key:s3cret@127.0.0.1/b"}]:
            self.api.call("POST /3/jobs", {"ops": [op]})
            log = (self.api.directory / "audit.log").read_text()
            self.assertIn(op["OP_ID"], log)
            self.assertNotIn("s3cret", log)

    def test_no_job_shows_the_password_of_a_url(self):
        url = "http://user:s3cret@127.0.0.1/image"
        for request, body in [("PATCH /3/instances/own", {"os_parameters": {"os-image": url}}),
                              ("PATCH /3/instances/own", {"os_parameters": {"os-image": url.replace("s3", "3/")}}),
                              ("PATCH /3/instances/own", {"os_parameters": {"os-image": url.replace("//", "///")}}),
                              ("PUT /2/modify", {"osparams": {"noop": {"os-image": url}}}),
                              ("PUT /2/modify", {"install_image": url}), ("PUT /2/modify", {"zeroing_image": url})]:
            self.assertEqual(self.api.call(request, body).status, 400, body)

    def test_a_repeated_key_does_not_bring_an_old_list_back(self):
        systems = lambda: self.api.get("/2/os", user="lister", headers={"Idempotency-Key": "same"})
        self.assertEqual(systems(), ["noop"])
        self.gantry("os", "modify", "--hidden", "yes", "noop")
        self.addCleanup(self.gantry, "os", "modify", "--hidden", "no", "noop")
        wait_until("it is hidden", lambda: systems() == [])

    def test_a_large_body_is_refused(self):
        self.assertEqual(self.api.call("POST /3/session", {"user": "x" * 99_000}, user=None).status, 413)

    def test_plain_http_is_told_to_use_tls(self):
        with socket.create_connection(("127.0.0.1", self.api.port), 60) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
            self.assertRegex(connection.makefile().read(), "(?s)^HTTP/1.0 400 .*https://")

    def test_a_connection_that_says_nothing_is_closed(self):
        with ssl._create_unverified_context().wrap_socket(socket.create_connection(("127.0.0.1", self.api.port), 60)) as connection:
            self.assertIn(connection.recv(12), [b"", b"HTTP/1.1 408"])


class Console(ClusterTestCase):
    def test_it_carries_nothing_while_the_right_to_it_cannot_be_checked(self):
        self.boot_guest("guest", "--tags", "owner:ann")
        gateway = Gateway(self.work, "--no-tls", env={"GANTRY_STATE_DIR": str(self.nodes / "node2")})
        self.addCleanup(gateway.stop)
        login = base64.b64encode(f"tenant:{PASSWORD}".encode()).decode()
        connection = self.enterContext(socket.create_connection(("127.0.0.1", gateway.port), 60))
        connection.sendall(f"GET /3/instances/guest/serial HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                           f"Sec-WebSocket-Key: a\r\nSec-WebSocket-Version: 13\r\nAuthorization: Basic {login}\r\n\r\n".encode())
        wait_until("the guest talks", lambda: b"TICK" in connection.recv(9999))
        self.addCleanup(self.await_nodes)
        for pid in map(self.daemon, ["node1", "node3"]):
            os.kill(pid, signal.SIGSTOP)
            self.addCleanup(os.kill, pid, signal.SIGCONT)
        wait_until("it is silent", lambda: not select.select([connection], [], [], 3)[0] or not connection.recv(9999), 15)
