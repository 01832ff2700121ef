"""Injects faults that a seeded RNG chooses, and heals each after a few seconds."""

import os
import random
import shutil
import signal
import socket
import subprocess
import threading
import time

from cluster import COMMAND_SECONDS, ENVIRONMENT, POLL_SECONDS, START_SECONDS, RoundError, eventually

# The maximum duration of a fault. It exceeds the clients' timeout of 10 seconds per attempt.
FAULT_SECONDS = 12
# Clock offsets. Certificates are backdated by a day, so a clock must be behind by less than that.
CLOCK_OFFSETS = (-20 * 3600, -600, 90, 3600, 26 * 3600, 10 * 24 * 3600)
N_QUERIES = 150
N_CONNECTIONS = 200
# A node that was killed, frozen or cut off must answer again after this time.
HEALED_SECONDS = 120
# libfaketime can take two seconds to reread its file.
CLOCK_LAG_SECONDS = 2.1
# A node rejoins only after the jobs that wait for it have failed, which takes 10 seconds each.
READD_SECONDS = 40
# The faults that end a daemon or its actors.
ENDING = ("kill", "emptied-file", "full-disk")
FILES_TO_EMPTY = ("log/raft.redb", "agent.redb")

# After logging one of these lines, a daemon restarts automatically.
DISK_FAILURE_LINES = ("the disk of the log has failed", "could not restart the node yet")


def missing_requirement(kind, capabilities):
    """Returns why a fault cannot be injected on this machine, or None if it can."""
    needs = {
        "one-way": ("namespaces", "nft"),
        "full-disk": ("namespaces",),
        "clock": ("faketime",),
    }
    texts = {
        "namespaces": "it needs root, the right to make namespaces and the Debian package iproute2",
        "nft": "it needs the Debian package nftables",
        "faketime": "it needs the Debian package libfaketime",
    }
    return next((texts[need] for need in needs.get(kind, ()) if not capabilities[need]), None)


class Faults:
    """Injects faults into a cluster, while keeping a majority of its nodes healthy."""

    def __init__(self, cluster, kinds, seed, findings, log_event, steady_nodes):
        self.cluster = cluster
        self.steady_nodes = steady_nodes
        # Shared with the whole run, which stops at the first finding.
        self.findings = findings
        self.random = random.Random(f"{seed} faults")
        self.kinds = kinds
        self.stop_event = threading.Event()
        self.log_event = log_event
        # The kind of each fault and the name of its node.
        self.injected = []
        n_nodes = len(cluster.nodes)
        # The node of a single-node cluster may fail too: nothing is acknowledged meanwhile.
        self.concurrent_max = max(1, (n_nodes - 1) // 2)
        self.injectors = {
            "kill": self.kill, "freeze": self.freeze, "one-way": self.one_way, "full-disk": self.full_disk,
            "emptied-file": self.emptied_file, "clock": self.clock, "readers": self.readers,
            "master-failover": self.master_failover,
        }

    def run(self, seconds):
        """Injects faults for some time, then waits until all of them are healed."""
        deadline = time.monotonic() + seconds
        threads, pending = [], []
        while time.monotonic() < deadline and not self.stop_event.is_set():
            if not pending:
                pending = self.random.sample(self.kinds, len(self.kinds))
            kind = pending.pop()
            if kind == "emptied-file" and time.monotonic() + READD_SECONDS > deadline:
                self.stop_event.wait(POLL_SECONDS)
                continue
            # These faults need the rest of the cluster to be healthy.
            alone = kind in ("emptied-file", "master-failover")
            n_before = 0 if alone else self.concurrent_max - 1
            threads = self.wait_for_faults(threads, n_before)
            free = [node for node in self.cluster.nodes if not node.fault and not (kind in ENDING and node in self.steady_nodes)]
            node = self.random.choice(free)
            duration = self.random.uniform(0.2, FAULT_SECONDS)
            node.fault = kind
            thread = threading.Thread(target=self.inject, args=(kind, node, duration), daemon=True)
            thread.start()
            threads.append(thread)
            if alone:
                self.wait_for_faults(threads, 0)
            self.stop_event.wait(self.random.uniform(0, 3))
        self.wait_for_faults(threads, 0)

    def wait_for_faults(self, threads, n_left):
        """Waits until at most `n_left` faults are active."""
        def few_enough():
            threads[:] = [thread for thread in threads if thread.is_alive()]
            return len(threads) <= n_left

        eventually("earlier faults are healed", few_enough, 600)
        return threads

    def inject(self, kind, node, duration):
        self.log_event(f"{kind} on {node.name} for {duration:.1f} s")
        self.injected.append((kind, node.name))
        try:
            self.injectors[kind](node, duration)
            self.wait_until_responsive(node)
        except Exception as error:  # pylint: disable=broad-except
            self.findings.append(f"{kind} on {node.name}: {error}")
            self.stop_event.set()
        node.healed_at = time.monotonic()
        node.fault = None
        self.log_event(f"{kind} on {node.name} is healed")

    def wait_until_responsive(self, node):
        """Waits until the node's daemon answers a query about the cluster."""
        def responds():
            self.cluster.check_running(node)
            return self.cluster.command(node, ["cluster", "getmaster"]).code == 0

        eventually(f"{node.name} answers again", responds, HEALED_SECONDS)

    def kill(self, node, duration):
        self.cluster.kill(node)
        self.stop_event.wait(duration / 2)
        self.cluster.start(node)

    def freeze(self, node, duration):
        self.cluster.signal(node, signal.SIGSTOP)
        self.stop_event.wait(duration)
        self.cluster.signal(node, signal.SIGCONT)

    def one_way(self, node, duration):
        self.cluster.network.cut(node.number, self.random.choice(["input", "output"]))
        self.stop_event.wait(duration)
        self.cluster.network.reconnect(node.number)

    def clock(self, node, duration):
        self.cluster.set_clock(node, self.random.choice(CLOCK_OFFSETS))
        self.stop_event.wait(duration)
        self.cluster.set_clock(node, 0)
        # Until it rereads the file, the daemon may see the wrong time and issue an expired token.
        time.sleep(CLOCK_LAG_SECONDS)

    def full_disk(self, node, duration):
        filler = os.path.join(node.state_dir, "filler")
        begin = os.path.getsize(node.log)
        deadline = time.monotonic() + duration
        with open(filler, "wb", buffering=0) as file:
            # Keep writing, because the daemon releases its reserved space and removes old files.
            while time.monotonic() < deadline and not self.stop_event.is_set():
                free = shutil.disk_usage(node.state_dir).free
                try:
                    file.write(bytes(min(free, 1 << 20) or 1))
                except OSError:
                    self.stop_event.wait(0.1)
        os.remove(filler)

        def is_up():
            # A daemon whose log has failed still answers, but it restarts as soon as it can write.
            output = node.read_log(begin)
            return output.rfind("node is up") >= max(output.rfind(text) for text in DISK_FAILURE_LINES)

        eventually(f"{node.name} uses its disk again", is_up, HEALED_SECONDS)

    def emptied_file(self, node, _duration):
        """The daemon must refuse to start and suggest `node add --readd`, which must then work."""
        name = self.random.choice(FILES_TO_EMPTY)
        self.log_event(f"{name} of {node.name} is emptied")
        self.cluster.kill(node)
        os.truncate(os.path.join(node.state_dir, name), 0)
        begin = os.path.getsize(node.log)
        self.cluster.launch(node)
        try:
            code = node.daemon.wait(START_SECONDS)
        except subprocess.TimeoutExpired:
            raise RoundError(f"the daemon runs although its {name} was emptied") from None
        output = node.read_log(begin)
        if code == 0 or "gantry node add --readd" not in output:
            raise RoundError(f"the daemon does not say what to do about its emptied {name}, but {code}: {output}")
        self.cluster.join(node, ["--readd"])
        self.cluster.wait_voters()

    def master_failover(self, node, _duration):
        master = self.cluster.must_succeed(node, ["cluster", "getmaster"]).document["master"]
        if master != node.name:
            self.cluster.must_succeed(node, ["cluster", "master-failover", "--to", node.name])

    def readers(self, node, duration):
        """Runs many queries at once, while other connections send nothing or only one byte."""
        connections = []
        for number in range(N_CONNECTIONS):
            connection = socket.socket(socket.AF_UNIX)
            connection.settimeout(1)
            try:
                connection.connect(os.path.join(node.state_dir, "socket", "gantry.sock"))
                connection.send(b"\0" * (number % 2))
            except OSError:
                # The daemon may refuse connections, as long as it answers afterwards.
                pass
            connections.append(connection)
        # Otherwise these processes keep the other daemons off a small machine's CPUs for seconds.
        args = ["nice", self.cluster.program, "instance", "list", "--state-dir", node.state_dir]
        queries = [
            self.cluster.spawn(args, ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            for _ in range(N_QUERIES)
        ]
        codes = [query.wait(COMMAND_SECONDS) for query in queries]
        for query in queries:
            self.cluster.forget(query)
        self.log_event(f"{codes.count(0)} of {N_QUERIES} queries at once were answered by {node.name}")
        self.stop_event.wait(duration / 4)
        for connection in connections:
            connection.close()
