"""Tests the provider with the real `tofu`. `cargo xtask check tofu` builds it, and runs the class `Provider`."""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile

from fixture import CLIENTS, wait_until
from tutorial import TutorialTestCase

PLUGIN = CLIENTS.parent / "tofu/debug/terraform-provider-gantry"
HEADER = 'terraform {\n required_providers {\n  gantry = { source = "local/gantry/gantry" }\n }\n}\n'
HAS_CHANGES = 2
BLOCKS = {"disks": "disk", "interfaces": "interface", "rules": "rule", "members": "member", "connections": "group_connection"}


def instance(name, **fields):
    return {"name": name, "os": "image:base", "memory_mib": 32, "disks": [{"size_mib": 4}], **fields}


class TofuTestCase(TutorialTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # This is where the manual installs it.
        directory = cls.work / ".terraform.d/plugins/local/gantry/gantry/0.1.0/linux_amd64"
        directory.mkdir(parents=True)
        shutil.copy(PLUGIN, directory)
        cls.api.add_account("tofu", "write")
        cls.token = cls.api.add_token("tofu", "write")

    def setUp(self):
        self.directory = pathlib.Path(tempfile.mkdtemp(dir=self.work))
        self.env = {**os.environ, "HOME": str(self.work), "GANTRY_API_ADDRESS": self.api.url, "GANTRY_API_TOKEN": self.token,
                    "SSL_CERT_FILE": str(self.api.directory / "rapi.pem"), "TF_CLI_ARGS": "-no-color", "RUST_BACKTRACE": "0"}
        self.env.pop("TF_CLI_CONFIG_FILE", None)
        (self.directory / "main.tf").write_text(HEADER)
        self.tofu("init")

    def start(self, *args):
        return subprocess.Popen(["tofu", *args], cwd=self.directory, env=self.env, text=True, start_new_session=True,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def tofu(self, *args, code=0):
        """Returns the output without the line breaks that `tofu` adds."""
        process = self.start(*args)
        output, _ = process.communicate(timeout=900)
        self.assertEqual(process.returncode, code, output)
        return " ".join(output.split())

    def configure(self, **kinds):
        to_blocks = lambda fields: {BLOCKS.get(name, name): value for name, value in fields.items()}
        resources = {f"gantry_{kind}": {label: to_blocks(fields) for label, fields in by_label.items()} for kind, by_label in kinds.items()}
        (self.directory / "site.tf.json").write_text(json.dumps({"resource": resources}))

    def apply(self, code=0, **kinds):
        self.configure(**kinds)
        return self.tofu("apply", "-auto-approve", code=code)

    def plan(self, code=0):
        return self.tofu("plan", "-detailed-exitcode", code=code)

    def state(self):
        resources = json.loads((self.directory / "terraform.tfstate").read_text())["resources"]
        return {resource["name"]: resource["instances"][0]["attributes"] for resource in resources}


class Provider(TofuTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.api.add_image("base")
        cls.api.add_network("lan", "10.1.0.0/24")

    def test_the_tutorial_builds_the_site_and_destroys_it(self):
        (self.directory / "main.tf").write_text(self.read_tutorial("hcl"))
        self.tofu("apply", "-auto-approve")
        self.assert_site_exists()
        self.assertIn(self.api.get("/3/instances/db1")["addresses"][0], self.tofu("output", "database"))
        self.plan()
        self.tofu("destroy", "-auto-approve")
        for path in ["instances/db1", "networks/shop", "firewall/web", "images/debian-13", "projects/shop"]:
            self.assertEqual(self.api.call(f"GET /3/{path}").status, 404)
        self.assertIn("db1", self.api.column("/3/bin", "instance"))

    def test_the_plan_of_the_cluster_is_shown_and_drift_is_repaired(self):
        self.assertRegex(self.apply(instance={"a": instance("drift", vcpus=1, tags=["x"])}), r"Gantry's plan for instance drift.*node\d.demo")
        self.api.run_job("PATCH /3/instances/drift", {"vcpus": 2, "add_tags": ["y"]})
        self.api.run_job("POST /3/instances/drift/reboot")
        self.assertRegex(self.plan(HAS_CHANGES), r"vcpus = 2 -> 1.*CPUs from 2 to 1.*(restart|next start)")
        self.tofu("apply", "-auto-approve")
        self.assert_fields(self.api.get("/3/instances/drift"), vcpus=1, tags=["x"], uuid=self.state()["a"]["id"])
        self.plan()

    def test_a_migration_an_order_and_a_spelling_are_no_difference(self):
        disks = [{"size_mib": 4, "name": "root"}, {"size_mib": 8, "name": "data"}]
        same = instance("same", node="node2.demo", disks=disks, interfaces=[{"network": "lan", "ip": "pool"}], settings={"limit_net_out": "1024M"})
        self.apply(instance={"a": same})
        self.plan()
        self.api.run_job("POST /3/instances/same/migrate", {"node": "node3.demo"})
        same |= {"disks": disks[::-1], "settings": {"limit_net_out": "1G"}}
        self.configure(instance={"a": same})
        self.plan()
        self.configure(instance={"a": same | {"notes": "new"}})
        self.assertNotRegex(self.plan(HAS_CHANGES), "~ (disk|interface|settings|node)")

    def test_disks_grow_come_and_go_without_a_replacement(self):
        self.apply(instance={"a": instance("disks", start=False, disks=[{"size_mib": 4, "name": "root"}, {"size_mib": 4, "name": "old"}])})
        self.write_disk("disks", "kept")
        for disks in [[("new", 12), ("old", 4), ("root", 8)], [("new", 12), ("root", 8)]]:
            self.apply(instance={"a": instance("disks", start=False, disks=[{"name": name, "size_mib": size} for name, size in disks])})
            self.assertEqual(sorted((disk["name"], disk["size_mib"]) for disk in self.api.items("/3/instances/disks/disks")), disks)
        self.assertEqual(self.read_disk("disks"), "kept")
        self.plan()

    def test_a_saved_plan_does_not_delete_a_disk_that_it_has_not_shown(self):
        disks = [{"size_mib": 4, "name": name} for name in ["root", "logs"]]
        self.apply(instance={"a": instance("saved", start=False, disks=disks)})
        self.configure(instance={"a": instance("saved", start=False, disks=disks[:1])})
        self.tofu("plan", "-out", "saved")
        self.api.run_job("DELETE /3/instances/saved/disks/1")
        self.api.run_job("POST /3/instances/saved/disks", {"size_mib": 4, "name": "precious"})
        self.assertIn("plan again", self.tofu("apply", "saved", code=1))
        self.assertEqual(self.api.column("/3/instances/saved/disks", "name"), ["root", "precious"])

    def test_what_only_a_new_instance_could_get_is_refused(self):
        self.apply(instance={"a": instance("fixed")})
        for fields, reason in [({"os": "noop"}, "cannot change"), ({"disks": [{"size_mib": 2}]}, "cannot shrink"), ({"name": "moved"}, "rename it")]:
            self.configure(instance={"a": instance("fixed") | fields})
            self.assertIn(reason, self.plan(1))

    def test_each_kind_is_imported_without_a_difference(self):
        self.api.create_with_disk("origin", os="image:base", interfaces=[{"network": "lan"}], start=False)
        self.api.run_job("POST /3/instances/origin/clone", {"name": "copy"})
        rules = [{"direction": "in", "action": "accept", "protocol": "tcp", "ports": "22"}]
        self.api.run_job("POST /3/firewall", {"name": "ssh", "rules": rules})
        self.api.run_job("POST /3/images", {"name": "file", "source": str(self.image)})
        self.api.add_project("old", quota={"vcpus": 3})
        token = self.api.change("POST /3/tokens", {"description": "old", "user": "tofu", "right": "read"})["token"]["id"]
        objects = {
            "instance": ("copy", instance("copy", interfaces=[{"network": "lan"}])), "rule_set": ("ssh", {"name": "ssh", "rules": rules}),
            "network": ("lan", {"name": "lan", "connections": [{"group": "default", "mode": "routed", "link": "100"}]}),
            "image": ("file", {"name": "file", "source": str(self.image)}), "project": ("old", {"name": "old", "quota": {"vcpus": 3}}),
            "token": (token, {"description": "old", "right": "read"}),
        }
        self.configure(**{kind: {"a": fields} for kind, (_, fields) in objects.items()})
        for kind, (key, _) in objects.items():
            self.tofu("import", f"gantry_{kind}.a", key)
        self.plan()

    def test_what_is_left_out_of_a_rule_or_a_quota_is_removed(self):
        rule = {"direction": "in", "action": "accept", "protocol": "tcp"}
        for ports, limit in [({"ports": "22"}, {"instances": 1}), ({}, {})]:
            self.apply(rule_set={"a": {"name": "exact", "rules": [rule | ports]}}, project={"b": {"name": "exact", "quota": {"vcpus": 2} | limit}})
        self.assert_fields(self.api.get("/3/firewall/exact")["rules"][0], ports=None)
        self.assert_fields(self.api.get("/3/projects/exact")["quota"], vcpus=2, instances=None)

    def test_data_sources_read_existing_objects(self):
        self.api.create("known", notes="hello")
        (self.directory / "data.tf").write_text("""
            data "gantry_instance" "a" { name = "known" }
            data "gantry_network" "b" { name = "lan" }
            data "gantry_image" "c" { name = "base" }
            output "all" { value = [data.gantry_instance.a.notes, data.gantry_network.b.subnet, data.gantry_image.c.kind] }
        """)
        self.tofu("apply", "-auto-approve")
        self.assertEqual(json.loads(self.tofu("output", "-json", "all")), ["hello", "10.1.0.0/24", "disk"])

    def test_an_apply_that_is_killed_is_continued(self):
        self.configure(instance={"a": instance("killed")})
        with self.api.paused_jobs():
            process = self.start("apply", "-auto-approve", "-lock=false")
            wait_until("the job is submitted", lambda: "INSTANCE_CREATE(killed)" in self.api.column("/3/jobs", "summary"))
            os.killpg(process.pid, signal.SIGKILL)
            process.communicate()
        self.assertIn("Took over instance killed", self.tofu("apply", "-auto-approve"))
        self.assertEqual(self.api.column("/3/jobs", "summary").count("INSTANCE_CREATE(killed)"), 1)
        self.plan()

    def test_a_deleted_instance_is_created_again_and_its_successor_is_left_alone(self):
        self.apply(instance={"a": instance("gone")})
        first = self.state()["a"]["id"]
        self.api.run_job("DELETE /3/instances/gone")
        self.tofu("apply", "-auto-approve")
        self.assertNotEqual(self.state()["a"]["id"], first)
        self.api.run_job("DELETE /3/instances/gone")
        self.api.create("gone")
        self.assertIn("tofu import", self.tofu("apply", "-auto-approve", code=1))
        self.tofu("destroy", "-auto-approve")
        self.assertIn("gone", self.api.column("/3/instances"))
        self.assertEqual(self.api.column("/3/bin", "instance").count("gone"), 2)

    def test_a_refused_deletion_stays_in_the_state(self):
        self.apply(instance={"a": instance("safe", protected=True)})
        self.assertIn("protected", self.tofu("destroy", "-auto-approve", code=1))
        self.assertIn("a", self.state())

    def test_a_token_of_a_project_can_do_only_what_it_could_request(self):
        self.api.add_account("ann")
        self.apply(project={"p": {"name": "own", "images": ["base"], "members": [{"user": "ann", "role": "manager"}]}},
                   token={"t": {"description": "ci", "user": "ann", "right": "manage", "project": "${gantry_project.p.name}"}})
        secret = self.state()["t"]["secret"]
        self.plan()
        self.setUp()
        self.env["GANTRY_API_TOKEN"] = secret
        mine = instance("mine", project="own")
        self.apply(instance={"a": mine})
        self.plan()
        output = self.apply(code=1, instance={"a": mine | {"tags": ["x"]}, "b": instance("free")}, project={"c": {"name": "more"}},
                            token={"d": {"description": "more", "right": "write"}})
        self.assertEqual(output.count("Error: Cannot"), 4, output)


class Many(TofuTestCase):
    def test_100_instances_at_once(self):
        self.gantry("cluster", "modify", "--ipolicy-vcpu-ratio", 100)
        self.configure(instance={"many": {"count": 100, "name": "many${count.index}", "os": "noop", "memory_mib": 8, "disks": [{"size_mib": 4}]}})
        self.tofu("apply", "-auto-approve", "-parallelism=100")
        self.assertEqual(self.api.get("/3/instances?status=running")["total"], 100)
        self.plan()
        self.tofu("destroy", "-auto-approve", "-parallelism=100")
        self.assertEqual(self.api.items("/3/instances"), [])
