"""Ganeti's clients of the remote API, unchanged."""

import inspect
import sys

from rig import CLIENTS, PASSWORD, SMALL, Gateway, Rig, run

sys.path.append(str(CLIENTS / "debian/usr/lib/python3/dist-packages"))
from ganeti.rapi import client as rapi  # noqa: E402

HTOOLS = CLIENTS / "debian/usr/lib/ganeti/3.0/usr/bin"


class Library(Rig):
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

    def done(self, job, status="success"):
        self.client.WaitForJobCompletion(job, period=0.03)
        found = self.client.GetJobStatus(job)
        self.assertEqual(found["status"], status, found["opresult"])
        return found["opresult"][-1]

    def add(self, name, template="fake-mirrored", **more):
        nodes = {"pnode": "node2.demo", **({"snode": "node3.demo"} if template == "fake-mirrored" else {})}
        self.done(self.client.CreateInstance("create", name, template, [{"size": 8}], [], os="noop", beparams=SMALL,
                                             name_check=False, ip_check=False, **nodes, **more))
        self.addCleanup(lambda: self.done(self.client.DeleteInstance(name)))

    def refused(self, code, call, *args, **more):
        with self.assertRaises(rapi.GanetiApiError) as caught:
            call(*args, **more)
        self.assertEqual(caught.exception.code, code, caught.exception)

    def test_cluster(self):
        c = self.client
        self.assertEqual((c.GetVersion(), c.GetOperatingSystems()), (2, ["noop"]))
        self.assertIn("instance-create-reqv1", c.GetFeatures())
        self.done(c.RedistributeConfig())
        self.done(c.ModifyCluster(beparams={"vcpus": 2}, reason="more"))
        self.assertEqual((c.GetInfo()["master"], c.GetInfo()["beparams"]["default"]["vcpus"]), ("node1.demo", 2))
        self.refused(403, c.ModifyCluster, compression_tools=["gzip"])
        self.assertEqual(c.Query("node", ["name"], ["=", "name", "node2.demo"])["data"], [[[0, "node2.demo"]]])
        self.assertEqual(c.QueryFields("node", ["mfree"])["fields"][0]["kind"], "unit")

    def test_tags(self):
        c = self.client
        self.add("tagged")
        self.done(c.CreateNetwork("tagged", "192.0.2.0/28"))
        for kind, *name in [["Cluster"], ["Instance", "tagged"], ["Node", "node2.demo"], ["Group", "default"],
                            ["Network", "tagged"]]:
            self.done(getattr(c, f"Add{kind}Tags")(*name, ["a", "b:c"]))
            self.done(getattr(c, f"Delete{kind}Tags")(*name, ["a"]))
            self.done(getattr(c, f"Add{kind}Tags")(*name, ["dry"], dry_run=True))
            self.assertEqual(getattr(c, f"Get{kind}Tags")(*name), ["b:c"], kind)
        self.done(c.DeleteNetwork("tagged"))

    def test_life_of_an_instance(self):
        c, name = self.client, "web"
        self.add(name, "sharedfile")
        self.assertEqual(c.GetInstances(), [name])
        self.assertEqual(c.GetInstances(bulk=True), [c.GetInstance(name)])
        self.assertEqual(c.GetInstanceConsole(name)["instance"], name)
        self.assertEqual(self.done(c.GetInstanceInfo(name))[name]["run_state"], "up")
        self.done(c.RebootInstance(name, "hard"))
        self.done(c.MigrateInstance(name, target_node="node3.demo"))
        self.assertEqual(c.GetInstance(name)["pnode"], "node3.demo")
        self.done(c.FailoverInstance(name, target_node="node2.demo"))
        self.done(c.ModifyInstance(name, beparams={"vcpus": 3}))
        self.done(c.ReinstallInstance(name, "noop"))
        self.done(c.ShutdownInstance(name))
        self.refused(503, c.GetInstanceConsole, name)
        self.done(c.RenameInstance(name, "other", ip_check=False, name_check=False))
        self.refused(404, c.GetInstance, name)
        self.done(c.RenameInstance("other", name, ip_check=False, name_check=False))
        self.done(c.StartupInstance(name))
        found = c.GetInstance(name)
        self.assertEqual((found["status"], found["pnode"], found["beparams"]["vcpus"]), ("running", "node2.demo", 3))

    def test_disks(self):
        c, name = self.client, "db"
        self.add(name, start=False)
        self.done(c.GrowInstanceDisk(name, 0, 8))
        self.assertEqual(len(self.done(c.ActivateInstanceDisks(name))), 1)
        self.done(c.ReplaceInstanceDisks(name, mode=rapi.REPLACE_DISK_CHG, remote_node="node1.demo"))
        self.done(c.DeactivateInstanceDisks(name))
        self.assertEqual([c.GetInstance(name)[it] for it in ["disk.sizes", "snodes"]], [[16], ["node1.demo"]])

    def test_a_lost_disk(self):
        self.add("lost", "file", start=False)
        disk = next((self.nodes / "disks/lost").iterdir())
        disk.unlink()
        self.done(self.client.RecreateInstanceDisks("lost"))
        self.assertTrue(disk.exists())

    def test_export(self):
        self.add("saved", "file", start=False)
        self.done(self.client.PrepareExport("saved", "local"))
        self.done(self.client.ExportInstance("saved", "local", "node1.demo"))
        self.assertIn([[0, "saved"]], self.client.Query("export", ["export"])["data"])

    def test_several_instances_at_once(self):
        c = self.client
        both = [c.InstanceAllocation("create", name, "diskless", [], [], os="noop", beparams=SMALL,
                                     name_check=False, ip_check=False) for name in ["m1", "m2"]]
        for _, job in self.done(c.InstancesMultiAlloc(both, iallocator="hail"))["jobs"]:
            self.done(job)
        for name in ["m1", "m2"]:
            self.done(c.DeleteInstance(name))

    def test_nodes(self):
        c, node = self.client, "node2.demo"
        self.add("moved")
        self.assertEqual([c.GetNodes()[1], c.GetNodes(bulk=True)[1]["pinst_list"]], [node, ["moved"]])
        for _, job in self.done(c.MigrateNode(node))["jobs"]:
            self.done(job)
        for _, job in self.done(c.EvacuateNode(node, iallocator="hail", mode=rapi.NODE_EVAC_SEC))["jobs"]:
            self.done(job)
        self.assertEqual([c.GetNode(node)[it] for it in ["pinst_cnt", "sinst_cnt"]], [0, 0])
        self.done(c.SetNodeRole(node, "drained", auto_promote=True))
        self.assertEqual(c.GetNodeRole(node), "drained")
        self.done(c.ModifyNode(node, drained=False))
        self.assertTrue(self.done(c.GetNodeStorageUnits(node, "file", "name,size")))

    def test_what_this_machine_cannot_do_reaches_the_cluster(self):
        """It has no LVM, and must not be reset. The labs run these opcodes."""
        c = self.client
        for call, op_id, args in [
            (c.ModifyNodeStorageUnits, "OP_NODE_MODIFY_STORAGE", ["node2.demo", "lvm-pv", "/dev/none", False]),
            (c.RepairNodeStorageUnits, "OP_REPAIR_NODE_STORAGE", ["node2.demo", "lvm-vg", "none"]),
            (c.PowercycleNode, "OP_NODE_POWERCYCLE", ["node1.demo"]),
        ]:
            job = call(*args)
            self.done(job, "error")
            self.assertEqual(c.GetJobStatus(job)["ops"][0]["OP_ID"], op_id)

    def test_networks(self):
        c = self.client
        self.done(c.CreateNetwork("lan", "198.51.100.0/24", gateway="198.51.100.1"))
        self.done(c.ConnectNetwork("lan", "default", "routed", "100"))
        self.done(c.ModifyNetwork("lan", gateway="198.51.100.2"))
        self.assertEqual((c.GetNetworks(), c.GetNetwork("lan")["gateway"]), (["lan"], "198.51.100.2"))
        self.done(c.DisconnectNetwork("lan", "default"))
        self.done(c.DeleteNetwork("lan"))

    def test_groups(self):
        c = self.client
        self.done(c.CreateGroup("one"))
        self.done(c.RenameGroup("one", "two"))
        self.done(c.ModifyGroup("two", alloc_policy="last_resort"))
        self.done(c.AssignGroupNodes("two", ["node3.demo"]))
        self.assertEqual((c.GetGroups(), c.GetGroup("two")["node_list"]), (["default", "two"], ["node3.demo"]))
        self.done(c.AssignGroupNodes("default", ["node3.demo"]))
        self.done(c.DeleteGroup("two"))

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


class Tools(Rig):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for number in range(4):
            cls.api.create(f"web{number}", disk_template="fake-mirrored", disks=[{"size": 8}], snode="node1.demo")
        cls.api.create("lost", "node3.demo")
        # htools do not accept a certificate that they do not know.
        cls.plain = Gateway(cls.work, "--no-tls")
        cls.addClassCleanup(cls.plain.stop)
        cls.address = f"http://reader:{PASSWORD}@127.0.0.1:{cls.plain.port}"

    def check_tools(self):
        self.assertIn("Loaded 3 nodes, 5 instances", run(HTOOLS / "hbal", "-m", self.address))
        run(HTOOLS / "hscan", "-d", self.work, self.address)
        self.assertIn("\nweb3|32|", next(self.work.glob("*.data")).read_text())
        login = ["--rapi-host", "127.0.0.1", "--rapi-port", self.api.port, "--rapi-user", "reader"]
        said = run(CLIENTS / "python/bin/gnt-monitoring", *login, "--rapi-password", PASSWORD, "node-memory")
        self.assertIn("node3.demo", said)

    def test_they_read_the_cluster(self):
        self.check_tools()

    def test_a_node_that_hangs_breaks_none_of_them(self):
        self.freeze("node3")
        self.check_tools()
