"""Faults, chosen by a seeded random generator. Each one is healed after some seconds."""

import os
import random
import shutil
import signal
import socket
import subprocess
import threading
import time

from cluster import COMMAND_SECONDS, ENVIRONMENT, POLL_SECONDS, START_SECONDS, Trouble, eventually

# The longest time that one fault lasts. Longer than clients wait for one attempt, which is 10 seconds.
FAULT_SECONDS = 12
# Certificates are valid from a day before they were made, so a clock may be behind by less than that.
CLOCKS = (-20 * 3600, -600, 90, 3600, 26 * 3600, 10 * 24 * 3600)
N_QUERIES = 150
N_CONNECTIONS = 200
# A node that was killed, frozen or cut off must answer again after this time.
HEALED_SECONDS = 120
# libfaketime reads its file again when two whole seconds have begun.
CLOCK_LAG_SECONDS = 2.1
# A node joins again only after jobs that wait for it have failed, which takes 10 seconds for each of them.
READD_SECONDS = 40
EMPTIED = ("log/raft.redb", "agent.redb")

# After one of these lines a daemon starts again by itself.
DISK_FAILED = ("the disk of the log has failed", "could not restart the node yet")


def missing(kind, capabilities):
    """Says why a fault is impossible here; None if it is possible."""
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
    """Inflicts faults on a cluster as long as a majority of its nodes has none."""

    def __init__(self, cluster, kinds, seed, findings, note):
        self.cluster = cluster
        # Shared with the whole run, which ends at the first one.
        self.findings = findings
        self.random = random.Random(f"{seed} faults")
        self.kinds = kinds
        self.ends = threading.Event()
        self.note = note
        # The kind of each fault and the name of its node.
        self.inflicted = []
        n_nodes = len(cluster.nodes)
        # The only node of a cluster may fail as well: nothing is acknowledged meanwhile.
        self.at_once = max(1, (n_nodes - 1) // 2)
        self.acts = {
            "kill": self.kill, "freeze": self.freeze, "one-way": self.one_way, "full-disk": self.full_disk,
            "emptied-file": self.emptied_file, "clock": self.clock, "readers": self.readers,
            "master-failover": self.master_failover,
        }

    def run(self, seconds):
        """Inflicts faults for some time, then waits until all of them are healed."""
        deadline = time.monotonic() + seconds
        threads, deck = [], []
        while time.monotonic() < deadline and not self.ends.is_set():
            if not deck:
                deck = self.random.sample(self.kinds, len(self.kinds))
            kind = deck.pop()
            if kind == "emptied-file" and time.monotonic() + READD_SECONDS > deadline:
                self.ends.wait(POLL_SECONDS)
                continue
            # These need the rest of the cluster in good order.
            alone = kind in ("emptied-file", "master-failover")
            n_before = 0 if alone else self.at_once - 1
            threads = self.await_room(threads, n_before)
            free = [node for node in self.cluster.nodes if not node.fault]
            node = self.random.choice(free)
            lasts = self.random.uniform(0.2, FAULT_SECONDS)
            node.fault = kind
            thread = threading.Thread(target=self.inflict, args=(kind, node, lasts), daemon=True)
            thread.start()
            threads.append(thread)
            if alone:
                self.await_room(threads, 0)
            self.ends.wait(self.random.uniform(0, 3))
        self.await_room(threads, 0)

    def await_room(self, threads, n_left):
        """Waits until at most `n_left` faults are left."""
        def left():
            threads[:] = [thread for thread in threads if thread.is_alive()]
            return len(threads) <= n_left

        eventually("earlier faults are healed", left, 600)
        return threads

    def inflict(self, kind, node, lasts):
        self.note(f"{kind} on {node.name} for {lasts:.1f} s")
        self.inflicted.append((kind, node.name))
        try:
            self.acts[kind](node, lasts)
            self.await_answer(node)
        except Exception as error:  # pylint: disable=broad-except
            self.findings.append(f"{kind} on {node.name}: {error}")
            self.ends.set()
        node.healed_at = time.monotonic()
        node.fault = None
        self.note(f"{kind} on {node.name} is healed")

    def await_answer(self, node):
        """Waits until the daemon of a node answers a question about the cluster."""
        def answers():
            self.cluster.check_runs(node)
            return self.cluster.ask(node, ["cluster", "getmaster"]).code == 0

        eventually(f"{node.name} answers again", answers, HEALED_SECONDS)

    def kill(self, node, lasts):
        self.cluster.kill(node)
        self.ends.wait(lasts / 2)
        self.cluster.start(node)

    def freeze(self, node, lasts):
        self.cluster.signal(node, signal.SIGSTOP)
        self.ends.wait(lasts)
        self.cluster.signal(node, signal.SIGCONT)

    def one_way(self, node, lasts):
        self.cluster.network.cut(node.number, self.random.choice(["input", "output"]))
        self.ends.wait(lasts)
        self.cluster.network.mend(node.number)

    def clock(self, node, lasts):
        self.cluster.set_clock(node, self.random.choice(CLOCKS))
        self.ends.wait(lasts)
        self.cluster.set_clock(node, 0)
        # Until then the daemon may still see the wrong time, and issue a token that has expired.
        time.sleep(CLOCK_LAG_SECONDS)

    def full_disk(self, node, lasts):
        filler = os.path.join(node.state_dir, "filler")
        begin = os.path.getsize(node.log)
        deadline = time.monotonic() + lasts
        with open(filler, "wb", buffering=0) as file:
            # Again and again: the daemon has a reserve that it releases, and it removes old files.
            while time.monotonic() < deadline and not self.ends.is_set():
                free = shutil.disk_usage(node.state_dir).free
                try:
                    file.write(bytes(min(free, 1 << 20) or 1))
                except OSError:
                    self.ends.wait(0.1)
        os.remove(filler)

        def is_up():
            # A daemon whose log failed still answers, but it starts again as soon as it can write.
            said = node.read_log(begin)
            return said.rfind("node is up") >= max(said.rfind(text) for text in DISK_FAILED)

        eventually(f"{node.name} uses its disk again", is_up, HEALED_SECONDS)

    def emptied_file(self, node, _lasts):
        """The daemon must refuse to start and name the command that helps, which is then given."""
        name = self.random.choice(EMPTIED)
        self.note(f"{name} of {node.name} is emptied")
        self.cluster.kill(node)
        os.truncate(os.path.join(node.state_dir, name), 0)
        begin = os.path.getsize(node.log)
        self.cluster.launch(node)
        try:
            code = node.daemon.wait(START_SECONDS)
        except subprocess.TimeoutExpired:
            raise Trouble(f"the daemon runs although its {name} was emptied") from None
        said = node.read_log(begin)
        if code == 0 or "gantry node add --readd" not in said:
            raise Trouble(f"the daemon does not say what to do about its emptied {name}, but {code}: {said}")
        self.cluster.join(node, ["--readd"])
        self.cluster.wait_voters()

    def master_failover(self, node, _lasts):
        master = self.cluster.must(node, ["cluster", "getmaster"]).document["master"]
        if master != node.name:
            self.cluster.must(node, ["cluster", "master-failover", "--to", node.name])

    def readers(self, node, lasts):
        """Many questions at once, while other connections send nothing or only the first byte."""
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
        words = [self.cluster.program, "instance", "list", "--state-dir", node.state_dir]
        queries = [
            self.cluster.spawn(words, ENVIRONMENT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            for _ in range(N_QUERIES)
        ]
        codes = [query.wait(COMMAND_SECONDS) for query in queries]
        for query in queries:
            self.cluster.forget(query)
        self.note(f"{codes.count(0)} of {N_QUERIES} queries at once were answered by {node.name}")
        self.ends.wait(lasts / 4)
        for connection in connections:
            connection.close()
