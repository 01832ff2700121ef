"""Invalid input gets a 4xx answer that points to the field, and no job."""

from fixture import ClusterTestCase


class InvalidInput(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.add_image("base")
        cls.api.add_network("lan", "192.0.2.0/24")
        cls.api.add_project("shop")
        cls.api.add_account("ann")
        cls.add_repository("vault")
        cls.api.create_with_disk("web", start=False, interfaces=[{"network": "lan", "ip": "192.0.2.9"}])

    def check(self, request, valid, cases, status=400):
        """Each case is a pointer, and the wrong value for the top-level field of that pointer."""
        for pointer, value in cases:
            body = valid | {pointer.split("/")[1]: value}
            with self.subTest(request, pointer=pointer, value=value):
                self.assert_refused(request, body, status, pointer)

    def test_new_instances(self):
        valid = {"name": "new", "os": "image:base", "vcpus": 1, "memory_mib": 32, "node": "node2.demo", "disks": [{"size_mib": 4}]}
        self.check("POST /3/instances", valid, [
            ("/name", "a b"), ("/name", None), ("/colour", "red"), ("/vcpus", "2"), ("/vcpus", 0), ("/vcpus", 99),
            ("/memory_mib", -1), ("/memory_mib", 0), ("/memory_mib", 1), ("/node", "missing"), ("/project", "missing"),
            ("/os", "missing"), ("/os", "image:missing"), ("/disk_template", "paper"), ("/hypervisor", "paper"), ("/profile", "dos"),
            ("/disks/0/size_mib", [{}]), ("/disks/1/size_mib", [{"size_mib": 4}, {"size_mib": 0}]),
            ("/interfaces/1/network", [{"network": "lan"}, {"network": "missing"}]), ("/interfaces/0/mac", [{"mac": "zz"}]),
            ("/interfaces/0/ip", [{"network": "lan", "ip": "10.0.0.1"}]), ("/tags", ["a b"]),
            ("/login/password", {"password": "short"}), ("/login/ssh_keys", {"ssh_keys": ["nonsense"]}),
            ("/hypervisor_parameters/colour", {"colour": "red"}),
        ])
        self.check("POST /3/instances", valid, [
            ("/name", "web"), ("/interfaces/0/ip", [{"network": "lan", "ip": "192.0.2.9"}]),
        ], 409)

    def test_changes_to_an_instance(self):
        self.check("PATCH /3/instances/web", {"notes": "fine"}, [
            ("/vcpus", 0), ("/vcpus", 99), ("/memory_mib", 0), ("/project", "missing"), ("/add_tags", ["a b"]),
            ("/settings/start_order", {"start_order": "soon"}), ("/backend_parameters/colour", {"colour": "red"}),
        ])
        self.check("PATCH /3/instances/web/disks/0", {}, [("/size_mib", 2), ("/size_mib", 2_000_000_000)])
        self.check("POST /3/instances/web/disks", {"size_mib": 4}, [("/name", "7")])
        self.check("PATCH /3/instances/web/replica", {"node": "node3.demo"}, [("/max_loss_s", 10**9)])
        for verb, pointer, value in [
            ("disks", "/size_mib", 0), ("interfaces", "/network", "missing"), ("snapshots", "/name", "a/b"),
            ("migrate", "/node", "missing"), ("failover", "/node", "missing"), ("rename", "/name", ""),
            ("reinstall", "/os", "image:missing"), ("stop", "/timeout_s", 10**6), ("backups", "/repository", "missing"),
            ("restore", "/backup", "nonsense"),
        ]:
            self.check(f"POST /3/instances/web/{verb}", {}, [(pointer, value)])
        self.check("POST /3/instances/web/clone", {"name": "copy"}, [("/snapshot", "missing")])

    def test_networks(self):
        self.check("POST /3/networks", {"name": "new", "subnet": "10.0.0.0/24"}, [
            ("/subnet", "10.0.0.0/33"), ("/gateway", "2001:db8::1"), ("/mtu", 1), ("/name_servers/0", ["x"]), ("/reserved/0", ["10.9.9.9"]),
        ])
        self.check("PATCH /3/networks/lan", {}, [("/rule_sets/0", ["missing"])])
        rule = {"direction": "in", "action": "accept", "protocol": "tcp"}
        self.check("POST /3/firewall", {"name": "new"}, [
            (f"/rules/1/{field}", [rule, rule | {field: "nonsense"}]) for field in ["action", "protocol", "ports", "peer"]
        ])

    def test_storage(self):
        valid = {"name": "new", "location": str(self.work / "new"), "key": bytes(range(32)).hex()}
        self.check("POST /3/repositories", valid, [("/key", "short"), ("/location", "relative"), ("/settings/schedule", {"schedule": "often"})])
        self.check("POST /3/repositories", valid, [("/name", "vault")], 409)
        self.check("PATCH /3/repositories/vault", {}, [("/time_zone", "Mars/Olympus"), ("/drill_schedule", "often")])
        valid = {"name": "new", "source": "http://127.0.0.1:1/image", "checksum": "0" * 64}
        self.check("POST /3/images", valid, [("/name", "a/b"), ("/source", "relative"), ("/checksum", "12"), ("/checksum", None)])

    def test_the_cluster(self):
        self.check("PATCH /3/cluster", {}, [("/hypervisors/0", ["paper"]), ("/hypervisors", []), ("/disk_templates", []), ("/max_running_jobs", 0)])
        self.check("PATCH /3/nodes/node3.demo", {}, [("/parameters/colour", {"colour": "red"}), ("/add_tags", [""])])
        self.check("POST /3/nodes/node3.demo/recover", {}, [("/is_powered_off", False)])
        self.check("PATCH /3/groups/default", {}, [("/add_nodes/0", ["missing"])])
        self.check("POST /3/jobs", {}, [("/ops", []), ("/ops/1", [{}, 5]), ("/ops/0", [{"OP_ID": "OP_NONE"}])])
        self.check("POST /3/workflows/balance", {}, [("/moves", [])])
        self.check("POST /3/notifications/receivers", {"name": "new", "kind": "webhook"}, [
            ("/settings/url", {"url": "nonsense", "signing_key": "k" * 32}), ("/settings/signing_key", {"url": "http://127.0.0.1:1/"}),
        ])
        self.check("POST /3/notifications/silences", {"duration_s": 60}, [("/code", "ENONSENSE"), ("/node", "missing")])

    def test_accounts(self):
        self.check("POST /3/users", {"name": "new"}, [("/name", "a:b"), ("/password", "short"), ("/right", "manage")])
        self.check("POST /3/users", {}, [("/name", "ann"), ("/name", "admin")], 409)
        self.check("POST /3/tokens", {"description": "ci", "right": "read", "user": "ann"}, [
            ("/valid_days", 0), ("/valid_days", 3651), ("/user", "missing"), ("/project", "missing"),
        ])
        self.check("PATCH /3/projects/shop", {}, [("/networks/0", ["missing"]), ("/images/0", ["missing"]), ("/quota/vcpus", {"vcpus": -1})])

    def test_an_unknown_object_in_the_path(self):
        for path in ["instances/web/disks", "instances/web/interfaces", "instances/web/snapshots", "images", "networks", "firewall",
                     "repositories", "notifications/receivers", "users", "projects", "projects/shop/members"]:
            with self.subTest(path):
                self.assert_refused(f"DELETE /3/{path}/missing", None, 404)
        for path, body in [("repositories", {"tag": "x"}), ("notifications/receivers", {"severity": "error"}),
                           ("firewall", {"rules": []}), ("users", {"right": "read"}), ("projects", {"description": "x"})]:
            with self.subTest(path, body=body):
                self.assert_refused(f"PATCH /3/{path}/missing", body, 404)
