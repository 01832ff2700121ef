"""The gateway updates its lists of instances incrementally. After each kind of change, they must equal a direct query."""

from fixture import ClusterTestCase, wait_until

MEASURED = {"used_cpus", "used_memory_mib"}


class Lists(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.add_network("lan", "192.0.2.0/24")
        cls.api.create("web", "node3.demo", interfaces=[{"network": "lan"}])
        cls.api.create_with_disk("db", disk_template="fake-mirrored", secondary_node="node3.demo")

    def setUp(self):
        self.check()

    def check(self):
        names = self.gantry("instance", "list", "--no-headers", "-o", "name").split()
        self.assertEqual(self.api.get("/2/instances?bulk=1"), [self.api.get(f"/2/instances/{name}") for name in names])
        items = self.api.items("/3/instances")
        self.assertEqual([item["name"] for item in items], names)
        for item in items:
            self.assert_fields(self.api.get(f"/3/instances/{item['name']}"), **{field: item[field] for field in item.keys() - MEASURED})

    def check_after(self, *commands):
        for command in commands:
            self.gantry(*command.split())
        self.check()

    def test_after_renames(self):
        self.api.create("a", start=False, vcpus=2)
        self.api.create("b", start=False)
        self.check()
        self.check_after("instance rename a z")
        self.check_after("instance rename b spare", "instance rename z b", "instance rename spare z")

    def test_after_removals(self):
        self.api.create("brief")
        self.check()
        self.api.run_job("DELETE /3/instances/brief")
        self.api.create("brief", "node1.demo")
        self.check()
        self.check_after("instance remove -f brief")

    def test_after_changes_to_an_instance(self):
        for command in ["grow-disk db 0 4", "add-tags db blue", "modify -B vcpus=3 db", "reboot db", "migrate -f db"]:
            self.check_after(f"instance {command}")

    def test_after_changes_to_what_instances_inherit(self):
        for command in ["cluster modify -B vcpus=2", "group rename default main", "network rename lan wan"]:
            self.check_after(command)

    def test_after_a_node_is_lost_and_rejoins(self):
        self.freeze("node3")
        self.assertEqual(self.api.column("/3/instances?search=web", "status"), ["node_down"])
        self.check()
        self.doCleanups()
        wait_until("the guest is found", lambda: self.api.get("/3/instances/web")["status"] == "running")
        self.check()

    def test_after_a_change_of_the_master(self):
        self.api.create("early")
        self.api.change("POST /3/nodes/node2.demo/make-master")
        self.assert_fields(self.api.get("/3/cluster"), master="node2.demo")
        self.await_nodes()
        self.check_after("instance add-tags web late")
