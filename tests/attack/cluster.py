"""A cluster of real daemons, and the commands that users give to it."""

import contextlib
import dataclasses
import json
import os
import signal
import subprocess
import threading
import time

import machines

# A daemon answers in less than a second; a busy machine can need much longer.
START_SECONDS = 90
STOP_SECONDS = 30
# Longer than any command repeats its question: 60 seconds for a submission, 120 for a job that it watches.
COMMAND_SECONDS = 240
# One attempt waits for up to two minutes until other jobs have ended.
JOIN_SECONDS = 300
POLL_SECONDS = 0.1
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C"}
BOUNDS = (
    "min:cpu-count=1,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/"
    "max:cpu-count=8,disk-count=16,disk-size=1T,memory-size=32G,nic-count=8,spindle-use=12"
)
HOOKS = ("instance-add", "instance-remove", "instance-start", "instance-stop", "instance-reboot")


class Trouble(Exception):
    """Something that must not happen, and that ends the present round."""


def eventually(what, look, seconds):
    """Looks until `look` returns something true."""
    deadline = time.monotonic() + seconds
    while True:
        found = look()
        if found:
            return found
        if time.monotonic() > deadline:
            raise Trouble(f"not within {seconds} seconds: {what}")
        time.sleep(POLL_SECONDS)


@dataclasses.dataclass
class Answer:
    """What a command printed, and how long it took."""

    words: list
    code: int
    out: str
    err: str
    seconds: float

    @property
    def document(self):
        """The JSON document, if the command printed one."""
        try:
            return json.loads(self.out)
        except ValueError:
            return None

    def __str__(self):
        return f"gantry {' '.join(self.words)} ended with {self.code} after {self.seconds:.1f} s: {self.err.strip()}"


class Node:
    """A daemon with its state directory and its log."""

    def __init__(self, number, place, address):
        self.number = number
        self.name = f"node{number}.t"
        self.state_dir = os.path.join(place, f"n{number}")
        self.log = os.path.join(place, f"node{number}.log")
        self.clock = os.path.join(place, f"clock{number}")
        self.hooks = os.path.join(place, f"hooks{number}.log")
        self.address = address
        self.daemon = None
        # The fault that this node has now, and when it last had one.
        self.fault = None
        self.healed_at = 0.0

    def read_log(self, begin):
        """What the daemon has logged after this position."""
        with open(self.log, encoding="utf-8", errors="replace") as log:
            log.seek(begin)
            return log.read()


class Cluster:
    """Some nodes in a directory."""

    def __init__(self, program, place, n_nodes, network, faketime):
        self.program = program
        self.place = place
        self.network = network
        self.faketime = faketime
        self.nodes = [Node(number, place, network.address(number)) for number in range(1, n_nodes + 1)]
        self.is_mounted = network.can_cut
        # Everything that runs, so that `stop` misses nothing that another thread starts.
        self.running = set()
        self.is_closed = False
        self.lock = threading.Lock()

    def create(self):
        """Initializes the cluster and adds all nodes; returns when all of them vote."""
        for node in self.nodes:
            os.mkdir(node.state_dir, 0o700)
            if self.is_mounted:
                machines.mount_small(node.state_dir)
            # The fakes stand for machines, not for files of the daemon: they do not suffer from a full disk.
            outside = f"{node.state_dir}.fake"
            os.mkdir(outside)
            os.symlink(outside, os.path.join(node.state_dir, "fake"))
        first = self.nodes[0]
        self.must(first, [
            "cluster", "init", "--node-name", first.name, "--address", first.address,
            "--candidate-pool-size", str(len(self.nodes)), "--enabled-hypervisors", "fake", "-B", "memory=128",
            "--enabled-disk-templates", "fake,file,diskless", "--ipolicy-bounds-specs", BOUNDS,
            "--file-storage-dir", os.path.join(self.place, "disks"), "--master-ip", "none", "cluster.t",
        ])
        self.install_hooks(first)
        self.start(first)
        for node in self.nodes[1:]:
            self.join(node, [])
            self.install_hooks(node)
        self.wait_voters()

    def join(self, node, options):
        """Lets a node join with a new token, and starts its daemon."""
        other = next(other for other in self.nodes if other is not node and not other.fault)
        token = self.must(other, ["node", "add", "--json", *options, node.name]).document["token"]
        words = self.network.through(node.number) + [self.program, "join", "--address", node.address]

        def joins():
            joined = self.execute(words + ["--state-dir", node.state_dir, token], "join")
            # The cluster refuses a node if other jobs run for too long, and says that it may try again.
            if joined.code != 0 and "run the same command again" not in joined.err:
                raise Trouble(str(joined))
            return joined.code == 0

        eventually(f"{node.name} joins", joins, JOIN_SECONDS)
        self.start(node)

    def install_hooks(self, node):
        """Scripts that note each of their runs: the same job must not run one of them twice."""
        for hook in HOOKS:
            for phase in ("pre", "post"):
                directory = os.path.join(node.state_dir, "hooks", f"{hook}-{phase}.d")
                os.makedirs(directory)
                script = os.path.join(directory, "note")
                with open(script, "w", encoding="utf-8") as file:
                    file.write(f'#!/bin/sh\necho "{hook} {phase} $GANETI_OP_TARGET" >>{node.hooks}\n')
                os.chmod(script, 0o755)

    def wait_voters(self):
        """Waits until every daemon answers and all nodes vote."""
        def all_vote(node):
            info = self.ask(node, ["cluster", "info"]).document or {}
            return len(info.get("holders", {}).get("voters", [])) == len(self.nodes)

        for node in self.nodes:
            eventually(f"{node.name} answers that all nodes vote", lambda node=node: all_vote(node), 120)

    def launch(self, node):
        """Starts a daemon and does not wait for it."""
        env = dict(ENVIRONMENT)
        if self.faketime:
            # The file is read at most once per second, so the daemon does not slow down.
            env |= {"LD_PRELOAD": self.faketime, "FAKETIME_TIMESTAMP_FILE": node.clock, "NO_FAKE_STAT": "1",
                    "FAKETIME_CACHE_DURATION": "1", "DONT_FAKE_MONOTONIC": "1",
                    "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
            self.set_clock(node, 0)
        words = self.network.through(node.number) + [self.program, "daemon", "--state-dir", node.state_dir]
        with open(node.log, "ab") as log:
            node.daemon = self.spawn(words, env, stdout=log, stderr=log)

    def spawn(self, argv, env, **options):
        """Starts a program that ends with this cluster."""
        with self.lock:
            if self.is_closed:
                raise Trouble("the cluster is closed")
            process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, env=env, start_new_session=True, **options)
            self.running.add(process)
            return process

    def forget(self, process):
        """Notes that a program has ended, and removes what it left."""
        with self.lock:
            self.running.discard(process)
        # libfaketime leaves these if its process is killed.
        for name in ("faketime_shm_", "sem.faketime_sem_"):
            with contextlib.suppress(FileNotFoundError):
                os.remove(f"/dev/shm/{name}{process.pid}")

    def set_clock(self, node, seconds):
        """Sets how far the wall clock of a daemon is ahead."""
        with open(f"{node.clock}.new", "w", encoding="ascii") as file:
            file.write(f"{seconds:+d}\n")
        os.rename(f"{node.clock}.new", node.clock)

    def start(self, node):
        """Starts a daemon and waits until it answers commands."""
        endpoint = os.path.join(node.state_dir, "endpoint")
        if os.path.exists(endpoint):
            os.remove(endpoint)
        self.launch(node)

        def answers():
            self.check_runs(node)
            return os.path.exists(endpoint)

        eventually(f"the daemon of {node.name} answers", answers, START_SECONDS)

    def check_runs(self, node):
        """No daemon may end by itself."""
        if node.daemon.poll() is not None:
            last = node.read_log(0).splitlines()[-1:]
            raise Trouble(f"the daemon of {node.name} ended with {node.daemon.returncode}: {''.join(last)}")

    def signal(self, node, number):
        """Sends a signal to a daemon, which must be running."""
        self.check_runs(node)
        node.daemon.send_signal(number)

    def kill(self, node):
        """Kills a daemon at once."""
        self.signal(node, signal.SIGKILL)
        node.daemon.wait(STOP_SECONDS)
        self.forget(node.daemon)

    def execute(self, argv, *shown, seconds=COMMAND_SECONDS):
        """Runs a program as a user would, with a limit on its time."""
        begin = time.monotonic()
        # A command must not see the faked clock: it belongs to the daemon only.
        process = self.spawn(argv, ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                             errors="replace")
        try:
            out, err = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            out, err = process.communicate()
            err += f"(no end within {seconds} seconds)"
        self.forget(process)
        return Answer(list(shown), process.returncode, out, err, time.monotonic() - begin)

    def ask(self, node, words, seconds=COMMAND_SECONDS):
        """Runs a command on the machine of a node; it prints JSON."""
        argv = [self.program, *words, "--json", "--state-dir", node.state_dir]
        return self.execute(argv, *words, seconds=seconds)

    def must(self, node, words):
        """The same for a command that must succeed."""
        answer = self.ask(node, words)
        if answer.code != 0:
            raise Trouble(str(answer))
        return answer

    def stop(self, keep):
        """Ends everything that this cluster started. With `keep` its files stay."""
        with self.lock:
            self.is_closed = True
            running = list(self.running)
        for process in running:
            if process.poll() is None:
                process.kill()
        for process in running:
            process.wait(STOP_SECONDS)
            self.forget(process)
        for node in self.nodes:
            if self.is_mounted and os.path.ismount(node.state_dir):
                machines.unmount(node.state_dir, keep)
        self.network.close()
