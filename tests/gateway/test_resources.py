"""Tests the rules that hold for every resource of version 3. A new one fails until it has a sample here."""

import dataclasses
import json

import jsonschema
from fixture import DOCUMENT, PASSWORD, ClusterTestCase, disk_content, wait_until

DESCRIPTION = json.loads(DOCUMENT.read_text())
PATHS = DESCRIPTION["paths"]
SECRETS = {"password", "key", "url", "signing_key", "smtp_password"}
# These follow from other fields, or change with time.
DERIVED = {"modified", "used_cpus", "used_memory_mib", "free_memory_mib", "free_disk_mib", "all_settings", "all_backend_parameters",
           "as_of", "is_current", "queued", "failure", "next_run"}
# A client does not configure these: it can only end or delete them.
OTHERS = {"/3/session", "/3/session/password", "/3/jobs/{job_id}", "/3/bin/{entry_uuid}", "/3/instances/{instance_name}/old-disks",
          "/3/session/second-factor", "/3/users/{user_name}/second-factor",
          # The nodes of these tests have no IOMMU; the lab creates a pool through the API.
          "/3/pci-pools/{pool_name}"}
NAME = "/3/instances/{instance_name}"


@dataclasses.dataclass
class Sample:
    """How to create a resource, and two values for a change of it. `path` may have a placeholder for its ID."""

    template: str
    path: str
    creation: str | None = None
    body: dict | None = None
    changes: tuple = ()


def samples(work):
    rule = lambda port: {"rules": [{"direction": "in", "action": "accept", "protocol": "tcp", "ports": port}]}
    mail = {"severity": "warning", "tags": ["db"], "smtp_server": "127.0.0.1", "smtp_port": 1, "smtp_tls": "none",
            "mail_from": "a@example.org", "mail_to": ["b@example.org"]}
    instance = {
        "name": "web", "node": "node2.demo", "os": "image:base", "vcpus": 2, "memory_mib": 32, "disk_template": "file", "start": False,
        "disks": [{"size_mib": 4, "name": "root"}], "notes": "n", "protected": False, "settings": {"start_order": "3"}, "tags": ["a"],
        "project": "shop", "backend_parameters": {"auto_balance": "false"}, "login": {"user": "ann"}, "interfaces": [{"network": "own"}],
    }
    return [
        Sample("/3/cluster", "/3/cluster", changes=({"max_running_jobs": 30}, {"bin_time_s": 600})),
        Sample("/3/nodes/{node_name}", "/3/nodes/node3.demo", changes=({"parameters": {"spindle_count": "2"}}, {"parameters": {"spindle_count": "3"}})),
        Sample("/3/groups/{group_name}", "/3/groups/rack", "POST /3/groups", {"name": "rack", "allocation": "last_resort"},
               ({"allocation": "preferred"}, {"node_parameters": {"spindle_count": "2"}})),
        Sample("/3/users/{user_name}", "/3/users/ann", "POST /3/users", {"name": "ann", "password": PASSWORD, "right": "list"},
               ({"right": "read"}, {"right": "operate"})),
        Sample("/3/tokens/{token_id}", "/3/tokens/{token}", "POST /3/tokens", {"description": "ci", "right": "list", "user": "ann"}),
        Sample("/3/projects/{project_name}", "/3/projects/shop", "POST /3/projects",
               {"name": "shop", "settings": {"description": "d", "quota": {"vcpus": 9, "instances": 5}}}, ({"quota": {"vcpus": 8}}, {"description": "e"})),
        Sample("/3/projects/{project_name}/members/{user_name}", "/3/projects/shop/members/ann", "PUT /3/projects/shop/members/ann",
               {"role": "viewer"}, ({"role": "operator"}, {"role": "manager"})),
        Sample("/3/firewall/{rule_set_name}", "/3/firewall/web", "POST /3/firewall", {"name": "web", **rule("22")}, (rule("80"), rule("443"))),
        Sample("/3/networks/{network_name}", "/3/networks/lan", "POST /3/networks",
               {"name": "lan", "subnet": "10.1.0.0/24", "gateway": "10.1.0.1", "name_servers": ["10.1.0.2"], "mtu": 1400},
               ({"mtu": 1300}, {"search_domains": ["example.org"]})),
        Sample("/3/networks/{network_name}/groups/{group_name}", "/3/networks/lan/groups/default", "PUT /3/networks/lan/groups/default",
               {"mode": "routed", "link": "100"}, ({"mode": "routed", "link": "101"}, {"mode": "routed", "link": "102"})),
        Sample("/3/images/{image_name}", "/3/images/base", "POST /3/images", {"name": "base", "source": str(work / "images/base.img")}),
        Sample("/3/notifications/receivers/{receiver_name}", "/3/notifications/receivers/ops", "POST /3/notifications/receivers",
               {"name": "ops", "kind": "mail", "settings": mail}, ({"severity": "error"}, {"mail_to": ["c@example.org"]})),
        Sample("/3/repositories/{repository_name}", "/3/repositories/vault", "POST /3/repositories",
               {"name": "vault", "location": str(work / "vault"), "key": "ab" * 32, "settings": {"keep": {"last": 4, "daily": 2}}},
               ({"keep": {"last": 5}}, {"tag": "nightly"})),
        Sample(NAME, "/3/instances/web", "POST /3/instances", instance, ({"notes": "m"}, {"settings": {"start_delay": "5"}})),
        Sample(NAME + "/disks/{disk}", "/3/instances/web/disks/data", "POST /3/instances/web/disks", {"size_mib": 4, "name": "data"},
               ({"size_mib": 8}, {"size_mib": 12})),
        Sample(NAME + "/interfaces/{interface}", "/3/instances/web/interfaces/second", "POST /3/instances/web/interfaces",
               {"network": "lan", "ip": "10.1.0.9", "name": "second"}, ({"ip": "10.1.0.10"}, {"mac": "aa:00:00:00:00:07"})),
        Sample("/3/networks/{network_name}/forwards/{protocol}/{port}", "/3/networks/own/forwards/tcp/8080", "POST /3/networks/own/forwards",
               {"port": 8080, "instance": "web", "guest_port": 80}),
        Sample("/3/repositories/{repository_name}/backups/{backup_id}", "/3/repositories/vault/backups/{backup}", "POST /3/instances/web/backups",
               {"repository": "vault"}, ({"is_protected": True}, {"is_protected": False})),
        Sample(NAME + "/replica", "/3/instances/web/replica", "PATCH /3/instances/web/replica", {"node": "node3.demo", "interval_s": 3600},
               ({"interval_s": 1800}, {"max_loss_s": 90000})),
        Sample(NAME + "/snapshots/{snapshot_name}", "/3/instances/web/snapshots/first", "POST /3/instances/web/snapshots", {"name": "first"}),
    ]


def merged(old, change):
    if isinstance(old, dict) and isinstance(change, dict):
        return old | {key: merged(old.get(key), value) for key, value in change.items()}
    if isinstance(old, list) and isinstance(change, list) and len(old) == len(change):
        return [merged(*pair) for pair in zip(old, change)]
    return change


class Resources(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        for directory in ["vault", "images"]:
            (cls.work / directory).mkdir()
        (cls.work / "images/base.img").write_bytes(disk_content("base"))
        for node in cls.nodes.glob("node*/"):
            (node / "image-paths").write_text(f"{cls.work}/images\n")
        cls.api.run_job("POST /3/networks", {"name": "own", "is_private": True})

    def read(self, path):
        answer = self.api.call(f"GET {path}")
        self.assertEqual(answer.status, 200, answer.text)
        derived = DERIVED | ({"settings"} if path == "/3/cluster" else set())
        return {key: value for key, value in answer.json.items() if key not in derived}, answer.headers["ETag"]

    def test_every_resource_has_a_sample(self):
        changeable = {path for path, methods in PATHS.items() if methods.keys() & {"patch", "put", "delete"}}
        self.assertEqual(changeable - OTHERS, {sample.template for sample in samples(self.work)})

    def test_every_resource_follows_the_rules(self):
        for sample in samples(self.work):
            with self.subTest(sample.template):
                path = self.check_creation(sample) if sample.creation else sample.path
                schema = PATHS[sample.template]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
                jsonschema.validate(self.api.get(path), {**schema, "components": DESCRIPTION["components"]})
                if sample.changes:
                    self.check_changes(f"{'PATCH' if 'patch' in PATHS[sample.template] else 'PUT'} {path}", path, *sample.changes)

    def check_creation(self, sample):
        """What was written is read back, a job names what it has made, and a key is for one body. Returns the path."""
        key = {"Idempotency-Key": sample.template}
        job = self.api.complete(sample.creation, sample.body, headers=key)
        ids = {"token": "/3/tokens", "backup": "/3/repositories/vault/backups"}
        path = sample.path.format(**{name: self.api.column(list, "id")[0] for name, list in ids.items() if f"{{{name}}}" in sample.path})
        shown, _ = self.read(path)
        written = {name: value for name, value in sample.body.items() if name not in SECRETS}
        if "settings" not in shown:
            written |= written.pop("settings", {})
        self.assertEqual(shown, merged(shown, written))
        if job and sample.creation.startswith("POST"):
            self.assertIn(shown, [self.read(created["path"])[0] for created in job["created"]])
        other = sample.body | (sample.changes[0] if sample.creation[:4] != "POST" else self.other_body(sample.body))
        answer = self.api.call(sample.creation, other, headers=key)
        self.assertEqual((answer.status, answer.json.get("code")), (422, "idempotency_key_reused"), answer.text)
        return path

    @staticmethod
    def other_body(body):
        options = {"name": "other", "description": "other", "port": 8081, "repository": None}
        return next({name: value} for name, value in options.items() if name in body)

    def check_changes(self, request, path, first, second):
        """A change keeps all other fields, its repetition changes nothing, and a stale ETag is refused."""
        if path.endswith("/replica"):
            # Its first round changes the instance too.
            wait_until("the replica is complete", lambda: self.api.get(path)["as_of"] and all(self.api.column("/3/jobs", "ended")))
        before, stale = self.read(path)
        self.api.complete(request, first, headers={"If-Match": stale})
        after, current = self.read(path)
        self.assertEqual(after, merged(before, first))

        self.assertEqual(self.api.call(request, first).json, {"job": None, "changed": False})
        self.assertEqual(self.read(path)[0], after)

        answer = self.api.call(request, second, headers={"If-Match": stale})
        self.assertEqual((answer.status, answer.json.get("code")), (412, "changed_meanwhile"), answer.text)
        self.api.complete(request, second, headers={"If-Match": current})
        self.assertEqual(self.read(path)[0], merged(after, second))
