"""Tests of the gateways' certificate from ACME. The CA is Pebble, and all names resolve to loopback."""

import base64
import contextlib
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import time
import urllib.request
from datetime import datetime

from fixture import PROGRAM, ClusterTestCase, Gateway, free_port, run, wait_until

NAME = "gantry.example.org"
DAY = 24 * 3600


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


class Pebble:
    """A CA with its own name server. Each start makes a new root, and forgets all accounts."""

    def __init__(self, test, lifetime, port=None):
        self.port, self.management, dns, self.dns_management = port or free_port(), free_port(), free_port(), free_port()
        self.url, self.log = f"https://localhost:{self.port}/dir", test.work / f"pebble-{time.monotonic_ns()}.log"
        config = {"listenAddress": f"127.0.0.1:{self.port}", "managementListenAddress": f"127.0.0.1:{self.management}",
                  "certificate": str(test.ca_file), "privateKey": str(test.work / "pebble.key"),
                  "httpPort": test.challenge_port, "certificateValidityPeriod": lifetime}
        (test.work / "pebble.json").write_text(json.dumps({"pebble": config}))
        # By default it sleeps, refuses some nonces and skips some challenges, all at random.
        env = {**os.environ, "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
        commands = [["pebble", "-config", test.work / "pebble.json", "-dnsserver", f"127.0.0.1:{dns}"],
                    ["pebble-challtestsrv", "-dns01", f"127.0.0.1:{dns}", "-management", f"127.0.0.1:{self.dns_management}",
                     "-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", ""]]
        with self.log.open("w") as log:
            self.processes = [subprocess.Popen(command, stdout=log, stderr=log, env=env) for command in commands]
        test.addCleanup(self.stop)
        wait_until("Pebble listens", lambda: all(map(is_listening, [self.port, self.management, self.dns_management])))
        trust = ssl.create_default_context(cafile=test.ca_file)
        with urllib.request.urlopen(f"https://localhost:{self.management}/roots/0", context=trust) as root:
            self.trust = ssl.create_default_context(cadata=root.read().decode())

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def resolve_to(self, address):
        urllib.request.urlopen(f"http://127.0.0.1:{self.dns_management}/set-default-ipv4", json.dumps({"ip": address}).encode()).close()

    def count(self, text):
        return self.log.read_text().count(text)

    def served_by(self, gateway, name=NAME):
        """The gateway's certificate, if a client that trusts only this CA accepts it now."""
        with socket.create_connection(("127.0.0.1", gateway.port)) as plain, contextlib.suppress(ssl.SSLCertVerificationError):
            with self.trust.wrap_socket(plain, server_hostname=name) as connection:
                return connection.getpeercert()


class Acme(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.ca_file = cls.work / "pebble.pem"
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=localhost",
            "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=critical,CA:FALSE",
            "-keyout", cls.work / "pebble.key", "-out", cls.ca_file)
        # The challenges are answered on a node that is never the master.
        (cls.work / "other/gateway").mkdir(parents=True)
        cls.other = Gateway(cls.work / "other", "--acme-listen", "127.0.0.1:0", env={"GANTRY_STATE_DIR": str(cls.nodes / "node2")})
        cls.addClassCleanup(cls.other.stop)
        cls.challenge_port = cls.other.port_of("ACME challenges")

    def setUp(self):
        self.addCleanup(self.gantry, "gateway", "disable-acme", "-f")

    def enable(self, ca, *extra, code=0):
        return self.new_gantry("gateway", "enable-acme", "--agree-to-terms", "--url", ca.url, "--ca-file", self.ca_file, NAME, *extra, code=code)

    def status(self):
        return json.loads(self.gantry("gateway", "show-acme", "--json"))

    def findings(self):
        return [finding for finding in self.api.get("/3/health")["findings"] if finding["code"] == "ECLUSTERACME"]

    def await_certificate(self, ca, other_than=None, name=NAME):
        """Waits until both gateways serve the same valid certificate."""
        def find():
            first, second = (ca.served_by(gateway, name) for gateway in [self.api, self.other])
            return first == second != other_than and first

        return wait_until("both gateways have a new certificate", find)

    def change_master(self):
        node = "node3" if self.gantry("cluster", "getmaster").strip() == "node1.demo" else "node1"
        self.gantry("cluster", "master-failover", "--state-dir", self.nodes / node)
        wait_until("the master has changed", lambda: self.gantry("cluster", "getmaster").strip() == f"{node}.demo")

    def test_all_gateways_serve_the_certificate_for_each_name(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca, "api.example.org", "--email", "ops@example.org")
        self.assertEqual(self.await_certificate(ca), self.await_certificate(ca, name="api.example.org"))
        self.assertEqual(self.findings(), [])

    def test_other_names_keep_the_certificate_that_clients_have_pinned(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca)
        self.await_certificate(ca)
        pinned = self.work / "pinned.pem"
        run("openssl", "x509", "-in", self.api.directory / "rapi.pem", "-out", pinned)
        for host in ["localhost", "127.0.0.1"]:
            run("curl", "--fail", "--silent", "--cacert", pinned, f"https://{host}:{self.api.port}/3/session")

    def test_the_time_of_renewal_follows_from_the_certificate(self):
        for lifetime_days, days_left in [(90, 30), (6, 3)]:
            ca = Pebble(self, lifetime_days * DAY)
            self.enable(ca)
            expires = ssl.cert_time_to_seconds(self.await_certificate(ca)["notAfter"])
            self.assertAlmostEqual(seconds(self.status()["next_order"]), expires - days_left * DAY, delta=60)

    def test_a_new_master_renews_in_time_with_the_same_account(self):
        ca = Pebble(self, 40)
        self.enable(ca)
        first = self.await_certificate(ca)
        self.change_master()
        self.assertEqual(ca.count("Issued certificate"), 1)
        self.await_certificate(ca, other_than=first)
        self.assertLess(time.time(), ssl.cert_time_to_seconds(first["notAfter"]))
        self.assertEqual([ca.count("Issued certificate"), ca.count("accounts in memory")], [2, 1])

    def test_a_new_gateway_gets_the_same_certificate_from_a_new_master_with_a_new_cluster_key(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca)
        first = self.await_certificate(ca)
        self.gantry("cluster", "renew-crypto", "--new-cluster-certificate", "-f")
        self.change_master()
        (self.work / "new/gateway").mkdir(parents=True)
        new = Gateway(self.work / "new")
        self.addCleanup(new.stop)
        self.assertEqual(wait_until("it has a certificate", lambda: ca.served_by(new)), first)

    def test_a_gateway_starts_with_the_certificate_while_there_is_no_master(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca)
        first = self.await_certificate(ca)
        self.addCleanup(self.await_nodes)
        for node in ["node2", "node3"]:
            self.addCleanup(os.kill, self.daemon(node), signal.SIGCONT)
            os.kill(self.daemon(node), signal.SIGSTOP)
        wait_until("there is no master", lambda: self.api.call("GET /3/nodes").status == 503)
        restarted = Gateway(self.work)
        self.addCleanup(restarted.stop)
        self.assertEqual(ca.served_by(restarted), first)

    def test_a_failing_renewal_is_a_warning_then_an_error_and_is_retried(self):
        old_ca = Pebble(self, 40)
        self.enable(old_ca)
        first = self.await_certificate(old_ca)
        # Even with PEBBLE_AUTHZREUSE=0, one order in a hundred skips the challenge of a name that Pebble has validated.
        old_ca.stop()
        ca = Pebble(self, 40, port=old_ca.port)
        ca.resolve_to("127.0.0.2")
        [finding] = wait_until("verify reports it", self.findings)
        self.assertEqual((finding["severity"], old_ca.served_by(self.api)), ("warning", first))
        self.assertIn(f"could not validate {NAME}", finding["text"])
        wait_until("it is an error", lambda: self.findings()[0]["severity"] == "error")
        ca.resolve_to("127.0.0.1")
        self.await_certificate(ca, other_than=first)
        self.assertEqual(self.findings(), [])

    def test_a_failed_first_order_is_explained_and_a_new_master_keeps_its_delay(self):
        ca = Pebble(self, 90 * DAY)
        ca.resolve_to("127.0.0.2")
        self.assertIn("connection refused", self.enable(ca, code=1))
        failed = self.status()
        self.assertAlmostEqual(seconds(failed["next_order"]), time.time() + 120, delta=20)
        self.change_master()
        self.assertEqual((self.status(), self.findings()[0]["severity"]), (failed, "error"))
        ca.resolve_to("127.0.0.1")
        self.new_gantry("gateway", "renew-acme")
        self.await_certificate(ca)

    def test_a_ca_that_has_lost_the_account_gets_a_new_one(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca)
        ca.stop()
        ca = Pebble(self, 90 * DAY, port=ca.port)
        self.new_gantry("gateway", "renew-acme")
        self.await_certificate(ca)

    def test_only_other_names_order_another_certificate(self):
        ca = Pebble(self, 90 * DAY)
        n_issued = []
        for extra in [[], [], ["api.example.org"]]:
            self.enable(ca, *extra)
            n_issued.append(ca.count("Issued certificate"))
        self.assertEqual(n_issued, [1, 1, 2])

    def test_without_acme_the_gateways_drop_the_certificate(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca)
        self.await_certificate(ca)
        self.gantry("gateway", "disable-acme", "-f")
        wait_until("it is gone", lambda: not any(map(ca.served_by, [self.api, self.other])))
        self.assertFalse((self.api.directory / "acme.pem").exists())

    def test_bad_input_stores_nothing_and_creates_no_account(self):
        ca = Pebble(self, 90 * DAY)
        (self.work / "junk.pem").write_text("junk")
        good = {"--url": ca.url, "--ca-file": self.ca_file}
        for names, options, reason in [
            (["*.example.org"], good, "wildcard"),
            (["192.0.2.1"], good, "host name"),
            (["gantry"], good, "host name"),
            ([f"n{number}.example.org" for number in range(26)], good, "1 to 25 names"),
            ([NAME], good | {"--email": "ops"}, "mail address"),
            ([NAME], good | {"--url": ca.url.replace("https", "http")}, "https URL"),
            ([NAME], good | {"--url": "https://[/dir"}, "not a valid"),
            ([NAME], good | {"--url": ca.url + "x"}, "404"),
            ([NAME], good | {"--url": f"https://localhost:{ca.management}/roots/0"}, "not an ACME directory"),
            ([NAME], good | {"--url": f"https://localhost:{free_port()}/dir"}, "refused"),
            ([NAME], good | {"--ca-file": self.work / "junk.pem"}, "not valid PEM"),
            ([NAME], {"--url": ca.url}, "certificate"),
        ]:
            with self.subTest(reason):
                words = [word for pair in options.items() for word in map(str, pair)]
                process = subprocess.run([PROGRAM, "gateway", "enable-acme", "--agree-to-terms", *words, *names], capture_output=True, text=True, check=False)
                self.assertIn(reason, process.stderr)
                self.assert_command_fails("not enabled", "gateway", "show-acme")
        self.assertEqual(ca.count("accounts in memory"), 0)

    def test_the_port_for_challenges_serves_nothing_else(self):
        for path in ["/.well-known/acme-challenge/unknown", "/3/session", "/ui/"]:
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.challenge_port)) as connection:
                connection.request("GET", path)
                self.assertEqual(connection.getresponse().status, 404)

    def test_only_the_gateways_have_the_key_in_plain_text(self):
        ca = Pebble(self, 90 * DAY)
        self.enable(ca)
        self.await_certificate(ca)
        self.gantry("state", "export", self.work / "export")
        copy = self.api.directory / "acme.pem"
        self.assertEqual(copy.stat().st_mode & 0o777, 0o600)
        line = copy.read_bytes().splitlines()[2]
        files = {path for path in self.work.rglob("*") if path.is_file()}
        holders = {path.name for path in files if line in (content := path.read_bytes()) or base64.b64decode(line) in content}
        self.assertEqual(holders, {"acme.pem"})
