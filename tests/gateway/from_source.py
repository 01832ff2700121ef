"""Tests two unmodified clients that are only available on GitHub. CI cannot fetch them.

    EXPORTER=prometheus-ganeti-exporter LIBRARY=ganeti-rapi-client-python tests/gateway/run PROGRAM from_source

The variables are the absolute paths of two checkouts: ganeti/prometheus-ganeti-exporter, and the Ansible collection's
library, codefritzel/ganeti-rapi-client-python.
"""

import os
import subprocess
import sys
import urllib.request

from fixture import PASSWORD, Gateway, ClusterTestCase, free_port, wait_until
from test_clients import HTOOLS

sys.path.append(os.environ["LIBRARY"])
from client import GanetiRapiClient  # noqa: E402
from client.models.instance import BackendParams, NewInstance  # noqa: E402


class FromSource(ClusterTestCase):
    def test_the_library_of_the_ansible_collection(self):
        # These variables would make the library ignore ssl_verify.
        for name in ["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"]:
            os.environ.pop(name, None)
        client = GanetiRapiClient(f"127.0.0.1:{self.api.port}", "admin", PASSWORD, ssl_verify=False)
        instances = client.instance_service

        def check_job(job):
            self.assertEqual(client.job_service.wait_for_job(job, poll_interval=0.05).status, "success")

        check_job(instances.create_instance(NewInstance("db", "fake-mirrored", [{"size": 8}], [], "noop", pnode="node2.demo",
                                                        snode="node3.demo", beparams=BackendParams(1, 32))))
        check_job(instances.modify_instance("db", beparams={"vcpus": 2}))
        check_job(instances.grow_instance_disk("db", 0, 8))
        for verb in ["restart", "migrate", "failover", "stop", "start"]:
            check_job(getattr(instances, f"{verb}_instance")("db"))
        check_job(instances.get_instance_info("db"))
        self.assertEqual(instances.get_instance("db").disk_sizes, [16])
        self.assertIn("db", instances.get_instance_names())
        self.assertEqual(client.node_service.get_node(client.node_service.get_node_names()[1]).pinst_list, ["db"])
        check_job(instances.delete_instance("db"))
        self.assertTrue(client.job_service.get_jobs())

    def test_the_exporter_also_while_a_node_hangs(self):
        self.api.create("lost", "node3.demo")
        plain, port = Gateway(self.work, "--no-tls"), free_port()
        self.addCleanup(plain.stop)
        (self.work / "exporter.ini").write_text(
            f"[default]\nport={port}\nrefresh_interval=30\n"
            f"[ganeti]\napi=http://127.0.0.1:{plain.port}\nuser=reader\npassword={PASSWORD}\n"
            f"[htools]\nhbal_enabled=True\nhbal_path={HTOOLS}/hbal\nhbal_extra_parameters=--no-disk-moves\n"
            f"hspace_enabled=True\nhspace_path={HTOOLS}/hspace\nhspace_disk_template=plain\nhspace_alloc_data=500000,16000,1\n")
        exporter = subprocess.Popen([sys.executable, "-m", "prometheus_ganeti_exporter", "--config", self.work / "exporter.ini"],
                                    cwd=f"{os.environ['EXPORTER']}/src")
        self.addCleanup(exporter.terminate)

        def scrape():
            try:
                return urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode()
            except urllib.error.URLError:
                return None

        for has_hung in [False, True]:
            if has_hung:
                self.freeze("node3")
            page = wait_until("it answers", scrape)
            for name in ["node_mtotal", "instance_oper_ram", "cluster_jobs", "hbal_initial_score", "hspace_alloc"]:
                self.assertRegex(page, rf"\nganeti_{name}\w*{{")
