"""Tests of what operators and scripts that come from Ganeti expect of commands and requests."""

import ssl

from fixture import ClusterTestCase, Gateway, run, wait_until


class HabitsTestCase(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        templates = "file,diskless,fake,fake-mirrored"
        cls.gantry("cluster", "modify", "--enabled-disk-templates", templates, "--ipolicy-disk-templates", templates)

    def add(self, name, options):
        self.gantry("instance", "add", "--ignore-ipolicy", "--no-install", "-B", "memory=32", *options.split(), name)
        self.addCleanup(self.gantry, "instance", "remove", "-f", name)

    def fields(self, name, fields, noun="instance"):
        return self.gantry(noun, "list", "--no-headers", "--units", "m", "-o", fields, name).split()


class Habits(HabitsTestCase):
    def test_a_running_delay_is_killed(self):
        for place in [[], ["--no-master", "-n", "node2"]]:
            job = self.gantry("debug", "delay", "--submit", "--print-jobid", *place, 600).split()[0]
            wait_until("it runs", lambda: self.api.get(f"/2/jobs/{job}")["status"] == "running")
            self.gantry("job", "cancel", "--kill", "--yes-do-it", job)
            self.assertIn(self.api.get(f"/2/jobs/{job}")["status"], ["error", "canceled"])

    def test_memory_that_a_node_keeps_is_not_given_to_a_guest(self):
        self.add("squeezed", "-t diskless -n node3")
        [total] = self.fields("node3", "mtotal", "node")
        self.gantry("node", "modify", "--hypervisor-state", f"fake:mem_node={total}", "node3")
        self.assert_command_fails("memory", "instance", "startup", "squeezed")
        wait_until("the list agrees", lambda: self.fields("node3", "mfree", "node") == ["0"])
        self.gantry("node", "modify", "--hypervisor-state", "fake:mem_node=0", "node3")
        self.gantry("instance", "startup", "squeezed")

    def test_an_allocator_chooses_the_secondary_node_of_a_conversion(self):
        self.add("converted", "-t fake -s 4M -n node1")
        self.gantry("instance", "modify", "--ignore-ipolicy", "-t", "fake-mirrored", "-I", "hail", "converted")
        self.assertIn(self.fields("converted", "snodes"), [["node2.demo"], ["node3.demo"]])

    def test_emptying_a_node_ends_with_ganetis_line(self):
        self.add("moved", "-t fake-mirrored -s 4M -n node1:node2")
        self.gantry("instance", "startup", "moved")
        for command, line in [
            ("migrate -f node1", "All instances migrated successfully."),
            ("failover -f node2", "All 1 instance(s) failed over successfully."),
            ("evacuate -f -s node2", "All instances evacuated successfully."),
        ]:
            self.assertNotIn(line, self.gantry("node", *command.split(), "--dry-run"))
            self.assertEqual(self.gantry("node", *command.split()).splitlines()[-1], line)

    def test_the_defaults_of_kvm_can_be_changed_and_set_back(self):
        self.gantry("cluster", "modify", "--enabled-hypervisors", "fake,kvm")
        defaults = lambda: self.api.get("/2/info")["hvparams"]["kvm"]
        before = defaults()
        self.gantry("cluster", "modify", "-H", "kvm:disk_cache=none,disk_discard=ignore,vnc_bind_address=127.0.0.1")
        self.gantry("cluster", "modify", "-H", "kvm:" + ",".join(f"{name}={value}" for name, value in before.items() if value is not None))
        self.assertEqual(defaults(), before)

    def test_a_creation_needs_no_disk_template_and_takes_units(self):
        body = {"__version__": 1, "mode": "create", "name": "terse", "disks": [{"size": "8M"}], "nics": [],
                "beparams": {"memory": "0.25G"}, "no_install": True, "ignore_ipolicy": True}
        self.assertEqual(self.api.wait_for_job(self.api.call("POST /2/instances", body).json)["status"], "success")
        self.addCleanup(self.gantry, "instance", "remove", "-f", "terse")
        self.assertEqual(self.fields("terse", "disk_template,disk.sizes,be/maxmem"), ["file", "8", "256"])

    def test_an_instance_below_the_policy_leaves_room_for_others(self):
        group = "00000000-0000-0000-0000-000000000001"
        nodes = "".join(f"n{number}|65536|0|65000|900000|900000|16|N|{group}|8\n" for number in [1, 2, 3])
        path = self.work / "small.data"
        path.write_text(f"g|{group}|preferred||\n\n{nodes}\ni1|64|64|1|running|Y|n1||file||1\n\n\n")
        self.assertRegex(self.gantry("placement", "hspace", "-t", path, "--disk-template", "file", "--machine-readable"), "HTS_ALLOC_INSTANCES=188")

    def test_a_certificate_of_version_1_is_served(self):
        work = self.work / "old"
        (work / "gateway").mkdir(parents=True)
        run("sh", "-ec", """openssl req -new -newkey rsa:2048 -nodes -subj /CN=c -keyout rapi.pem -out request
            openssl x509 -req -in request -key rapi.pem -out certificate; cat certificate >>rapi.pem
            openssl x509 -in certificate -noout -text | grep 'Version: 1'""", cwd=work / "gateway")
        gateway = Gateway(work)
        self.addCleanup(gateway.stop)
        self.assertEqual(ssl.get_server_certificate(("127.0.0.1", gateway.port)), (work / "gateway/certificate").read_text())


class Forthcoming(HabitsTestCase):
    def commit(self, name):
        self.gantry("instance", "add", "--commit", "--ignore-ipolicy", "--no-install", name)

    def test_a_commit_creates_the_disks_and_keeps_what_was_reserved(self):
        self.api.add_network("lan", "192.0.2.0/24")
        self.add("planned", "--forthcoming -t file -s 8M --net 0:network=lan,ip=pool --tags web")
        reserved = self.fields("planned", "uuid,pnode,nic.macs,nic.ips,disk.sizes,be/maxmem,tags")
        files = lambda: [path.stat().st_size for path in self.nodes.rglob("planned/*")]
        self.assertEqual((self.fields("planned", "forthcoming"), files()), (["Y"], []))
        self.commit("planned")
        self.assertEqual((self.fields("planned", "forthcoming"), files()), (["N"], [8 << 20]))
        self.assertEqual(self.fields("planned", "uuid,pnode,nic.macs,nic.ips,disk.sizes,be/maxmem,tags"), reserved)

    def test_a_second_commit_does_not_replace_the_instance(self):
        self.add("once", "--forthcoming -t file -s 4M")
        self.commit("once")
        self.assert_command_fails("is not forthcoming", "instance", "add", "--commit", "--no-install", "once")

    def test_a_failed_commit_leaves_the_reservation(self):
        self.add("unlucky", "--forthcoming -t file -s 4M -n node2")
        self.gantry("instance", "add", "--commit", "--ignore-ipolicy", "--image", "http://127.0.0.1:1/a.img", "unlucky", codes=[1])
        self.assertEqual(list(self.nodes.rglob("unlucky/*")), [])
        self.commit("unlucky")

    def test_it_has_no_guest_or_disks_to_work_on(self):
        self.add("idle", "--forthcoming -t file -s 4M")
        for command in ["instance startup", "instance reinstall -f", "instance modify --disk add:size=4M", "backup export -n node1"]:
            self.assertIn("is forthcoming", self.gantry("--json", *command.split(), "idle", codes=[1]), command)
        self.assertNotIn("ERROR: instance idle", self.gantry("cluster", "verify", "--live", codes=[0, 1]))

    def test_it_leaves_a_node_that_is_evacuated(self):
        self.add("nomad", "--forthcoming -t fake-mirrored -s 4M -n node2:node3")
        self.gantry("node", "evacuate", "-f", "node2")
        self.commit("nomad")
        self.gantry("instance", "startup", "nomad")
        self.assertEqual(sorted(self.fields("nomad", "pnode,snodes")), ["node1.demo", "node3.demo"])

    def test_it_moves_without_the_disks_that_it_lacks(self):
        self.add("local", "--forthcoming -t file -s 4M -n node2")
        self.gantry("instance", "move", "-f", "-n", "node3", "local")
        self.commit("local")
        self.assertEqual(self.fields("local", "pnode,disk_template,disk.sizes"), ["node3.demo", "file", "4"])

    def test_a_start_of_many_instances_skips_it(self):
        self.add("later", "--forthcoming -t diskless --tags batch")
        self.add("now", "-t diskless --tags batch")
        self.gantry("instance", "startup", "--force-multiple", "--tags", "batch")
        self.assertEqual(self.fields("now", "status") + self.fields("later", "status"), ["running", "ADMIN_down"])
