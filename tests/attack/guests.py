"""Real guests that write and verify blocks, and the clients that keep moving, killing and capturing them."""

import contextlib
import os
import shutil
import time

import verdict
from cluster import RoundError
from load import Writer

IMAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../hv/guest/slow_writer.img")
# Longer than the longest series of faults, and the restart of a guest afterwards.
WRITING_SECONDS = 400
CONSOLE_SECONDS = 2


def create_guests(cluster, n_guests):
    """Starts the guests on shared storage; returns the log of each one's writes by its name."""
    first = cluster.nodes[0]
    image = shutil.copy(IMAGE, cluster.work_dir)
    for node in cluster.nodes:
        with open(os.path.join(node.state_dir, "image-paths"), "w", encoding="utf-8") as file:
            file.write(f"{cluster.work_dir}\n")
    repository = os.path.join(cluster.work_dir, "backups")
    cluster.must_succeed(first, ["repository", "add", "--key-file", f"{repository}.key", "--keep-last", "2", "nas", repository])
    names = [f"{verdict.REAL_GUEST_PREFIX}{number}.t" for number in range(n_guests)]
    for number, name in enumerate(names):
        node = cluster.nodes[number % len(cluster.nodes)]
        cluster.must_succeed(first, [
            "instance", "add", "-n", node.name, "-t", "sharedfile", "-s", "8M", "--no-nics", "--image", image,
            "-B", "memory=32", "-H", "kvm:disk_cache=writethrough", name,
        ])
    return {name: verdict.WriteLog(name) for name in names}


class Operator(Writer):
    """Runs one operation after the other on a guest, which must keep writing and lose nothing."""

    def __init__(self, cluster, history, name, seed, stop, log):
        super().__init__(cluster, history, name, seed, stop)
        self.log = log

    def act(self):
        guest, node = self.log.guest, self.pick_node().name
        operations = (
            [["instance", "migrate", "-f", "-n", node, guest]],
            [["instance", "migrate", "-f", "-n", node, guest]],
            [["instance", "failover", "-f", "--shutdown-timeout", "0", "-n", node, guest]],
            [["instance", "reboot", "--shutdown-timeout", "0", guest]],
            [["instance", "snapshot", guest, "soak"], ["instance", "remove-snapshot", "-f", guest, "soak"]],
            [["backup", "create", guest], ["backup", "prune", "-f"]],
        )
        has_failed = not all(self.run_job(args) for args in self.random.choice(operations))
        self.await_writes(has_failed)
        self.stop_event.wait(self.random.uniform(0, 10))

    def repair(self):
        """Does what the manual says after an interrupted job. Each command fails if it is not needed."""
        guest = self.log.guest
        self.run_job(["instance", "migrate", "-f", "--cleanup", guest])
        self.run_job(["instance", "remove-snapshot", "-f", guest, "soak"])
        self.run_job(["instance", "startup", guest])

    def read_console(self):
        argv = [self.cluster.program, "instance", "console", self.log.guest, "--state-dir", self.pick_node().state_dir]
        problems = self.log.read(self.cluster.execute(argv, seconds=CONSOLE_SECONDS).out)
        if problems:
            raise RoundError("; ".join(problems))

    def await_writes(self, needs_repair):
        deadline = time.monotonic() + WRITING_SECONDS
        while time.monotonic() < deadline:
            if needs_repair:
                self.repair()
            self.read_console()
            before = self.log.last_acknowledged
            self.read_console()
            if self.log.last_acknowledged > before:
                return
            needs_repair = True
        raise RoundError(f"{self.log.guest} has not written for {WRITING_SECONDS} seconds")


def start_operators(cluster, history, seed, stop, logs):
    """Starts one client for each guest."""
    operators = [Operator(cluster, history, f"{seed}g{number}", seed, stop, log) for number, log in enumerate(logs.values())]
    for operator in operators:
        operator.start()
    return operators


def measure_levels(node):
    """Returns what a daemon uses now: the figures of `verdict.LEVEL_SLACK`, and the size of its history."""
    with open(f"/proc/{node.daemon.pid}/status", encoding="ascii") as status:
        memory_kib = next(int(line.split()[1]) for line in status if line.startswith("RssAnon"))
    # The history keeps every job for 30 days, so it must grow in a shorter run.
    history_bytes = measure_directory(os.path.join(node.state_dir, "log", "history"))
    return {
        "MiB of memory": memory_kib // 1024,
        "descriptors": len(os.listdir(f"/proc/{node.daemon.pid}/fd")),
        "MiB of state": (shutil.disk_usage(node.state_dir).used - history_bytes) >> 20,
        "MiB of history": history_bytes >> 20,
    }


def measure_directory(path):
    """Returns the bytes that the files in a directory occupy."""
    n_bytes = 0
    for entry in os.scandir(path):
        # The daemon may rename a file meanwhile.
        with contextlib.suppress(FileNotFoundError):
            n_bytes += entry.stat().st_blocks * 512
    return n_bytes
