"""A cluster of three daemons with a gateway, for one class of tests."""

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


def until(what, check, seconds=60):
    """Returns the first true result of `check`."""
    end = time.monotonic() + seconds
    while not (result := check()):
        if time.monotonic() > end:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(0.05)
    return result


def run(*words, codes=(0,), **options):
    done = subprocess.run([str(it) for it in words], capture_output=True, text=True, check=False, timeout=600, **options)
    if done.returncode not in codes:
        raise AssertionError(f"{words} has ended with {done.returncode}:\n{done.stdout[-9000:]}{done.stderr[-3000:]}")
    return done.stdout


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


class Answer:
    def __init__(self, response):
        self.status, self.headers, self.text = response.status, response.headers, response.read().decode()

    @property
    def json(self):
        return json.loads(self.text)


class Gateway:
    def __init__(self, work, *options, env=None):
        self.directory, self.log = work / "gateway", work / f"gateway-{time.monotonic_ns()}.log"
        self.is_tls = "--no-tls" not in options
        words = [PROGRAM, "gateway", "run", "--directory", self.directory, "--listen", "127.0.0.1:0", *options]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(words, stderr=log, env={**os.environ, **(env or {})})
        self.port = self.port_of("http")
        self.url = f"http{'s' * self.is_tls}://localhost:{self.port}"

    def port_of(self, service):
        def found():
            assert self.process.poll() is None, self.log.read_text()
            return re.search(rf"serving {service}.*127.0.0.1:(\d+)", self.log.read_text())

        return int(until(f"{service} listens", found)[1])

    def stop(self):
        self.process.terminate()
        assert self.process.wait(30) == 0 and "panicked" not in self.log.read_text(), self.log.read_text()

    def open(self, request, body=None, user="admin", password=PASSWORD, headers=None):
        """`request` is the method and the path."""
        if self.is_tls:
            trust = ssl._create_unverified_context()
            line = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=trust)
        else:
            line = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        own = {"Content-Type": "application/json"}
        if user:
            own["Authorization"] = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
        line.request(*request.split(" "), None if body is None else json.dumps(body), {**own, **(headers or {})})
        return line.getresponse()

    def call(self, *request, **options):
        with self.open(*request, **options) as response:
            return Answer(response)

    def get(self, path, **options):
        answer = self.call(f"GET {path}", **options)
        assert answer.status == 200, (path, answer.status, answer.text)
        return answer.json

    def ended(self, job):
        return until(f"job {job} ends", lambda: (it := self.get(f"/3/jobs/{job}"))["ended"] and it)

    def do(self, *request, **options):
        answer = self.call(*request, **options)
        assert answer.status == 202, (request, answer.status, answer.text)
        job = self.ended(answer.json["job"])
        assert job["status"] == "success", job
        return job

    def create(self, name, node="node2.demo", **more):
        body = {"instance_name": name, "mode": "create", "pnode": node, "os_type": "noop", "beparams": SMALL,
                "disk_template": "diskless", "disks": [], "nics": [], **more}
        return self.do("POST /3/instances", body)


def events(response):
    """The type, the data and the last id before each event of a stream; an id alone has the type None."""
    fields, last = {}, None
    for line in response:
        name, _, value = line.decode().rstrip("\n").partition(": ")
        if name:
            fields[name] = value
        elif fields.keys() - {":"}:
            last = fields.get("id", last)
            yield fields.get("event"), json.loads(fields.get("data", "null")), last
            fields = {}


class Rig(unittest.TestCase):
    maxDiff = None
    # For the daemons and the gateway.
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
            until("a master answers", lambda: run(PROGRAM, "cluster", "getmaster", codes=range(20)))
        (cls.work / "gateway").mkdir()
        (cls.work / "gateway/users").write_text("".join(f"{name} {PASSWORD} {it}\n" for name, it in USERS.items()))
        cls.api = Gateway(cls.work, *cls.options(), env=cls.environment)
        cls.addClassCleanup(lambda: cls.api.stop())
        cls.await_nodes()

    @classmethod
    def await_nodes(cls):
        nodes = lambda: cls.api.call("GET /3/nodes").json.get("items", [{}])
        until("all nodes report", lambda: all(it.get("mtotal") for it in nodes()))

    @classmethod
    def gantry(cls, *words, **options):
        return run(PROGRAM, *words, **options)

    @classmethod
    def boot_guest(cls, name, *more):
        """The demo's guest under QEMU, on shared storage."""
        cls.gantry("cluster", "modify", "--enabled-hypervisors", "fake,kvm")
        for node in cls.nodes.glob("node*/"):
            (node / "image-paths").write_text(f"{ROOT}/hv/guest\n")
        cls.addClassCleanup(cls.gantry, "instance", "remove", "-f", "--shutdown-timeout", 0, name)
        cls.gantry("instance", "add", "-n", "node2.demo", "--no-nics", "-B", "maxmem=32,minmem=32", "-t", "sharedfile",
                   "-s", "2M", "-H", "kvm", *more, "-O", f"os-image={ROOT}/hv/guest/tiny.img", name)

    @classmethod
    def daemon(cls, node):
        return int(run("pgrep", "-xf", f"{PROGRAM} daemon --state-dir {cls.nodes / node}"))

    def freeze(self, node):
        """The node does not answer until the test ends."""
        pid = self.daemon(node)
        os.kill(pid, signal.SIGSTOP)
        self.addCleanup(self.await_nodes)
        self.addCleanup(os.kill, pid, signal.SIGCONT)
        until("the master misses it", lambda: self.api.get(f"/3/nodes/{node}.demo")["mtotal"] is None)
