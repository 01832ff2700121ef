"""Tests of nodes, workflows, remedies and notifications. A rolling reboot is left out: it would reboot this machine."""

import http.server
import os
import queue
import signal
import threading

from fixture import ClusterTestCase, wait_until


class Maintenance(ClusterTestCase):
    def create(self, name, node="node3.demo", **extra):
        self.api.create_with_disk(name, node, **extra)
        self.addCleanup(self.api.run_job, f"DELETE /3/instances/{name}?purge=true")

    def test_a_forecast_names_what_would_stop_or_lose_a_replica(self):
        self.create("local", "node1.demo", disk_template="fake")
        self.create("mirrored", disk_template="fake-mirrored", secondary_node="node1.demo")
        forecast = self.api.get("/3/nodes/node1.demo/forecast")
        self.assert_fields(forecast, failing_nodes=["node1.demo"], unprotected=["mirrored"])
        self.assert_fields(*forecast["stopped"], name="local", new_node=None)
        self.assertIn(forecast["master"], ["node2.demo", "node3.demo"])

    def test_an_evacuation_drains_and_empties_a_node(self):
        self.create("web")
        self.addCleanup(self.api.run_job, "PATCH /3/nodes/node3.demo", {"drained": False})
        [move] = self.api.run_job("POST /3/nodes/node3.demo/evacuate")["follow_ups"]
        self.assert_fields(self.api.wait_for_job(move), status="success")
        self.assert_fields(self.api.get("/3/nodes/node3.demo"), role="drained", primary_instances=0)

    def test_a_maintenance_moves_local_disks_away_and_back(self):
        self.create("local", disk_template="fake")
        [planned] = self.api.get("/3/nodes/node3.demo/maintenance")["items"]
        self.assert_fields(planned, instance="local", action="moves_live", copies_disks=True, is_obstacle=False)
        # The workflow plans again, and the free memory of the two other nodes changes all the time.
        others = ["node1.demo", "node2.demo"]
        self.assertIn(planned["node"], others)
        for route, nodes, displaced in [("maintenance", others, ["local"]), ("end-maintenance", ["node3.demo"], [])]:
            workflow = self.api.change(f"POST /3/nodes/node3.demo/{route}", {})
            self.await_status(f"/3/workflows/{workflow['id']}", "succeeded")
            instance = self.api.get("/3/instances/local")
            self.assertIn(instance["node"], nodes)
            self.assert_fields(instance, status="running")
            self.assert_fields(self.api.get("/3/nodes/node3.demo"), displaced_instances=displaced)

    def test_a_node_that_answers_is_not_recovered(self):
        self.assert_refused("POST /3/nodes/node3.demo/recover", {"is_powered_off": True}, 409)

    def test_a_node_moves_to_a_new_group(self):
        self.api.run_job("POST /3/groups", {"name": "rack"})
        self.addCleanup(self.api.run_job, "DELETE /3/groups/rack")
        self.addCleanup(self.api.run_job, "PATCH /3/groups/default", {"add_nodes": ["node3.demo"]})
        self.api.run_job("PATCH /3/groups/rack", {"add_nodes": ["node3.demo"], "allocation": "last_resort"})
        self.assert_fields(self.api.get("/3/groups/rack"), nodes=["node3.demo"], allocation="last_resort")

    def test_a_remedy_resolves_its_finding(self):
        self.gantry("cluster", "watcher", "pause", "1h")
        self.addCleanup(self.gantry, "cluster", "watcher", "continue")
        for name, mistake, remedy in [("down", "stop", "start"), ("up", "start", "stop")]:
            remedies = lambda: [finding["remedy"] for finding in self.api.get("/3/health")["findings"] if finding["object"] == name]
            self.create(name, start=mistake == "stop")
            self.gantry("instance", mistake, "--no-remember", name)
            self.assertIn(f"{remedy}_instance", wait_until("it is reported", remedies))
            self.api.run_job(f"POST /3/instances/{name}/{remedy}")
            wait_until("it is resolved", lambda: not remedies())

    def propose_moves(self):
        for number in range(3):
            self.create(f"web{number}")
        moves = self.api.get("/3/groups/default/balance")["moves"]
        self.assertGreater(len(moves), 1)
        return moves

    def await_status(self, path, status):
        wait_until(f"the workflow is {status}", lambda: self.api.get(path)["status"] == status)

    def start_paused(self, moves):
        with self.api.paused_jobs():
            path = f"/3/workflows/{self.api.change('POST /3/workflows/balance', {'moves': moves})['id']}"
            self.await_status(path, "running")
            self.api.change(f"POST {path}/pause")
        self.await_status(path, "paused")
        return path

    def test_a_resumed_workflow_makes_all_proposed_moves(self):
        moves = self.propose_moves()
        path = self.start_paused(moves)
        self.api.change(f"POST {path}/resume")
        self.await_status(path, "succeeded")
        for move in moves:
            self.assert_fields(self.api.get(f"/3/instances/{move['instance']}"), node=move["to"][0])

    def test_an_aborted_workflow_makes_no_further_move(self):
        moves = self.propose_moves()
        path = self.start_paused(moves)
        self.api.change(f"POST {path}/abort")
        self.await_status(path, "aborted")
        self.assert_fields(self.api.get(f"/3/instances/{moves[-1]['instance']}"), node="node3.demo")

    def add_webhook(self, refusal=b""):
        """Returns a queue of the paths of the requests that it receives."""
        paths = queue.Queue()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                paths.put(self.path)
                self.send_response_only(400 if refusal else 204)
                self.end_headers()
                self.wfile.write(refusal)

        server = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        settings = {"url": f"http://127.0.0.1:{server.server_port}/s3cret", "signing_key": "s3cret" * 6}
        self.api.run_job("POST /3/notifications/receivers", {"name": "chat", "kind": "webhook", "settings": settings})
        self.addCleanup(self.api.run_job, "DELETE /3/notifications/receivers/chat")
        return paths

    def test_a_changed_receiver_still_gets_a_test_message(self):
        paths = self.add_webhook()
        self.api.run_job("PATCH /3/notifications/receivers/chat", {"severity": "error", "tags": ["vip"]})
        self.assert_fields(*self.api.get("/3/notifications")["receivers"], kind="webhook", severity="error", tags=["vip"])
        self.api.change("POST /3/notifications/receivers/chat/test")
        self.assertEqual(paths.get(timeout=60), "/s3cret")

    def test_a_failed_test_message_shows_the_receivers_explanation(self):
        self.add_webhook(b"content is missing in /s3cret")
        answer = self.api.call("POST /3/notifications/receivers/chat/test")
        self.assertIn("400 Bad Request: content is missing in /***", answer.text)

    def test_nothing_shows_the_secrets_of_a_receiver(self):
        self.add_webhook()
        for path in ["/3/notifications", "/3/cluster", "/3/history", "/2/jobs?bulk=1"]:
            self.assertNotIn("s3cret", str(self.api.get(path)), path)
        self.assertNotIn("s3cret", (self.api.directory / "audit.log").read_text())

    def test_a_silence_is_listed_until_it_is_ended(self):
        for duration, nodes in [(3600, ["node3.demo"]), (0, [])]:
            self.api.run_job("POST /3/notifications/silences", {"duration_s": duration, "node": "node3.demo"})
            self.assertEqual([silence["node"] for silence in self.api.get("/3/notifications")["silences"]], nodes)


class DeadNode(ClusterTestCase):
    def test_the_remedy_restarts_its_instances_elsewhere(self):
        self.api.create("web", "node3.demo")
        self.api.create_with_disk("local", "node3.demo", disk_template="fake")
        os.kill(self.daemon("node3"), signal.SIGKILL)
        remedies = lambda: [(finding["object"], finding["remedy"]) for finding in self.api.get("/3/health")["findings"]]
        wait_until("the remedy is offered", lambda: ("node3.demo", "recover_node") in remedies())
        [move] = self.api.run_job("POST /3/nodes/node3.demo/recover", {"is_powered_off": True})["follow_ups"]
        self.assert_fields(self.api.wait_for_job(move), status="success")
        self.assert_fields(self.api.get("/3/nodes/node3.demo"), role="offline", primary_instances=1)
        self.assert_fields(self.api.get("/3/instances/web"), status="running")
