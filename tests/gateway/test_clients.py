"""Tests with Ganeti's unmodified RAPI clients."""

import inspect
import sys

from fixture import CLIENTS, PASSWORD, SMALL, Gateway, ClusterTestCase, run

sys.path.append(str(CLIENTS / "debian/usr/lib/python3/dist-packages"))
from ganeti.rapi import client as rapi  # noqa: E402

HTOOLS = CLIENTS / "debian/usr/lib/ganeti/3.0/usr/bin"


class Library(ClusterTestCase):
    """Debian's python3-ganeti-rapi. The last test checks that the others have used all its methods."""

    used = set()

    def setUp(self):
        real, used = rapi.GanetiRapiClient("127.0.0.1", self.api.port, "admin", PASSWORD,
                                           curl_config_fn=rapi.GenericCurlConfig()), self.used

        class Counting:
            def __getattr__(self, name):
                used.add(name)
                return getattr(real, name)

        self.client = Counting()

    def finish_job(self, job, status="success"):
        self.client.WaitForJobCompletion(job, period=0.03)
        found = self.client.GetJobStatus(job)
        self.assertEqual(found["status"], status, found["opresult"])
        return found["opresult"][-1]

    def add(self, name, template="fake-mirrored", **extra):
        nodes = {"pnode": "node2.demo", **({"snode": "node3.demo"} if template == "fake-mirrored" else {})}
        self.finish_job(self.client.CreateInstance("create", name, template, [{"size": 8}], [], os="noop", beparams=SMALL,
                                                   name_check=False, ip_check=False, **nodes, **extra))
        self.addCleanup(lambda: self.finish_job(self.client.DeleteInstance(name)))

    def assert_api_error(self, code, call, *args, **extra):
        with self.assertRaises(rapi.GanetiApiError) as caught:
            call(*args, **extra)
        self.assertEqual(caught.exception.code, code, caught.exception)

    def test_cluster(self):
        c = self.client
        self.assertEqual((c.GetVersion(), c.GetOperatingSystems()), (2, ["noop"]))
        self.assertIn("instance-create-reqv1", c.GetFeatures())
        self.finish_job(c.RedistributeConfig())
        self.finish_job(c.ModifyCluster(beparams={"vcpus": 2}, reason="more"))
        self.assertEqual((c.GetInfo()["master"], c.GetInfo()["beparams"]["default"]["vcpus"]), ("node1.demo", 2))
        self.assert_api_error(403, c.ModifyCluster, compression_tools=["gzip"])
        self.assertEqual(c.Query("node", ["name"], ["=", "name", "node2.demo"])["data"], [[[0, "node2.demo"]]])
        self.assertEqual(c.QueryFields("node", ["mfree"])["fields"][0]["kind"], "unit")

    def test_tags(self):
        c = self.client
        self.add("tagged")
        self.finish_job(c.CreateNetwork("tagged", "192.0.2.0/28"))
        for kind, *name in [["Cluster"], ["Instance", "tagged"], ["Node", "node2.demo"], ["Group", "default"],
                            ["Network", "tagged"]]:
            self.finish_job(getattr(c, f"Add{kind}Tags")(*name, ["a", "b:c"]))
            self.finish_job(getattr(c, f"Delete{kind}Tags")(*name, ["a"]))
            self.finish_job(getattr(c, f"Add{kind}Tags")(*name, ["dry"], dry_run=True))
            self.assertEqual(getattr(c, f"Get{kind}Tags")(*name), ["b:c"], kind)
        self.finish_job(c.DeleteNetwork("tagged"))

    def test_life_of_an_instance(self):
        c, name = self.client, "web"
        self.add(name, "sharedfile")
        self.assertEqual(c.GetInstances(), [name])
        self.assertEqual(c.GetInstances(bulk=True), [c.GetInstance(name)])
        self.assertEqual(c.GetInstanceConsole(name)["instance"], name)
        self.assertEqual(self.finish_job(c.GetInstanceInfo(name))[name]["run_state"], "up")
        self.finish_job(c.RebootInstance(name, "hard"))
        self.finish_job(c.MigrateInstance(name, target_node="node3.demo"))
        self.assertEqual(c.GetInstance(name)["pnode"], "node3.demo")
        self.finish_job(c.FailoverInstance(name, target_node="node2.demo"))
        self.finish_job(c.ModifyInstance(name, beparams={"vcpus": 3}))
        self.finish_job(c.ReinstallInstance(name, "noop"))
        self.finish_job(c.ShutdownInstance(name))
        self.assert_api_error(503, c.GetInstanceConsole, name)
        self.finish_job(c.RenameInstance(name, "other", ip_check=False, name_check=False))
        self.assert_api_error(404, c.GetInstance, name)
        self.finish_job(c.RenameInstance("other", name, ip_check=False, name_check=False))
        self.finish_job(c.StartupInstance(name))
        found = c.GetInstance(name)
        self.assertEqual((found["status"], found["pnode"], found["beparams"]["vcpus"]), ("running", "node2.demo", 3))

    def test_disks(self):
        c, name = self.client, "db"
        self.add(name, start=False)
        self.finish_job(c.GrowInstanceDisk(name, 0, 8))
        self.assertEqual(len(self.finish_job(c.ActivateInstanceDisks(name))), 1)
        self.finish_job(c.ReplaceInstanceDisks(name, mode=rapi.REPLACE_DISK_CHG, remote_node="node1.demo"))
        self.finish_job(c.DeactivateInstanceDisks(name))
        self.assertEqual([c.GetInstance(name)[field] for field in ["disk.sizes", "snodes"]], [[16], ["node1.demo"]])

    def test_a_lost_disk(self):
        self.add("lost", "file", start=False)
        disk = next((self.nodes / "disks/lost").iterdir())
        disk.unlink()
        self.finish_job(self.client.RecreateInstanceDisks("lost"))
        self.assertTrue(disk.exists())

    def test_export(self):
        self.add("saved", "file", start=False)
        self.finish_job(self.client.PrepareExport("saved", "local"))
        self.finish_job(self.client.ExportInstance("saved", "local", "node1.demo"))
        self.assertIn([[0, "saved"]], self.client.Query("export", ["export"])["data"])

    def test_several_instances_at_once(self):
        c = self.client
        both = [c.InstanceAllocation("create", name, "diskless", [], [], os="noop", beparams=SMALL,
                                     name_check=False, ip_check=False) for name in ["m1", "m2"]]
        for _, job in self.finish_job(c.InstancesMultiAlloc(both, iallocator="hail"))["jobs"]:
            self.finish_job(job)
        for name in ["m1", "m2"]:
            self.finish_job(c.DeleteInstance(name))

    def test_nodes(self):
        c, node = self.client, "node2.demo"
        self.add("moved")
        self.assertEqual([c.GetNodes()[1], c.GetNodes(bulk=True)[1]["pinst_list"]], [node, ["moved"]])
        for _, job in self.finish_job(c.MigrateNode(node))["jobs"]:
            self.finish_job(job)
        for _, job in self.finish_job(c.EvacuateNode(node, iallocator="hail", mode=rapi.NODE_EVAC_SEC))["jobs"]:
            self.finish_job(job)
        self.assertEqual([c.GetNode(node)[field] for field in ["pinst_cnt", "sinst_cnt"]], [0, 0])
        self.finish_job(c.SetNodeRole(node, "drained", auto_promote=True))
        self.assertEqual(c.GetNodeRole(node), "drained")
        self.finish_job(c.ModifyNode(node, drained=False))
        self.assertTrue(self.finish_job(c.GetNodeStorageUnits(node, "file", "name,size")))

    def test_what_this_machine_cannot_do_reaches_the_cluster(self):
        """It has no LVM, and must not be reset. The labs run these opcodes."""
        c = self.client
        for call, op_id, args in [
            (c.ModifyNodeStorageUnits, "OP_NODE_MODIFY_STORAGE", ["node2.demo", "lvm-pv", "/dev/none", False]),
            (c.RepairNodeStorageUnits, "OP_REPAIR_NODE_STORAGE", ["node2.demo", "lvm-vg", "none"]),
            (c.PowercycleNode, "OP_NODE_POWERCYCLE", ["node1.demo"]),
        ]:
            job = call(*args)
            self.finish_job(job, "error")
            self.assertEqual(c.GetJobStatus(job)["ops"][0]["OP_ID"], op_id)

    def test_networks(self):
        c = self.client
        self.finish_job(c.CreateNetwork("lan", "198.51.100.0/24", gateway="198.51.100.1"))
        self.finish_job(c.ConnectNetwork("lan", "default", "routed", "100"))
        self.finish_job(c.ModifyNetwork("lan", gateway="198.51.100.2"))
        self.assertEqual((c.GetNetworks(), c.GetNetwork("lan")["gateway"]), (["lan"], "198.51.100.2"))
        self.finish_job(c.DisconnectNetwork("lan", "default"))
        self.finish_job(c.DeleteNetwork("lan"))

    def test_groups(self):
        c = self.client
        self.finish_job(c.CreateGroup("one"))
        self.finish_job(c.RenameGroup("one", "two"))
        self.finish_job(c.ModifyGroup("two", alloc_policy="last_resort"))
        self.finish_job(c.AssignGroupNodes("two", ["node3.demo"]))
        self.assertEqual((c.GetGroups(), c.GetGroup("two")["node_list"]), (["default", "two"], ["node3.demo"]))
        self.finish_job(c.AssignGroupNodes("default", ["node3.demo"]))
        self.finish_job(c.DeleteGroup("two"))

    def test_jobs_and_filters(self):
        c = self.client
        uuid = c.AddFilter(1, [["opcode", ["=", "OP_ID", "OP_GROUP_ADD"]]], "ACCEPT")
        c.ReplaceFilter(uuid, 1, [["opcode", ["=", "OP_ID", "OP_GROUP_ADD"]]], "PAUSE")
        self.assertEqual((c.GetFilters(), c.GetFilter(uuid)["action"]), ([uuid], "PAUSE"))
        job = c.CreateGroup("never")
        self.assertIn(job, c.GetJobs())
        self.assertEqual(c.WaitForJobChange(job, ["status"], None, None)["job_info"], ["queued"])
        self.assertTrue(c.CancelJob(job)[0])
        self.assertEqual(c.WaitForJobChange(job, ["status"], ["queued"], None)["job_info"], ["canceled"])
        c.DeleteFilter(uuid)
        self.assertEqual(c.GetFilters(), [])

    def test_zz_all_methods_were_used(self):
        methods = {name for name, _ in inspect.getmembers(rapi.GanetiRapiClient, callable) if name[0].isupper()}
        self.assertEqual(methods - self.used, set())


class Tools(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for number in range(4):
            cls.api.create(f"web{number}", disk_template="fake-mirrored", disks=[{"size_mib": 8}], secondary_node="node1.demo")
        cls.api.create("lost", "node3.demo")
        # htools reject an unknown certificate, so use plain HTTP.
        cls.plain = Gateway(cls.work, "--no-tls")
        cls.addClassCleanup(cls.plain.stop)
        cls.address = f"http://reader:{PASSWORD}@127.0.0.1:{cls.plain.port}"

    def check_tools(self):
        self.assertIn("Loaded 3 nodes, 5 instances", run(HTOOLS / "hbal", "-m", self.address))
        run(HTOOLS / "hscan", "-d", self.work, self.address)
        self.assertIn("\nweb3|32|", next(self.work.glob("*.data")).read_text())
        login = ["--rapi-host", "127.0.0.1", "--rapi-port", self.api.port, "--rapi-user", "reader"]
        output = run(CLIENTS / "python/bin/gnt-monitoring", *login, "--rapi-password", PASSWORD, "node-memory")
        self.assertIn("node3.demo", output)

    def test_they_read_the_cluster(self):
        self.check_tools()

    def test_a_node_that_hangs_breaks_none_of_them(self):
        self.freeze("node3")
        self.check_tools()
