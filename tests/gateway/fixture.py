"""The test fixture: a cluster of three daemons with a gateway, shared by the tests of one class."""

import base64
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

PROGRAM = os.environ["GANTRY_TEST_PROGRAM"]
CLIENTS = pathlib.Path(os.environ.get("GANTRY_TEST_CLIENTS", ""))
ROOT = pathlib.Path(__file__).resolve().parents[2]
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

    def open(self, request, body=None, user="admin", password=PASSWORD, headers=None):
        """Sends a request, given as "METHOD PATH", and returns the open response."""
        if self.is_tls:
            tls_context = ssl._create_unverified_context()
            connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=tls_context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        default_headers = {"Content-Type": "application/json"}
        if user:
            default_headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
        connection.request(*request.split(" "), None if body is None else json.dumps(body), {**default_headers, **(headers or {})})
        return connection.getresponse()

    def call(self, *request, **options):
        with self.open(*request, **options) as response:
            return Response(response)

    def get(self, path, **options):
        answer = self.call(f"GET {path}", **options)
        assert answer.status == 200, (path, answer.status, answer.text)
        return answer.json

    def wait_for_job(self, job):
        return wait_until(f"job {job} ends", lambda: (state := self.get(f"/3/jobs/{job}"))["ended"] and state)

    def run_job(self, *request, **options):
        answer = self.call(*request, **options)
        assert answer.status == 202, (request, answer.status, answer.text)
        job = self.wait_for_job(answer.json["job"])
        assert job["status"] == "success", job
        return job

    def create(self, name, node="node2.demo", **extra):
        body = {"instance_name": name, "mode": "create", "pnode": node, "os_type": "noop", "beparams": SMALL,
                "disk_template": "diskless", "disks": [], "nics": [], **extra}
        return self.run_job("POST /3/instances", body)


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
        wait_until("all nodes report", lambda: all(node.get("mtotal") for node in nodes()))

    @classmethod
    def gantry(cls, *args, **options):
        return run(PROGRAM, *args, **options)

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

    def freeze(self, node):
        """Suspends the node's daemon until the test ends."""
        pid = self.daemon(node)
        os.kill(pid, signal.SIGSTOP)
        self.addCleanup(self.await_nodes)
        self.addCleanup(os.kill, pid, signal.SIGCONT)
        wait_until("the master misses it", lambda: self.api.get(f"/3/nodes/{node}.demo")["mtotal"] is None)
