"""Tests of the services for Ganeti's own programs: LUXI, confd, the monitoring agent and ssconf."""

import glob
import json
import os
import ssl
import subprocess
import sys
import urllib.error
import urllib.request

from fixture import CLIENTS, PASSWORD, PROGRAM, ClusterTestCase, run, wait_until

GANETI = CLIENTS / "debian/usr/share/ganeti/3.0"

ASK_CONFD = """
import json, sys
from ganeti.confd import client
key, port, questions = open(sys.argv[1]).read(), int(sys.argv[2]), json.loads(sys.argv[3])
answers = []
confd = client.ConfdClient(key, ["127.0.0.1"], lambda upcall: answers.append(upcall.server_reply), port=port)
for kind, query in questions:
    request = client.ConfdClientRequest(type=kind, query=query)
    confd.SendRequest(request, async_=False)
    confd.WaitForReply(request.rsalt, timeout=5)
print(json.dumps([[reply.status, reply.answer] for reply in answers if reply]))
"""


class Services(ClusterTestCase):
    @classmethod
    def options(cls):
        cls.root = cls.work / "node1.demo"
        (cls.root / "var/log/ganeti").mkdir(parents=True)
        (cls.work / "gateway/hmac.key").write_text(f"{os.urandom(20).hex()}\n")
        return ["--luxi", cls.root / "var/run/ganeti/socket/ganeti-query", "--ssconf", cls.root / "var/lib/ganeti",
                "--mond", "127.0.0.1:0", "--confd", "127.0.0.1:0"]

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.create("web", disk_template="fake-mirrored", disks=[{"size_mib": 8}], secondary_node="node3.demo")
        cls.gantry("instance", "modify", "--net", "add:mode=routed,link=100,ip=192.0.2.7", "web")

    def python(self, *args, **options):
        env = {**os.environ, "GANETI_ROOTDIR": str(self.root), "GANETI_HOSTNAME": "node1.demo", "PYTHONPATH": str(GANETI)}
        return run(sys.executable, *args, env=env, **options)

    def gnt(self, line, **options):
        noun, *args = line.split()
        return self.python(GANETI / f"gnt-{noun}", *args, **options)

    def test_ganetis_commands_read(self):
        for line, part in [
            ("instance list", "web"), ("instance info web", "node3.demo"), ("instance list-fields", "oper_ram"),
            ("instance list -F -o name,disk.sizes pnode=='node2.demo'", "web"), ("node list", "node3.demo"),
            ("node info node2.demo", "web"), ("node list-storage -t file", "node1.demo"), ("group list", "default"),
            ("group info", "default"), ("cluster info", "demo.cluster"), ("cluster getmaster", "node1.demo"),
            ("cluster version", "Software version"), ("cluster queue info", "unset"), ("job list", "INSTANCE_CREATE"),
            ("job info 1", "Status"), ("os list", "noop"), ("network list", "Network"), ("backup list", "Node"),
            ("cluster watcher info", "not paused"), ("filter list", "UUID"), ("debug locks", "Name"),
        ]:
            with self.subTest(line):
                self.assertIn(part, self.gnt(line))

    def test_ganetis_commands_change(self):
        for line in [
            "instance add -t file -s 8M -o noop -n node2.demo -B memory=32 --no-nics --no-name-check --no-ip-check db",
            "instance shutdown db", "instance modify -B vcpus=2 db", "instance startup db", "instance reboot db",
            "instance add-tags db blue", "instance migrate -f web", "instance failover -f web", "group add other",
            "group remove other", "node modify --drained=yes --auto-promote node3.demo", "node modify --drained=no node3.demo",
            "network add --network 198.51.100.0/24 lan", "cluster modify -B vcpus=2", "cluster queue drain",
            "cluster redist-conf --yes-do-it",
            "cluster queue undrain", "cluster watcher pause 1h", "cluster watcher continue", "cluster redist-conf",
            "cluster verify-disks", "debug delay 0.1", "job autoarchive 1w",
        ]:
            with self.subTest(line):
                self.gnt(line)
        self.assertEqual(self.gnt("cluster search-tags blue"), "/instances/db blue\n")
        self.gnt("instance remove -f db")
        self.gnt("instance startup db", codes=(1,))

    def test_confd_answers_ganetis_client(self):
        queries = [
            ([0, None], [0, 3010000]), ([1, "node1.demo"], [0, 0]), ([3, None], [0, "node1.demo"]),
            ([6, "100"], [0, ["192.0.2.7"]]), ([10, "/cluster/cluster_name"], [0, "demo.cluster"]),
        ]
        port, queries_json = self.api.port_of("confd"), json.dumps([query for query, _ in queries])
        answers = self.python("-c", ASK_CONFD, self.api.directory / "hmac.key", port, queries_json)
        self.assertEqual(json.loads(answers), [expected for _, expected in queries])

    def test_confd_ignores_another_key(self):
        (self.work / "wrong.key").write_text("wrong\n")
        self.assertEqual(self.python("-c", ASK_CONFD, self.work / "wrong.key", self.api.port_of("confd"), "[[0, null]]"), "[]\n")

    def confd(self, command, *args, **options):
        address = f"127.0.0.1:{self.api.port_of('confd')}"
        return self.gantry("gateway", command, "-a", address, "--directory", self.api.directory, *args, **options)

    def test_our_clients_of_confd(self):
        self.assertEqual(json.loads(self.confd("test-confd", "-r", 2, "--json"))["instances"], [])
        self.assertEqual(self.confd("query-config", "/cluster/cluster_name"), "/cluster/cluster_name\tdemo.cluster\n")
        self.confd("query-config", "/none", codes=(1,))

    def renew(self, *args, **options):
        return self.gantry("cluster", "renew-crypto", "-f", "--gateway-directory", self.api.directory, *args, **options)

    def test_a_new_key_of_confd_replaces_the_old_one_at_once(self):
        (self.work / "old.key").write_text((self.api.directory / "hmac.key").read_text())
        self.renew("--new-confd-hmac-key")
        self.assertEqual(self.python("-c", ASK_CONFD, self.work / "old.key", self.api.port_of("confd"), "[[0, null]]"), "[]\n")
        self.confd("test-confd", "-r", 0)

    def test_a_refused_job_leaves_the_keys_and_an_accepted_one_is_in_the_same_document(self):
        both = ["--new-confd-hmac-key", "--new-cluster-certificate", "--json"]
        key = (self.api.directory / "hmac.key").read_text()
        self.gantry("cluster", "queue", "drain")
        self.renew(*both, codes=(1,))
        self.gantry("cluster", "queue", "undrain")
        self.assertEqual((self.api.directory / "hmac.key").read_text(), key)
        self.assertLessEqual({"job", "gateways"}, json.loads(self.renew(*both)).keys())

    def test_a_renewal_follows_no_link_and_leaves_nothing(self):
        other = self.work / "other"
        other.write_text("kept")
        for name in ["hmac.key", "hmac.key.new"]:
            (self.api.directory / name).unlink(missing_ok=True)
            (self.api.directory / name).symlink_to(other)
        self.renew("--new-confd-hmac-key")
        self.assertEqual((other.read_text(), list(self.work.glob("gateway.*"))), ("kept", []))

    def certificate(self, name, time="+0"):
        file = self.work / name
        clock = {"LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketime.so.1")[0], "FAKETIME": time}
        file.write_text(run(*"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=own -days 1 -keyout -".split(),
                            env={**os.environ, **clock}))
        return file

    def test_a_placement_tool_verifies_the_certificate(self):
        hbal = ["placement", "hbal", "-m", f"https://reader:{PASSWORD}@127.0.0.1:{self.api.port}"]
        served = self.work / "served.pem"
        served.write_text(ssl.get_server_certificate(("127.0.0.1", self.api.port)))
        self.gantry(*hbal, codes=(1,))
        self.gantry(*hbal, "--cacert", self.certificate("other.pem"), codes=(1,))
        self.gantry(*hbal, "--cacert", served)
        self.gantry(*hbal, "--insecure")

    def test_the_certificate_is_replaced_at_once_but_only_by_a_usable_one(self):
        served = lambda: ssl.get_server_certificate(("127.0.0.1", self.api.port))
        own = self.certificate("own.pem")
        self.renew("--rapi-certificate", own)
        self.assertIn(served(), own.read_text())
        (self.work / "no-key.pem").write_text(served())
        for file in [self.work / "no-key.pem", self.certificate("old.pem", "-2d"), self.certificate("late.pem", "+2d")]:
            self.renew("--rapi-certificate", file, codes=(1,))
        self.assertIn(served(), own.read_text())
        self.renew("--new-rapi-certificate")
        self.assertIn("DNS:node3.demo", run("openssl", "x509", "-text", input=served()))

    def test_only_an_expired_certificate_gives_the_exit_code_0(self):
        for file, code in [(self.certificate("old.pem", "-2d"), 0), (self.certificate("new.pem"), 1), (self.work / "none", 1)]:
            self.gantry("local", "check-cert-expired", file, codes=(code,))

    def test_the_monitoring_agent_has_a_report_for_each_collector(self):
        get = lambda path: json.load(urllib.request.urlopen(f"http://127.0.0.1:{self.api.port_of('mond')}{path}"))
        self.assertEqual((get("/"), get("/1")), ([1], None))
        collectors = get("/1/list/collectors")
        self.assertEqual([entry["name"] for entry in get("/1/report/all")], [entry[0] for entry in collectors])
        for name, category, _ in collectors:
            report = get(f"/1/report/{category}/{name}?verbose=1")
            self.assertEqual(set(report), {"name", "version", "format_version", "timestamp", "category", "kind", "data"})
        self.assertRaisesRegex(urllib.error.HTTPError, "404", get, "/1/report/default/none")
        self.gantry("cluster", "modify", "--enabled-data-collectors", "diskstats=false")
        wait_until("it is left out", lambda: "diskstats" not in [report["name"] for report in get("/1/report/all")])

    def test_a_collector_runs_at_the_command_line(self):
        self.assertEqual(json.loads(self.gantry("gateway", "collect", "cpu-avg-load"))["data"]["cpu_number"], os.cpu_count())

    def test_the_ssconf_file_of_an_unset_value_is_empty(self):
        self.assertEqual((self.root / "var/lib/ganeti/ssconf_master_netdev").read_text(), "")

    def test_ssconf_follows_the_cluster(self):
        self.gantry("cluster", "add-tags", "new")
        wait_until("the tag is there", lambda: (self.root / "var/lib/ganeti/ssconf_cluster_tags").read_text() == "new\n")
        read = "from ganeti import ssconf; store = ssconf.SimpleStore(); print(store.GetNodeList(), store.GetMasterNode())"
        self.assertEqual(self.python("-c", read), "['node1.demo', 'node2.demo', 'node3.demo'] node1.demo\n")


class Demotion(ClusterTestCase):
    def test_a_node_that_is_no_longer_a_candidate_gets_the_keys_only_if_it_is_named(self):
        renew = ["cluster", "renew-crypto", "--new-confd-hmac-key", "--json", "--gateway-directory", self.api.directory]
        keyboard, terminal = os.openpty()
        renewal = subprocess.Popen([PROGRAM, *renew], stdin=terminal, stderr=terminal, stdout=subprocess.PIPE)
        self.addCleanup(renewal.kill)
        wait_until("it asks", lambda: b"Continue?" in os.read(keyboard, 999))
        self.gantry("cluster", "modify", "--candidate-pool-size", 2)
        self.gantry("node", "modify", "--master-candidate", "no", "node3.demo")
        os.write(keyboard, b"y\n")
        for output in [renewal.communicate(timeout=60)[0], self.gantry(*renew, "-f")]:
            self.assertEqual(json.loads(output)["gateways"]["left_out"], ["node3.demo"])
        # The node's daemon reconnects for its new role, so retry.
        named = lambda: json.loads(self.gantry(*renew, "-f", "--gateway-node", "node3.demo", codes=(0, 1)))
        wait_until("it gets them", lambda: "node3.demo" in named().get("gateways", {}).get("replaced", []))
