"""Metrics, the dashboard and traces, with a guest under QEMU."""

import http.server
import json
import re
import threading

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from prometheus_client.openmetrics.parser import text_string_to_metric_families
from rig import ROOT, Rig, until

received = []


class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


class Observing(Rig):
    @classmethod
    def setUpClass(cls):
        collector = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Collector)
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        cls.environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.server_port}"}
        super().setUpClass()
        cls.boot_guest("guest")

    def test_the_dashboard_uses_only_metrics_that_exist(self):
        def samples():
            families = text_string_to_metric_families(self.api.call("GET /metrics", user="reader").text)
            found = {it.name: it for family in families for it in family.samples}
            return "gantry_guest_cpu_seconds_total" in found and found

        found = until("the guest is measured", samples, 90)
        self.assertEqual(found["gantry_guest_memory_size_bytes"].value, 32 << 20)
        self.assertGreater(found["gantry_guest_cpu_seconds_total"].value, 0)
        used = set(re.findall(r"gantry_\w+", (ROOT / "packaging/grafana.json").read_text()))
        self.assertTrue(used and used <= found.keys(), used - found.keys())

    def test_a_trace_leads_from_the_request_to_qemu(self):
        answer = self.api.call("POST /3/instances/guest/migrate", {"target_node": "node3.demo"})
        self.assertEqual(self.api.ended(answer.json["job"])["ops"][0]["error"], None)

        def path():
            spans = [it for body in received for it in body["resourceSpans"][0]["scopeSpans"][0]["spans"]]
            spans = {it["spanId"]: it for it in spans if it["traceId"] == answer.headers["Gantry-Trace"]}
            names, span = [], next((it for it in spans.values() if it["name"] == "qmp migrate"), None)
            while span:
                names, span = [span["name"], *names], spans.get(span["parentSpanId"])
            return names and names[0].startswith("POST") and names

        names = until("all spans have arrived", path, 20)
        self.assertEqual([it.split()[0] for it in names[:2]], ["POST", "job"])
        for body in received:
            json_format.ParseDict(body, ExportTraceServiceRequest())
