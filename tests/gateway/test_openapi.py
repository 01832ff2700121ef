"""Tests the committed OpenAPI document with a validator, two generators of clients, and Schemathesis."""

import json
import os
import shutil
import subprocess
import sys

import jsonschema
import openapi_spec_validator
from fixture import CLIENTS, DOCUMENT, ROOT, ClusterTestCase, Gateway, run, wait_until

HERE = ROOT / "tests/gateway"


class OpenApi(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.document = json.loads(DOCUMENT.read_text())
        cls.names = cls.create_one_of_each()
        plain = Gateway(cls.work, "--no-tls")
        cls.addClassCleanup(plain.stop)
        cls.api.add_account("robot", "write")
        cls.login = [f"http://127.0.0.1:{plain.port}", cls.api.add_token("robot", "write")]

    @classmethod
    def create_one_of_each(cls):
        """Returns a real value for each path parameter."""
        api = cls.api
        api.add_image("base")
        api.add_network("lan", "192.0.2.0/24")
        api.add_project("shop")
        api.add_account("ann", shop="manager")
        api.add_token("ann", "read")
        cls.add_repository("vault")
        job = api.create_with_disk("web", os="image:base", project="shop", interfaces=[{"network": "lan"}], start=False)
        api.create_with_disk("db")
        api.run_job("POST /3/instances/web/snapshots")
        api.run_job("POST /3/instances/web/backups")
        api.run_job("POST /3/firewall", {"name": "open", "rules": [{"direction": "in", "action": "accept"}]})
        api.run_job("POST /3/notifications/receivers", {"name": "chat", "kind": "heartbeat", "settings": {"url": "http://127.0.0.1:1/"}})
        workflow = api.change("POST /3/workflows/balance", {"moves": api.get("/3/groups/default/balance")["moves"]})["id"]
        wait_until("the workflow ends", lambda: api.get(f"/3/workflows/{workflow}")["ended"])
        api.create("deleted")
        api.run_job("DELETE /3/instances/deleted")
        return {
            "entry_uuid": api.column("/3/bin", "uuid")[0], "instance_name": "web", "disk": "0", "interface": "0", "snapshot_name": "snap1", "node_name": "node3.demo",
            "group_name": "default", "network_name": "lan", "rule_set_name": "open", "image_name": "base", "receiver_name": "chat",
            "repository_name": "vault", "backup_id": api.column("/3/instances/web/backups", "id")[0], "job_id": job["id"],
            "workflow_id": workflow, "project_name": "shop", "user_name": "ann", "token_id": api.column("/3/tokens", "id")[0],
            "protocol": "tcp", "port": "8080", "pool_name": "gpu",
        }

    def generate(self, *args, **options):
        process = subprocess.run(args, capture_output=True, text=True, check=False, timeout=600, **options)
        self.assertEqual((process.returncode, process.stderr), (0, ""), process.stdout)
        self.assertNotRegex(process.stdout, "(?i)warning|⚠")

    def test_the_document_is_valid_and_is_the_one_that_is_served(self):
        openapi_spec_validator.validate(self.document, cls=openapi_spec_validator.OpenAPIV31SpecValidator)
        self.assertTrue(self.api.get("/3/openapi.json") == self.document, "the program and the document are of different versions")

    def test_each_resource_can_be_read_and_fits_its_schema(self):
        def check(answer, operation):
            schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
            jsonschema.validate(answer, {**schema, "components": self.document["components"]})

        paths = self.document["paths"]
        readable = [path for path, methods in paths.items() if "get" in methods and "304" in methods["get"]["responses"]]
        self.assertGreater(len(readable), 30)
        # These need local disks, a private network and an IOMMU. `test_resources` and the lab read them.
        for path in (path for path in readable if not path.endswith(("/replica", "/{port}", "/{pool_name}"))):
            with self.subTest(path):
                check(self.api.get(path.format(**self.names), user="robot" if "/session/" in path else "admin"), paths[path]["get"])
        for verb in ["stop", "migrate"]:
            check(self.api.call(f"POST /3/instances/db/{verb}?plan=true").json, paths[f"/3/instances/{{instance_name}}/{verb}"]["post"])

    def test_a_python_client_runs_the_life_of_an_instance(self):
        env = {**os.environ, "PATH": f"{CLIENTS}/python/bin:{os.environ['PATH']}", "PYTHONPATH": str(self.work)}
        self.generate("openapi-python-client", "generate", "--path", DOCUMENT, "--meta", "none", "--fail-on-warning", cwd=self.work, env=env)
        run(sys.executable, HERE / "python_client.py", *self.login, env=env)

    def test_a_typescript_client_runs_the_life_of_an_instance(self):
        shutil.copy(HERE / "typescript/client.mts", self.work)
        (self.work / "node_modules").symlink_to(HERE / "typescript/node_modules")
        self.generate("node_modules/.bin/openapi-typescript", DOCUMENT, "-o", "schema.ts", cwd=self.work)
        self.generate("node_modules/typescript-7/bin/tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "client.mts", cwd=self.work)
        run("node", self.work / "client.mjs", *self.login)

    def test_schemathesis_finds_no_server_error_and_no_answer_outside_the_schema(self):
        env = {**os.environ, "PYTHONHASHSEED": "0"}
        result = json.loads(run(sys.executable, HERE / "fuzz.py", DOCUMENT, *self.login, json.dumps(self.names), cwd=self.work, env=env))
        for request, failure in result["failures"].items():
            with self.subTest(request):
                self.fail(failure)
        self.assertEqual(result["jobs"], [])
        self.assertGreater(result["statuses"].count(200), 100, "too few requests were valid")
