"""Tests what the members of a project can do, and that they cannot get out of it."""

from fixture import ClusterTestCase, events

NEW = {"name": "new", "project": "shop", "memory_mib": 32, "os": "image:base", "disks": [{"size_mib": 4}]}


class Members(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        api = cls.api
        cls.add_repository("vault")
        for project, image, network, subnet in [("shop", "base", "lan", "10.1.0.0/24"), ("hidden", "hidden-os", "hidden-lan", "10.2.0.0/24")]:
            api.add_image(image)
            api.add_network(network, subnet)
            api.add_project(project, images=[image], networks=[network], disk_template="sharedfile")
        api.add_account("ann", shop="manager")
        api.create_with_disk("own", project="shop", os="image:base", start=False)
        api.create_with_disk("hidden-db", project="hidden", os="image:hidden-os", start=False)

    def run_job(self, *request, **options):
        return self.api.run_job(*request, user="ann", **options)

    def test_a_manager_runs_the_whole_life_of_an_instance(self):
        path = "/3/instances/life"
        self.run_job("POST /3/instances", NEW | {"name": "life", "interfaces": [{"network": "lan"}], "login": {"password": "open-sesame"}})
        self.assert_fields(self.api.get(path, user="ann"), status="running", project="shop", right="manage", disk_template="sharedfile")
        for request, body in [
            (f"PATCH {path}", {"vcpus": 2, "memory_mib": 64, "notes": "mine"}), (f"POST {path}/reboot", None), (f"POST {path}/stop", None),
            (f"POST {path}/disks", {"size_mib": 4}), (f"PATCH {path}/disks/0", {"size_mib": 12}), (f"DELETE {path}/disks/1", None),
            (f"POST {path}/interfaces", {"network": "lan"}), (f"DELETE {path}/interfaces/0", None),
        ]:
            self.run_job(request, body)
        self.assert_fields(self.api.get(path, user="ann"), vcpus=2, memory_mib=64, disk_mib=12, notes="mine")
        self.assertEqual(self.api.column(f"{path}/interfaces", "antispoof"), ["ip"])

        self.write_disk("life", "backup")
        self.api.run_job(f"POST {path}/backups")
        [backup] = self.api.column(f"{path}/backups", "id", user="ann")
        self.write_disk("life", "snapshot")
        self.run_job(f"POST {path}/snapshots")
        for verb, body, content in [("reinstall", {}, "base"), ("snapshots/snap1/revert", {}, "snapshot"), ("restore", {"backup": backup}, "backup")]:
            self.run_job(f"POST {path}/{verb}", body)
            self.assertEqual(self.read_disk("life"), content)

        for request in [f"DELETE {path}/snapshots/snap1", f"POST {path}/start", f"DELETE {path}"]:
            job = self.run_job(request)
        self.assert_fields(self.api.get(f"/3/jobs/{job['id']}", user="ann"), status="success", user="ann@api")
        self.assertNotIn("life", self.api.column("/3/instances"))

    def test_a_repeated_creation_or_removal_gets_the_job_that_has_done_it(self):
        for request in [("POST /3/instances", NEW | {"name": "once"}), ("DELETE /3/instances/once",)]:
            first, second = (self.run_job(*request, headers={"Idempotency-Key": request[0]})["id"] for _ in range(2))
            self.assertEqual(first, second)

    def test_a_new_instance_cannot_reach_beyond_the_project(self):
        interface = lambda **fields: {"interfaces": [{"network": "lan", **fields}]}
        for fields, pointer in [
            ({"project": None}, "/project"), ({"project": "hidden"}, "/project"), ({"project": "missing"}, "/project"),
            ({"node": "node1.demo"}, "/node"), ({"group": "default"}, "/group"), ({"tags": ["owner:ann"]}, "/tags"),
            ({"disk_template": "file"}, "/disk_template"), ({"hypervisor": "chroot"}, "/hypervisor"),
            ({"os": "noop"}, "/os"), ({"os": "image:hidden-os"}, "/os"), ({"os": "image:missing"}, "/os"),
            ({"cdrom": "hidden-os"}, "/cdrom"), ({"os_parameters": {"os-image": "/x"}}, "/os_parameters/os-image"),
            ({"hypervisor_parameters": {"kernel_path": "/x"}}, "/hypervisor_parameters/kernel_path"),
            (interface(network="hidden-lan"), "/interfaces/0/network"), (interface(network="missing"), "/interfaces/0/network"),
            (interface(ip="10.1.0.77"), "/interfaces/0/ip"), (interface(mac="aa:00:00:00:00:01"), "/interfaces/0/mac"),
            (interface(antispoof="off"), "/interfaces/0/antispoof"), ({"interfaces": [{"link": "br0"}]}, "/interfaces"),
        ]:
            with self.subTest(fields):
                self.assert_refused("POST /3/instances", NEW | fields, 403, pointer, user="ann")

    def test_a_change_cannot_reach_beyond_the_project(self):
        change = "PATCH /3/instances/own"
        for request, body, pointer in [
            (change, {"project": "hidden"}, "/project"), (change, {"project": ""}, "/project"),
            (change, {"settings": {"project": "default"}}, "/settings/project"),
            (change, {"settings": {"start_order": "1"}}, "/settings/start_order"),
            (change, {"add_tags": ["x"]}, "/add_tags"), (change, {"cdrom": "hidden-os"}, "/cdrom"),
            (change, {"hypervisor_parameters": {"cdrom_image_path": "/x"}}, "/hypervisor_parameters/cdrom_image_path"),
            (change, {"backend_parameters": {"auto_balance": "false"}}, "/backend_parameters/auto_balance"),
            (change, {"os_parameters": {"os-image": "/x"}}, "/os_parameters/os-image"),
            ("POST /3/instances/own/reinstall", {"os": "noop"}, "/os"),
            ("POST /3/instances/own/reinstall", {"os": "image:hidden-os"}, "/os"),
            ("POST /3/instances/own/interfaces", {"network": "hidden-lan"}, "/network"),
        ]:
            with self.subTest(body):
                self.assert_refused(request, body, 403, pointer, user="ann")

    def test_lists_have_only_what_belongs_to_the_project(self):
        for path, own in [("/3/instances", "own"), ("/2/instances?bulk=1", "own"), ("/3/projects", "shop"),
                          ("/3/images", "base"), ("/3/os", "image:base"), ("/3/networks", "lan"), ("/3/jobs", "items")]:
            text = str(self.api.get(path, user="ann"))
            self.assertTrue(f"'{own}'" in text and "hidden" not in text, text)
        self.assert_refused("GET /3/projects/hidden", None, 404, user="ann")

    def test_taking_the_name_of_a_removed_instance_does_not_give_its_backups(self):
        self.api.create_with_disk("heir", project="hidden", os="image:hidden-os", start=False)
        self.api.run_job("POST /3/instances/heir/backups")
        [backup] = self.api.column("/3/instances/heir/backups", "id")
        self.api.run_job("DELETE /3/instances/heir?purge=true")
        self.run_job("POST /3/instances", NEW | {"name": "heir", "start": False})
        self.assertEqual(self.api.items("/3/instances/heir/backups", user="ann"), [])
        self.assert_refused("POST /3/instances/heir/restore", {"backup": backup}, 400, "/backup", user="ann")

    def test_the_texts_of_a_member_do_not_control_a_terminal(self):
        self.run_job("POST /3/instances", NEW | {"name": "red", "start": False})
        job = self.run_job("PATCH /3/instances/red?reason=%1b%5b31m", {"os_parameters": {"user-data": "#\x1b[31m\x9b31m"}})["id"]
        for command in ["instance info red", "instance list -o osparams red", "history red",
                        f"job info {job}", f"job watch {job}", f"job list -o ops,opresult,oplog {job}"]:
            with self.subTest(command):
                self.assertNotRegex(self.gantry(*command.split()), "[\x1b\x9b]")

    def test_a_new_user_with_an_old_name_cannot_replay_the_old_jobs(self):
        self.api.add_account("namesake", hidden="manager")
        old = self.api.run_job("PATCH /3/instances/hidden-db", {"notes": "old"}, user="namesake")["id"]
        self.api.change("DELETE /3/users/namesake")
        self.api.add_account("namesake", shop="manager")
        new = self.api.run_job("PATCH /3/instances/own", {"notes": "new"}, user="namesake")["id"]
        with self.api.open(f"GET /3/events?after=0.{old - 1}", user="namesake") as stream:
            self.assertEqual(next(data["id"] for kind, data, _ in events(stream) if kind == "job"), new)

    def leave_foreign_backup(self, name):
        self.api.create_with_disk(name, project="hidden", os="image:hidden-os", start=False)
        self.api.run_job(f"POST /3/instances/{name}/backups")
        self.api.run_job(f"DELETE /3/instances/{name}")

    def test_a_rename_does_not_show_the_backups_of_the_new_name(self):
        self.run_job("POST /3/instances", NEW | {"name": "elder", "start": False})
        self.leave_foreign_backup("younger")
        self.api.run_job("POST /3/instances/elder/rename", {"name": "younger"})
        self.assertEqual(self.api.items("/3/instances/younger/backups", user="ann"), [])

    def test_the_backups_of_a_received_instance_do_not_name_its_former_project(self):
        self.api.create_with_disk("gift", project="hidden", os="image:hidden-os", start=False)
        self.api.run_job("POST /3/instances/gift/backups")
        self.api.run_job("PATCH /3/instances/gift", {"project": "shop"})
        projects = lambda **options: [backup.get("project") for backup in self.api.items("/3/instances/gift/backups", **options)]
        self.assertEqual((projects(), projects(user="ann")), (["hidden"], [None]))
        self.api.run_job("DELETE /3/instances/gift")

    def test_a_restore_into_another_project_needs_the_id_of_the_backup(self):
        self.leave_foreign_backup("stray")
        restore = ["backup", "restore", "-t", "sharedfile", "--project", "shop", "stray"]
        self.assert_command_fails("not made in project shop", *restore)
        self.assert_command_fails("not made in project shop", "backup", "restore-disks", "-f", "--from", "stray", "own")
        backup, project = self.gantry("backup", "catalog", "--no-headers", "-o", "id,project", "stray").split()
        self.assertEqual(project, "hidden")
        self.gantry(*restore, "--backup", backup)
        self.api.run_job("DELETE /3/instances/stray")

    def test_taking_a_name_does_not_replace_the_export_of_another_project(self):
        export = lambda node: self.gantry("backup", "export", "-n", node, "exported")
        self.run_job("POST /3/instances", NEW | {"name": "exported", "start": False})
        export("node1")
        self.api.run_job("PATCH /3/instances/exported", {"project": "hidden"})
        export("node1")
        self.api.run_job("DELETE /3/instances/exported?purge=true")
        self.assert_command_fails("made in project hidden", "backup", "import", "-t", "sharedfile", "-n", "node2", "--project", "shop", "exported")
        self.run_job("POST /3/instances", NEW | {"name": "exported", "start": False})
        for node in ["node1", "node2"]:
            self.assert_command_fails("whose project differs", "backup", "export", "-n", node, "exported")
        [config] = self.nodes.rglob("exported/config.ini")
        config.write_text("damaged")
        self.assert_command_fails("an unreadable export", "backup", "export", "-n", "node2", "exported")
        self.gantry("backup", "remove", "exported")
        export("node2")

    def test_a_waiting_job_fails_if_its_user_leaves_the_project(self):
        self.api.add_account("leaver", shop="manager")
        with self.api.paused_jobs():
            job = self.api.call("DELETE /3/instances/own", user="leaver").json["job"]
            self.api.change("DELETE /3/projects/shop/members/leaver")
        self.assert_fields(self.api.wait_for_job(job)["ops"][0]["error"], code="forbidden")

    def test_a_token_for_one_project_stays_out_of_the_others_of_its_user(self):
        self.api.add_account("both", shop="manager", hidden="manager")
        job = self.api.run_job("PATCH /3/instances/own", {"notes": "private"}, user="both")["id"]
        token = self.api.add_token("both", "manage", project="hidden")
        self.assert_refused("POST /3/instances", NEW, 403, "/project", token=token)
        self.assert_refused(f"GET /3/jobs/{job}", None, 404, token=token)
        self.assertEqual(self.api.column("/3/instances", token=token), ["hidden-db"])

    def test_a_project_with_instances_is_not_removed(self):
        self.assert_refused("DELETE /3/projects/shop", None, 409)
