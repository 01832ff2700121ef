"""Tests `gantry apply`, `gantry export`, their requests in the API, and the manual's examples for them."""

import json
import os

import jsonschema
from fixture import ROOT, run, wait_until
from tutorial import TutorialTestCase


def instance(name, **fields):
    return {"name": name, "os": "image:base", "memory_mib": 32, "disks": [{"size_mib": 4}], **fields}


class ApplyTestCase(TutorialTestCase):
    def apply(self, content, *options, code=0):
        file = self.work / "site.yaml"
        file.write_text(content if isinstance(content, str) else json.dumps({"name": self._testMethodName[5:25].strip("_").replace("_", "-"), **content}))
        return self.new_gantry("apply", "-f", file, *(options or ["--yes"]), code=code)


class Tutorial(ApplyTestCase):
    def test_the_file_builds_the_site_and_its_export_changes_nothing(self):
        site = self.read_tutorial("yaml")
        plan = self.apply(site, "--plan")
        for text in ["+ create instance web1 on node", "Project shop: 0 -> 3 of 5 instances", "N+1", "Plan: 7 to create"]:
            self.assertIn(text, plan)
        self.assertEqual(self.api.items("/3/instances"), [])
        self.apply(site)
        self.assert_site_exists()
        self.apply(site, "--check")

        self.add_repository("vault")
        self.api.run_job("PATCH /3/repositories/vault", {"schedule": "@daily"})
        self.apply(self.new_gantry("export"), "--check", "--prune")
        schema = json.loads(self.new_gantry("export", "--schema"))
        jsonschema.validate(self.api.get("/3/export"), schema)
        self.check_inventory()

        self.apply("name: shop\n", "--prune", "--yes")
        self.assertEqual([self.api.items(f"/3/{kind}") for kind in ["instances", "networks", "firewall", "images", "projects"]], [[]] * 5)
        self.assertEqual(sorted(self.api.column("/3/bin", "instance")), ["db1", "web1", "web2"])

    def check_inventory(self):
        self.api.add_account("ansible", "read")
        env = {**os.environ, "LC_ALL": "C.UTF-8", "GANTRY_API_ADDRESS": self.api.url, "GANTRY_API_TOKEN": self.api.add_token("ansible", "read"),
               "SSL_CERT_FILE": str(self.api.directory / "rapi.pem")}
        listed = json.loads(run("ansible-inventory", "-i", ROOT / "cli/ansible/inventory.py", "--list", env=env, input=""))
        self.assertEqual([listed[group]["hosts"] for group in ["tag_web", "project_shop"]], [["web1", "web2"], ["db1", "web1", "web2"]])
        self.assertEqual(listed["_meta"]["hostvars"]["db1"]["ansible_host"], self.api.get("/3/instances/db1")["addresses"][0])


class Apply(ApplyTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.gantry("cluster", "modify", "--ipolicy-vcpu-ratio", "100")
        cls.api.add_image("base")
        cls.api.add_network("lan", "10.1.0.0/24")
        for project in ["shop", "other"]:
            cls.api.add_project(project, images=["base"], networks=["lan"], quota={"instances": 2})
        cls.api.add_account("ann", shop="manager")
        cls.token = cls.api.add_token("ann", "manage", project="shop")

    def test_drift_is_found_and_repaired(self):
        site = {"instances": [instance("drift", vcpus=1, tags=["a"])]}
        self.apply(site)
        self.api.run_job("PATCH /3/instances/drift", {"vcpus": 2, "add_tags": ["b"], "notes": "not described"})
        self.assertIn("vcpus: 2 -> 1", self.apply(site, "--check", code=3))
        self.apply(site)
        self.assert_fields(self.api.get("/3/instances/drift"), vcpus=1, tags=["a"], notes="not described")

    def test_a_guest_gets_more_disks_and_is_started_by_one_file(self):
        self.apply({"instances": [instance("wakes", start=False)]})
        self.apply({"instances": [instance("wakes", start=True, disks=[{"size_mib": 8}, {"size_mib": 4}])]})
        self.assert_fields(self.api.get("/3/instances/wakes"), status="running")

    def test_memory_with_a_unit_is_no_difference(self):
        sized = lambda text: {"instances": [{"name": "sized", "start": False, "backend_parameters": {"maxmem": text}}]}
        self.apply(sized("1G"))
        self.apply(sized("1024"), "--check")

    def test_a_disk_that_is_pruned_during_a_conversion_returns_as_the_plan_says(self):
        site = lambda template, n_disks: {"instances": [instance("turned", start=False, disk_template=template, disks=[{"size_mib": 4}] * n_disks)]}
        self.apply(site("sharedfile", 2))
        self.assertIn("convert back to sharedfile first", self.apply(site("file", 1), "--prune", "--yes"))
        self.apply(site("sharedfile", 1))
        [entry] = [entry for entry in self.api.items("/3/bin") if entry["instance"] == "turned"]
        self.api.run_job(f"POST /3/bin/{entry['uuid']}/restore")

    def test_the_plan_says_what_needs_a_restart(self):
        self.apply({"instances": [instance("busy")]})
        self.assertIn("~ change instance busy (needs a restart)", self.apply({"instances": [instance("busy", vcpus=2)]}, "--plan"))

    def test_a_migration_an_order_and_a_spelling_are_no_drift(self):
        disks = [{"size_mib": 4, "name": "root"}, {"size_mib": 8, "name": "data"}]
        self.apply({"instances": [instance("same", node="node2.demo", disks=disks, settings={"limit_net_out": "1024M"})]})
        self.api.run_job("POST /3/instances/same/migrate", {"node": "node3.demo"})
        self.apply({"instances": [instance("same", node="node2.demo", disks=disks[::-1], settings={"limit_net_out": "1G"})]}, "--check")

    def test_pruning_deletes_only_what_the_file_has_created(self):
        self.api.create_with_disk("foreign", os="image:base")
        self.apply({"instances": [instance("made"), instance("foreign"), instance("stays", disks=[{"size_mib": 4}, {"size_mib": 8}])]})
        self.api.run_job("POST /3/instances/stays/disks", {"size_mib": 12})
        smaller = {"instances": [instance("stays")]}
        self.assertIn("pruning would delete it", self.apply(smaller))
        self.assertIn("made", self.api.column("/3/instances"))
        self.apply(smaller, "--prune", "--yes")
        self.assertEqual({"made", "foreign"} & set(self.api.column("/3/instances")), {"foreign"})
        self.assertEqual(self.api.column("/3/instances/stays/disks", "size_mib"), [4, 12])

    def test_a_successor_with_the_same_name_is_not_pruned(self):
        self.apply({"instances": [instance("heir")]})
        self.api.run_job("DELETE /3/instances/heir")
        self.api.create("heir")
        self.apply({}, "--prune", "--yes")
        self.assertIn("heir", self.api.column("/3/instances"))

    def test_an_instance_that_returns_under_its_name_still_belongs_to_its_file(self):
        self.apply({"instances": [instance("back"), instance("moved")]})
        self.apply({}, "--prune", "--yes")
        self.new_gantry("bin", "restore", "back")
        self.new_gantry("bin", "restore", "moved", "--as", "free")
        self.apply({}, "--prune", "--yes")
        self.assertEqual({"back", "free"} & set(self.api.column("/3/instances")), {"free"})

    def test_an_error_names_the_line_and_the_field_before_anything_happens(self):
        self.apply({"instances": [instance("fixed")]})
        start = "name: errors\ninstances:\n  - name: fine\n    memory_mib: 32\n"
        for rest, message in [
            ("    cpus: 2\n", "site.yaml:5: instances[0].cpus: unknown field"),
            ("  - vcpus: 2\n", "site.yaml:5: instances[1]: missing field `name`"),
            ("    vcpus: many\n", "site.yaml:5: instances[0].vcpus: "),
            ("    interfaces:\n      - network: missing\n", "site.yaml:6: instances[0].interfaces[0].network: "),
            ("  - name: fine\n", "site.yaml:5: instances[1]: instance fine is described twice"),
            ("  - name: fixed\n    disks:\n      - size_mib: 2\n", "site.yaml:7: instances[1].disks[0].size_mib: disk 0 has 4 MiB, and a disk cannot shrink"),
            ("  - name: fixed\n    os: noop\n", "site.yaml:6: instances[1].os: "),
            ("  - name: large\n    memory_mib: 30000\n    disks: [{size_mib: 4}]\n    vcpus: 99\n", "instances[1]"),
        ]:
            with self.subTest(rest):
                self.assertIn(message, self.apply(start + rest, code=1))
        self.assertNotIn("fine", self.api.column("/3/instances"))

    def test_the_quota_counts_all_new_instances_together(self):
        self.assertIn("quota", self.apply({"instances": [instance(f"many{number}", project="other") for number in range(3)]}, code=1))
        self.assertEqual(self.api.items("/3/instances?project=other"), [])

    def test_a_quota_below_the_usage_is_a_warning(self):
        self.api.add_project("large")
        self.api.create("big", project="large", vcpus=2, start=False)
        plan = self.apply({"projects": [{"name": "large", "settings": {"quota": {"vcpus": 1}}}]}, "--plan")
        self.assertIn("it has 2 CPU(s), more than its quota of 1", plan)

    def test_a_plan_is_refused_if_its_object_has_changed(self):
        self.apply({"instances": [instance("raced")]})
        manifest = {"name": "race", "instances": [instance("raced", notes="planned")]}
        digest = self.api.change("POST /3/apply?plan=true", manifest)["digest"]
        self.api.run_job("PATCH /3/instances/raced", {"vcpus": 2})
        self.assertEqual(self.api.call(f"POST /3/apply?digest={digest}", manifest).json["code"], "changed_meanwhile")

    def test_a_plan_that_has_promised_the_bin_is_refused_without_one(self):
        self.apply({"name": "promise", "instances": [instance("promised")]})
        digest = self.api.change("POST /3/apply?prune=true&plan=true", {"name": "promise"})["digest"]
        self.api.run_job("PATCH /3/cluster", {"bin_time_s": 0})
        self.addCleanup(self.api.run_job, "PATCH /3/cluster", {"bin_time_s": 3600})
        self.assertEqual(self.api.call(f"POST /3/apply?prune=true&digest={digest}", {"name": "promise"}).json["code"], "changed_meanwhile")

    def test_a_name_that_is_taken_is_blamed_instead_of_that_of_a_disk(self):
        self.api.create("taken", start=False)
        manifest = {"name": "blame", "instances": [instance("taken", project="shop", disks=[{"size_mib": 4, "name": "root"}])]}
        self.assertIn("/instances/0/name", self.api.call("POST /3/apply", manifest, token=self.token).text)

    def test_a_waiting_change_is_refused_if_its_object_has_changed(self):
        self.apply({"instances": [instance("late")]})
        with self.api.paused_jobs(["opcode", ["=", "OP_ID", "OP_INSTANCE_SET_PARAMS"]]):
            workflow = self.api.change("POST /3/apply", {"name": "late", "instances": [instance("late", notes="planned")]})["workflow"]
            self.gantry("instance", "add-tags", "late", "meanwhile")
        self.assertEqual(self.wait_for_workflow(workflow), "failed")
        self.assert_fields(self.api.get("/3/instances/late"), notes="")

    def wait_for_workflow(self, number, **options):
        return wait_until("it ends", lambda: (state := self.api.get(f"/3/workflows/{number}", **options))["ended"] and state["status"])

    def test_a_token_of_a_project_applies_only_what_it_could_request(self):
        self.api.create_with_disk("secret", project="other", os="image:base")
        self.addCleanup(self.api.run_job, "DELETE /3/instances/secret?purge=true")
        own = lambda **fields: {"name": "mine", "instances": [instance("mine", project="shop") | fields]}
        for manifest in [
            own(project="other"), own(node="node1.demo"), own(tags=["x"]), own(os="noop"), own(name="secret"), own(disk_template="file"),
            own(interfaces=[{"network": "lan", "ip": "10.1.0.77"}]), own(backend_parameters={"auto_balance": "false"}),
            own() | {"projects": [{"name": "shop", "settings": {"quota": {"instances": 9}}}]}, own() | {"rule_sets": [{"name": "x", "rules": []}]},
        ]:
            with self.subTest(manifest):
                self.assertIn(self.api.call("POST /3/apply", manifest, token=self.token).status, [400, 403, 409])
        self.assertEqual([self.api.call(f"GET /3/export{query}", token=self.token).status for query in ["", "?project=other"]], [403, 403])
        workflow = self.api.change("POST /3/apply", own(), token=self.token)["workflow"]
        self.assertEqual(self.wait_for_workflow(workflow, token=self.token), "succeeded")
        exported = self.api.get("/3/export?project=shop", token=self.token)
        self.assertEqual(self.api.change("POST /3/apply", exported, token=self.token)["changes"], [])
        self.assertEqual(self.api.call("POST /3/apply", own(tags=["x"]), token=self.token).status, 403)
