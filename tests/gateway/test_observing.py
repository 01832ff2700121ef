"""Tests of metrics, the dashboard and traces, with a guest under QEMU."""

import http.server
import re
import threading

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from prometheus_client.parser import text_string_to_metric_families
from fixture import ROOT, ClusterTestCase, Gateway, wait_until

received = []
was_busy = threading.Event()


def spans_of(answer):
    return [span for span in received if span.trace_id.hex() == answer.headers["Gantry-Trace"]]


class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
        is_busy = self.path == "/busy-once/v1/traces" and not was_busy.is_set()
        if is_busy:
            was_busy.set()
        else:
            received.extend(request.resource_spans[0].scope_spans[0].spans)
        self.send_response(503 if is_busy else 200)
        self.end_headers()

    def log_message(self, *_):
        pass


class Observing(ClusterTestCase):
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
            found = {sample.name: sample for family in families for sample in family.samples}
            return "gantry_guest_cpu_seconds_total" in found and found

        found = wait_until("the guest is measured", samples, 90)
        self.assertEqual(found["gantry_guest_memory_size_bytes"].value, 32 << 20)
        self.assertGreater(found["gantry_guest_cpu_seconds_total"].value, 0)
        used = set(re.findall(r"gantry_\w+", (ROOT / "packaging/grafana.json").read_text()))
        self.assertTrue(used and used <= found.keys(), used - found.keys())

    def test_a_trace_leads_from_the_request_to_qemu(self):
        answer = self.api.call("POST /3/instances/guest/migrate", {"node": "node3.demo"})
        self.assertEqual(self.api.wait_for_job(answer.json["job"])["ops"][0]["error"], None)

        def path():
            spans = {span.span_id: span for span in spans_of(answer)}
            names, span = [], next((span for span in spans.values() if span.name == "qmp migrate"), None)
            while span:
                names, span = [span.name, *names], spans.get(span.parent_span_id)
            return names and names[0].startswith("POST") and names

        names = wait_until("all spans have arrived", path, 20)
        self.assertEqual([name.split()[0] for name in names[:2]], ["POST", "job"])

    def trace_one_request(self, headers=None, **variables):
        """Returns the spans of a gateway that stops after one request, long before its batch is due."""
        gateway = Gateway(self.work, env={**self.environment, "OTEL_BSP_SCHEDULE_DELAY": "600000", **variables})
        answer = gateway.call("GET /3/nodes", headers=headers)
        gateway.stop()
        return spans_of(answer)

    def test_a_span_has_typed_attributes_and_a_link_to_the_caller(self):
        [span] = self.trace_one_request({"traceparent": f"00-{'ab' * 16}-{'cd' * 8}-01"})
        attributes = {pair.key: pair.value for pair in span.attributes}
        self.assertEqual((attributes["gantry.status"].int_value, span.links[0].trace_id.hex()), (200, "ab" * 16))

    def test_a_busy_collector_gets_the_spans_again(self):
        endpoint = self.environment["OTEL_EXPORTER_OTLP_ENDPOINT"] + "/busy-once"
        self.assertEqual((len(self.trace_one_request(OTEL_EXPORTER_OTLP_ENDPOINT=endpoint)), was_busy.is_set()), (1, True))

    def test_the_sampler_decides_what_is_sent(self):
        self.assertEqual(self.trace_one_request(OTEL_TRACES_SAMPLER="always_off"), [])
