"""The test fixture: a cluster of three daemons with a gateway, shared by the tests of one class."""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import re
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
from collections.abc import Iterator

PROGRAM = os.environ["GANTRY_TEST_PROGRAM"]
# The tests read the output of commands in Ganeti's dialect, where it is fixed.
os.environ["GANTRY_DIALECT"] = "ganeti"
CLIENTS = pathlib.Path(os.environ.get("GANTRY_TEST_CLIENTS", ""))
ROOT = pathlib.Path(__file__).resolve().parents[2]
DOCUMENT = ROOT / "transport/api/openapi.json"
MIB = 1 << 20
PASSWORD = "correct-horse"
USERS = {"admin": "write", "operator": "operate", "reader": "read", "lister": "list", "tenant": "operate:tag=owner:ann"}
SMALL = {"minmem": 32, "maxmem": 32}


def wait_until(what, check, seconds=60):
    """Polls `check` until it returns a true value, and returns that value."""
    end = time.monotonic() + seconds
    while not (result := check()):
        if time.monotonic() > end:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(0.05)
    return result


def run(*args, codes=(0,), **options):
    process = subprocess.run([str(word) for word in args], capture_output=True, text=True, check=False, timeout=600, **options)
    if process.returncode not in codes:
        raise AssertionError(f"{args} has ended with {process.returncode}:\n{process.stdout[-9000:]}{process.stderr[-3000:]}")
    return process.stdout


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def disk_content(word):
    """A boot sector, from which `read_disk` gets the word back."""
    return word.encode().ljust(510, b"\0") + b"\x55\xaa"


def code_blocks(page, language):
    """The fenced blocks of a page of the manual."""
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)


class Response:
    def __init__(self, response):
        self.status, self.headers, self.text = response.status, response.headers, response.read().decode()

    @property
    def json(self):
        return json.loads(self.text)


class Gateway:
    def __init__(self, work, *options, env=None):
        self.directory, self.log = work / "gateway", work / f"gateway-{time.monotonic_ns()}.log"
        self.is_tls = "--no-tls" not in options
        args = [PROGRAM, "gateway", "run", "--directory", self.directory, "--listen", "127.0.0.1:0", *options]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(args, stderr=log, env={**os.environ, **(env or {})})
        self.port = self.port_of("http")
        self.url = f"http{'s' * self.is_tls}://localhost:{self.port}"

    def port_of(self, service):
        def find_port():
            assert self.process.poll() is None, self.log.read_text()
            return re.search(rf"serving {service}.*127.0.0.1:(\d+)", self.log.read_text())

        return int(wait_until(f"{service} listens", find_port)[1])

    def stop(self):
        self.process.terminate()
        assert self.process.wait(30) == 0 and "panicked" not in self.log.read_text(), self.log.read_text()

    def open(self, request, body=None, user="admin", password=PASSWORD, headers=None, token=None):
        """Sends a request, given as "METHOD PATH", and returns the open response. An iterator is sent in chunks."""
        if self.is_tls:
            tls_context = ssl._create_unverified_context()
            connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=tls_context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        default_headers = {"Content-Type": "application/json"}
        if token:
            default_headers["Authorization"] = f"Bearer {token}"
        elif user:
            default_headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
        if not isinstance(body, None | bytes | Iterator):
            body = json.dumps(body)
        try:
            connection.request(*request.split(" "), body, {**default_headers, **(headers or {})})
        except Exception:
            connection.close()
            raise
        return connection.getresponse()

    def call(self, *request, **options):
        with self.open(*request, **options) as response:
            return Response(response)

    def get(self, path, **options):
        answer = self.call(f"GET {path}", **options)
        assert answer.status == 200, (path, answer.status, answer.text)
        return answer.json

    def items(self, path, **options):
        return self.get(path, **options)["items"]

    def column(self, path, field="name", **options):
        return [item[field] for item in self.items(path, **options)]

    def change(self, *request, **options):
        """Makes a change that is not a job."""
        answer = self.call(*request, **options)
        assert answer.status in [200, 204] or (answer.status == 202 and not answer.json["job"]), (request, answer.status, answer.text)
        return answer.json if answer.text else None

    def wait_for_job(self, job):
        return wait_until(f"job {job} ends", lambda: (state := self.get(f"/3/jobs/{job}"))["ended"] and state)

    def run_job(self, *request, **options):
        answer = self.call(*request, **options)
        assert answer.status == 202, (request[0], answer.status, answer.text)
        job = self.wait_for_job(answer.json["job"])
        assert job["status"] == "success", (job["title"], [op["error"] for op in job["ops"]])
        return job

    def complete(self, *request, **options):
        """Makes any change, and returns its job; None if it needs none."""
        answer = self.call(*request, **options)
        assert answer.status in [200, 202], (request[0], answer.status, answer.text)
        job = answer.json.get("job") and self.wait_for_job(answer.json["job"])
        for done in [job, *map(self.wait_for_job, job["follow_ups"])] if job else []:
            assert done["status"] == "success", (done["title"], [op["error"] for op in done["ops"]])
        return job

    def create(self, name, node="node2.demo", **extra):
        """Creates a small running instance. `extra` has further fields of `NewInstance`."""
        body = {"name": name, "node": node, "os": "noop", "memory_mib": 32, "disk_template": "diskless", **extra}
        return self.run_job("POST /3/instances", body)

    def create_with_disk(self, name, node="node2.demo", **extra):
        return self.create(name, node, **{"disk_template": "sharedfile", "disks": [{"size_mib": 4}], **extra})

    def add_image(self, name):
        self.run_job(f"PUT /3/images/{name}", disk_content(name), headers={"Content-Type": "application/octet-stream"})

    def add_network(self, name, subnet):
        """Use it only for fake guests, which leave this machine's network alone."""
        self.run_job("POST /3/networks", {"name": name, "subnet": subnet})
        self.run_job(f"PUT /3/networks/{name}/groups/default", {"mode": "routed", "link": "100"})

    def add_account(self, name, right=None, **roles):
        """Adds a user to the cluster. `roles` has the user's role in each project."""
        self.change("POST /3/users", {"name": name, "password": PASSWORD, "right": right})
        for project, role in roles.items():
            self.change(f"PUT /3/projects/{project}/members/{name}", {"role": role})

    def add_project(self, name, **settings):
        self.change("POST /3/projects", {"name": name, "settings": settings})

    def add_token(self, user, right, **extra):
        return self.change("POST /3/tokens", {"description": "test", "user": user, "right": right, **extra})["secret"]

    @contextlib.contextmanager
    def paused_jobs(self, *predicates):
        """Holds back all new jobs that match, and releases them together."""
        rule = {"priority": 0, "action": "PAUSE", "reason": [], "predicates": [["jobid", [">", "id", "watermark"]], *predicates]}
        uuid = self.change("POST /2/filters", rule)
        try:
            yield
        finally:
            self.change(f"DELETE /2/filters/{uuid}")


def events(response):
    """Yields the type, the data and the latest ID of each server-sent event. A bare ID has the type None."""
    fields, last = {}, None
    for line in response:
        name, _, value = line.decode().rstrip("\n").partition(": ")
        if name:
            fields[name] = value
        elif fields.keys() - {":"}:
            last = fields.get("id", last)
            yield fields.get("event"), json.loads(fields.get("data", "null")), last
            fields = {}


class ClusterTestCase(unittest.TestCase):
    maxDiff = None
    # Extra environment variables for the daemons and the gateway.
    environment = {}

    @classmethod
    def options(cls):
        return []

    @classmethod
    def setUpClass(cls):
        cls.work = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="gw")))
        cls.nodes = cls.work / "v"
        os.environ["GANTRY_STATE_DIR"] = str(cls.nodes / "node1")
        run(PROGRAM, "debug", "vcluster-setup", "-c", 3, cls.nodes)
        cls.addClassCleanup(run, cls.nodes / "stop-all")
        if cls.environment:
            run(cls.nodes / "stop-all")
            run(cls.nodes / "start-all", env={**os.environ, **cls.environment})
            wait_until("a master answers", lambda: run(PROGRAM, "cluster", "getmaster", codes=range(20)))
        (cls.work / "gateway").mkdir()
        (cls.work / "gateway/users").write_text("".join(f"{name} {PASSWORD} {rights}\n" for name, rights in USERS.items()))
        cls.api = Gateway(cls.work, *cls.options(), env=cls.environment)
        cls.addClassCleanup(lambda: cls.api.stop())
        cls.await_nodes()

    @classmethod
    def await_nodes(cls):
        nodes = lambda: cls.api.call("GET /3/nodes").json.get("items", [{}])
        wait_until("all nodes report", lambda: all(node.get("memory_mib") for node in nodes()))

    @classmethod
    def gantry(cls, *args, **options):
        return run(PROGRAM, *args, **options)

    def new_gantry(self, *args, code=0):
        """Runs a command in the dialect of `gantry`, and returns all that it prints."""
        process = subprocess.run([PROGRAM, *map(str, args)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL,
                                 text=True, check=False, timeout=600, env={**os.environ, "GANTRY_DIALECT": "gantry"})
        self.assertEqual(process.returncode, code, process.stdout)
        return process.stdout

    def assert_command_fails(self, reason, *args):
        process = subprocess.run([PROGRAM, *args], capture_output=True, text=True, check=False, timeout=600)
        self.assertEqual(process.returncode, 1)
        self.assertIn(reason, process.stderr)

    @classmethod
    def boot_guest(cls, name, *extra):
        """Boots the tiny guest under QEMU, on shared storage."""
        cls.gantry("cluster", "modify", "--enabled-hypervisors", "fake,kvm")
        for node in cls.nodes.glob("node*/"):
            (node / "image-paths").write_text(f"{ROOT}/hv/guest\n")
        cls.addClassCleanup(cls.gantry, "instance", "remove", "-f", "--shutdown-timeout", 0, name)
        cls.gantry("instance", "add", "-n", "node2.demo", "--no-nics", "-B", "maxmem=32,minmem=32", "-t", "sharedfile",
                   "-s", "2M", "-H", "kvm", *extra, "-O", f"os-image={ROOT}/hv/guest/tiny.img", name)

    @classmethod
    def daemon(cls, node):
        return int(run("pgrep", "-xf", f"{PROGRAM} daemon --state-dir {cls.nodes / node}"))

    @classmethod
    def add_repository(cls, name):
        (cls.work / name).mkdir()
        cls.api.run_job("POST /3/repositories", {"name": name, "location": str(cls.work / name), "key": bytes(range(32)).hex()})

    def disk_file(self, instance, index=0):
        uuid = self.api.column(f"/3/instances/{instance}/disks", "uuid")[index]
        [path] = self.nodes.glob(f"*/{instance}/{uuid}*")
        return path

    def read_disk(self, instance):
        return self.disk_file(instance).read_bytes()[:510].rstrip(b"\0").decode()

    def write_disk(self, instance, word):
        with self.disk_file(instance).open("r+b") as disk:
            disk.write(disk_content(word))

    def assert_fields(self, actual, **expected):
        self.assertEqual({name: actual[name] for name in expected}, expected, actual)

    def assert_refused(self, request, body, status, pointer=None, **options):
        """Checks the problem in the answer, and that no job was submitted."""
        jobs = lambda: {job["id"] for job in self.api.items("/3/jobs?limit=5") if (job["user"] or "").endswith("@api")}
        before = jobs()
        answer = self.api.call(request, body, **options)
        self.assertEqual(answer.headers["Content-Type"], "application/problem+json", (answer.status, answer.text))
        self.assertEqual((answer.status, answer.json["pointer"]), (status, pointer), answer.text)
        self.assertLessEqual(jobs(), before)

    def freeze(self, node):
        """Suspends the node's daemon until the test ends."""
        pid = self.daemon(node)
        os.kill(pid, signal.SIGSTOP)
        self.addCleanup(self.await_nodes)
        self.addCleanup(os.kill, pid, signal.SIGCONT)
        wait_until("the master misses it", lambda: self.api.get(f"/3/nodes/{node}.demo")["memory_mib"] is None)
