"""Starts a cluster of real daemons and runs commands against it."""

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
# Longer than any command retries: 60 seconds for a submission, 120 for a job that it watches.
COMMAND_SECONDS = 240
# Each attempt to join waits up to two minutes for other jobs to end.
JOIN_SECONDS = 300
POLL_SECONDS = 0.1
# The systemd unit sets MALLOC_ARENA_MAX too.
ENVIRONMENT = {"GANTRY_DIALECT": "ganeti", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C", "MALLOC_ARENA_MAX": "1"}
BOUNDS = (
    "min:cpu-count=1,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/"
    "max:cpu-count=8,disk-count=16,disk-size=1T,memory-size=32G,nic-count=8,spindle-use=12"
)
HOOKS = ("instance-add", "instance-remove", "instance-start", "instance-stop", "instance-reboot")


class RoundError(Exception):
    """A failure that ends the current round."""


def eventually(what, poll, seconds):
    """Polls until `poll` returns a true value, and returns that value."""
    deadline = time.monotonic() + seconds
    while True:
        result = poll()
        if result:
            return result
        if time.monotonic() > deadline:
            raise RoundError(f"not within {seconds} seconds: {what}")
        time.sleep(POLL_SECONDS)


@dataclasses.dataclass
class CommandResult:
    """The exit code, output and duration of a command."""

    args: list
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
        return f"gantry {' '.join(self.args)} ended with {self.code} after {self.seconds:.1f} s: {self.err.strip()}"


class Node:
    """A daemon with its state directory and its log."""

    def __init__(self, number, work_dir, address):
        self.number = number
        self.name = f"node{number}.t"
        self.state_dir = os.path.join(work_dir, f"n{number}")
        self.log = os.path.join(work_dir, f"node{number}.log")
        self.clock = os.path.join(work_dir, f"clock{number}")
        self.hooks = os.path.join(work_dir, f"hooks{number}.log")
        self.address = address
        self.daemon = None
        # The node's current fault, and when its last fault was healed.
        self.fault = None
        self.healed_at = 0.0

    def read_log(self, begin):
        """Returns the daemon's log from this offset on."""
        with open(self.log, encoding="utf-8", errors="replace") as log:
            log.seek(begin)
            return log.read()


class Cluster:
    """A cluster whose nodes keep their files in one directory."""

    def __init__(self, program, work_dir, n_nodes, network, faketime):
        self.program = program
        self.work_dir = work_dir
        self.network = network
        self.faketime = faketime
        self.nodes = [Node(number, work_dir, network.address(number)) for number in range(1, n_nodes + 1)]
        self.is_mounted = network.can_cut
        # All running processes, so that `stop` also kills those that other threads have started.
        self.running = set()
        self.is_closed = False
        self.lock = threading.Lock()

    def create(self, has_guests):
        """Initializes the cluster and adds all nodes; returns when all of them vote."""
        for node in self.nodes:
            os.mkdir(node.state_dir, 0o700)
            if self.is_mounted:
                machines.mount_small(node.state_dir, machines.LONG_RUN_STATE_DIR_MIB if has_guests else machines.STATE_DIR_MIB)
            # The fake backends simulate hardware, so keep their files off the disk that the tool fills up.
            outside = f"{node.state_dir}.fake"
            os.mkdir(outside)
            os.symlink(outside, os.path.join(node.state_dir, "fake"))
        os.mkdir(os.path.join(self.work_dir, "shared"))
        first = self.nodes[0]
        self.must_succeed(first, [
            "cluster", "init", "--node-name", first.name, "--address", first.address,
            "--candidate-pool-size", str(len(self.nodes)), "--enabled-hypervisors", "fake,kvm" if has_guests else "fake", "-B", "memory=128",
            "--enabled-disk-templates", "fake,file,sharedfile,diskless", "--ipolicy-bounds-specs", BOUNDS,
            "--shared-file-storage-dir", os.path.join(self.work_dir, "shared"),
            "--file-storage-dir", os.path.join(self.work_dir, "disks"), "--master-ip", "none", "cluster.t",
        ])
        self.install_hooks(first)
        self.start(first)
        for node in self.nodes[1:]:
            self.join(node, [])
            self.install_hooks(node)
        self.wait_voters()

    def join(self, node, options):
        """Joins a node with a new token, and starts its daemon."""
        other = next(other for other in self.nodes if other is not node and not other.fault)
        token = self.must_succeed(other, ["node", "add", "--json", *options, node.name]).document["token"]
        args = self.network.command_prefix(node.number) + [self.program, "join", "--address", node.address]

        def try_join():
            joined = self.execute(args + ["--state-dir", node.state_dir, token], "join")
            # The cluster rejects the node if other jobs run for too long, and asks for a retry.
            if joined.code != 0 and "run the same command again" not in joined.err:
                raise RoundError(str(joined))
            return joined.code == 0

        eventually(f"{node.name} joins", try_join, JOIN_SECONDS)
        self.start(node)

    def install_hooks(self, node):
        """Installs hooks that log each run, to detect a job that runs a hook twice."""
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
        def all_nodes_vote(node):
            info = self.command(node, ["cluster", "info"]).document or {}
            return len(info.get("raft_members", {}).get("voters", [])) == len(self.nodes)

        for node in self.nodes:
            eventually(f"{node.name} answers that all nodes vote", lambda node=node: all_nodes_vote(node), 120)

    def launch(self, node):
        """Starts a daemon and does not wait for it."""
        env = dict(ENVIRONMENT)
        if self.faketime:
            # The file is read at most once per second, so the daemon does not slow down.
            env |= {"LD_PRELOAD": self.faketime, "FAKETIME_TIMESTAMP_FILE": node.clock, "NO_FAKE_STAT": "1",
                    "FAKETIME_CACHE_DURATION": "1", "DONT_FAKE_MONOTONIC": "1",
                    "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
            self.set_clock(node, 0)
        args = self.network.command_prefix(node.number) + [self.program, "daemon", "--state-dir", node.state_dir]
        with open(node.log, "ab") as log:
            node.daemon = self.spawn(args, env, stdout=log, stderr=log)

    def spawn(self, argv, env, **options):
        """Starts a process that `stop` will kill."""
        with self.lock:
            if self.is_closed:
                raise RoundError("the cluster is closed")
            # With a session of its own, its niceness would have no effect; see autogroups in sched(7).
            process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, env=env, process_group=0, **options)
            self.running.add(process)
            return process

    def forget(self, process):
        """Stops tracking a process that has ended, and removes its leftover files."""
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

        def is_ready():
            self.check_running(node)
            return os.path.exists(endpoint)

        eventually(f"the daemon of {node.name} answers", is_ready, START_SECONDS)

    def check_running(self, node):
        """Raises an error if the daemon has exited."""
        if node.daemon.poll() is not None:
            last = node.read_log(0).splitlines()[-1:]
            raise RoundError(f"the daemon of {node.name} ended with {node.daemon.returncode}: {''.join(last)}")

    def signal(self, node, number):
        """Sends a signal to a daemon, which must be running."""
        self.check_running(node)
        node.daemon.send_signal(number)

    def kill(self, node):
        """Kills a daemon at once."""
        self.signal(node, signal.SIGKILL)
        node.daemon.wait(STOP_SECONDS)
        self.forget(node.daemon)

    def execute(self, argv, *shown, seconds=COMMAND_SECONDS):
        """Runs a program as a user would, with a timeout."""
        begin = time.monotonic()
        # Only daemons get the fake clock; commands must not see it.
        process = self.spawn(argv, ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                             errors="replace")
        try:
            out, err = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            out, err = process.communicate()
            err += f"(no end within {seconds} seconds)"
        self.forget(process)
        return CommandResult(list(shown), process.returncode, out, err, time.monotonic() - begin)

    def command(self, node, args, seconds=COMMAND_SECONDS):
        """Runs a gantry command with --json against a node."""
        argv = [self.program, *args, "--json", "--state-dir", node.state_dir]
        return self.execute(argv, *args, seconds=seconds)

    def must_succeed(self, node, args):
        """Like `command`, but raises an error if the command fails."""
        answer = self.command(node, args)
        if answer.code != 0:
            raise RoundError(str(answer))
        return answer

    def stop(self, keep):
        """Kills all processes of this cluster. With `keep`, its files are preserved."""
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
