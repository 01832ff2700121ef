#!/usr/bin/env python3
"""Attacks real daemons while they work, and checks that nothing that was acknowledged is lost.

    tests/attack/attack.py                        # five minutes with clusters of 1, 3 and 5 nodes
    tests/attack/attack.py --minutes 60           # one hour; each cluster gets a third of it
    tests/attack/attack.py --nodes 3 --faults kill,freeze --seed 7
    tests/attack/attack.py --nodes 5 --guests 4 --minutes 120 --program target/release/gantry      # before a release
    tests/attack/attack.py --self-test            # proves that each check fails if it should; takes no time

The tool starts clusters of real daemons in a temporary directory, one after the other, with the fake hypervisor and
small disks. Clients submit jobs and ask questions all the time. Meanwhile daemons are killed, frozen, cut off in one
direction, lose their files, run out of disk space or have the wrong time; a majority of the voters stays healthy.
After each round the tool heals everything and waits until the cluster is calm. Then it checks:

- Every job whose number a client was told exists and has ended, and every submission is at most one job.
- No job ran twice. Scripts for hooks note each of their runs, the fake guests and disks report effects that happen
  twice, and each client changes objects of its own, so an unexpected result is visible.
- No lock is left, and instances, disks and tags are what the results of the jobs say.
- Every daemon answers, and no log contains a panic or an error that the faults do not explain.

The exit code is 1 if anything is wrong. The directory with the logs and the state of all nodes then stays, and the
summary names it together with the seed. A seed repeats the choice of faults and jobs, but not their exact timing.

Run it as root for all faults: each node then has a network namespace and a small file system of its own. It changes
nothing outside of its directory. Debian packages: iproute2, nftables and libfaketime. Without them, or without root,
the tool fails unless --faults leaves out those that need them.

With --guests, that many guests run in QEMU, write all the time, and are migrated, killed, snapshotted and backed up. They must
lose no write. The first two daemons are then never killed. After 40 rounds or more, their memory, descriptors and state
directories must no longer grow. The history, which keeps the jobs of 30 days, is shown but not counted.

It deliberately does not test lost majorities, corrupted files or power failures: the tests in
tests/e2e and the simulation do that. It cancels jobs whose numbers no client was told. The cluster
would do so itself after two to four minutes.
"""

import argparse
import collections
import glob
import itertools
import os
import random
import shutil
import signal
import sys
import tempfile
import threading
import time

# Do not write __pycache__ into the source tree.
sys.dont_write_bytecode = True

import machines  # pylint: disable=wrong-import-position
import self_test
import verdict
from cluster import Cluster, RoundError
from faults import Faults, missing_requirement
from guests import create_guests, measure_levels, start_operators
from inspection import Inspection
from load import History, start_clients

KINDS = ("kill", "freeze", "one-way", "full-disk", "emptied-file", "clock", "readers", "master-failover")
# Faults that need other voters.
SEVERAL_NODES = ("emptied-file", "master-failover", "one-way")
# Long enough for each kind of fault, and short enough to trace a failure to its jobs.
ROUND_SECONDS = 90
ROUND_SECONDS_MIN = 15
# Healing the last faults and checking everything takes about this long.
CHECK_SECONDS = 25
FAKETIME = "/usr/lib/*/faketime/libfaketimeMT.so.1"
FINDINGS_SHOWN = 20
# A leak only shows in a daemon that keeps running.
N_STEADY_NODES = 2


class Interrupted(Exception):
    """A signal has asked the tool to stop."""


def parse_arguments():
    """Parses the command line."""
    summary, _, rest = __doc__.partition("\n\n")
    parser = argparse.ArgumentParser(
        description=summary, epilog=rest, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default="target/debug/gantry", metavar="FILE",
                        help="the gantry to test (default: %(default)s)")
    parser.add_argument("--minutes", type=float, default=5, metavar="N",
                        help="time for the whole run, shared by all clusters (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=None, metavar="N",
                        help="repeats the choices of an earlier run (default: a random number, which is printed)")
    parser.add_argument("--nodes", default="1,3,5", metavar="N,...",
                        help="sizes of the clusters (default: %(default)s)")
    parser.add_argument("--faults", default=",".join(KINDS), metavar="KIND,...",
                        help="kinds of faults (default: all, which are %(default)s)")
    parser.add_argument("--guests", type=int, default=0, metavar="N",
                        help="real guests; needs root and QEMU (default: %(default)s)")
    parser.add_argument("--keep", action="store_true", help="keep the directory even if nothing is wrong")
    parser.add_argument("--self-test", action="store_true",
                        help="only prove that each check fails if it should; starts no daemon")
    options = parser.parse_args()
    if options.self_test:
        return options
    options.nodes = [int(number) for number in options.nodes.split(",")]
    options.faults = options.faults.split(",")
    unknown = set(options.faults) - set(KINDS)
    if unknown:
        parser.error(f"unknown kinds of faults: {', '.join(sorted(unknown))}; choose from {', '.join(KINDS)}")
    if not os.access(options.program, os.X_OK):
        parser.error(f"{options.program} is not a program: build it with `cargo build`, or name one with --program")
    options.program = os.path.abspath(options.program)
    if options.seed is None:
        options.seed = random.SystemRandom().randrange(1_000_000)
    return options


class Attack:
    """One run of the tool."""

    def __init__(self, options, is_isolated):
        self.options = options
        self.work_dir = tempfile.mkdtemp(prefix="attack-", dir="/tmp")
        self.started = time.monotonic()
        self.findings = []
        self.counts = collections.Counter()
        self.n_jobs = 0
        self.slowest = (0.0, "none")
        self.write_logs = {}
        self.steady_nodes = []
        libraries = glob.glob(FAKETIME)
        self.faketime = libraries[0] if libraries else None
        self.capabilities = {
            "namespaces": is_isolated and bool(shutil.which("ip")),
            "nft": bool(shutil.which("nft")),
            "faketime": bool(self.faketime),
        }

    def log_event(self, text):
        """Prints a line and appends it to events.log."""
        line = f"{time.monotonic() - self.started:7.1f} {text}"
        print(line, flush=True)
        with open(os.path.join(self.work_dir, "events.log"), "a", encoding="utf-8") as file:
            file.write(line + "\n")

    def run(self):
        """Attacks one cluster after the other."""
        self.log_event(f"seed {self.options.seed}, directory {self.work_dir}")
        kinds = self.options.faults
        if self.options.guests and not (self.capabilities["namespaces"] and min(self.options.nodes) > N_STEADY_NODES):
            sys.exit(f"--guests needs root, and clusters of more than {N_STEADY_NODES} nodes")
        for kind in kinds:
            reason = missing_requirement(kind, self.capabilities)
            if reason:
                sys.exit(f"the fault {kind} is impossible here: {reason}. --faults chooses others")
        end = self.started + self.options.minutes * 60
        for index, n_nodes in enumerate(self.options.nodes):
            # The remaining time is shared equally, in case an earlier cluster finished early or late.
            share = (end - time.monotonic()) / (len(self.options.nodes) - index)
            possible = [kind for kind in kinds if n_nodes > 2 or kind not in SEVERAL_NODES]
            if not possible:
                sys.exit(f"none of these faults is possible with {n_nodes} node(s). --nodes chooses other sizes")
            self.attack_cluster(n_nodes, possible, time.monotonic() + share - CHECK_SECONDS)
            if self.findings:
                return

    def attack_cluster(self, n_nodes, kinds, end):
        """Runs rounds on a cluster of this size until its time is over or something is wrong."""
        work_dir = os.path.join(self.work_dir, str(n_nodes))
        os.mkdir(work_dir)
        has_namespaces = self.capabilities["namespaces"]
        network = machines.Machines(n_nodes) if has_namespaces else machines.SharedMachine()
        cluster = Cluster(self.options.program, work_dir, n_nodes, network, self.faketime if "clock" in kinds else None)
        try:
            cluster.create(has_guests=bool(self.options.guests))
            if self.options.guests:
                self.write_logs = create_guests(cluster, self.options.guests)
                self.steady_nodes = cluster.nodes[:N_STEADY_NODES]
            levels = {node.name: [] for node in self.steady_nodes}
            self.log_event(f"{n_nodes} nodes are ready; faults: {', '.join(kinds)}")
            inspection = Inspection(cluster, self.log_event)
            for number in itertools.count(1):
                # A busy machine may use up the whole time just to start; run one short round anyway.
                seconds = min(max(end - time.monotonic(), ROUND_SECONDS_MIN), ROUND_SECONDS)
                self.attack_round(cluster, inspection, kinds, f"{self.options.seed}.{n_nodes}.{number}", seconds)
                for node in self.steady_nodes if not self.findings else []:
                    levels[node.name].append(measure_levels(node))
                    self.log_event(f"{node.name} uses " + ", ".join(f"{n} {name}" for name, n in levels[node.name][-1].items()))
                if self.findings or time.monotonic() + ROUND_SECONDS_MIN > end:
                    break
            self.check_levels(levels)
        except RoundError as error:
            self.findings.append(str(error))
        finally:
            cluster.stop(keep=bool(self.findings) or self.options.keep)

    def check_levels(self, levels):
        """Judges what each steady daemon has used after each round."""
        for name, rounds in levels.items():
            if len(rounds) < verdict.LEVEL_ROUNDS_MIN:
                self.log_event(f"{len(rounds)} rounds are too few to say whether {name} stays level")
            else:
                self.findings += verdict.check_levels(name, rounds)

    def attack_round(self, cluster, inspection, kinds, seed, seconds):
        """Runs clients and injects faults for some time, then checks everything."""
        history, stop = History(), threading.Event()
        clients = start_clients(cluster, history, seed, stop) + start_operators(cluster, history, seed, stop, self.write_logs)
        faults = Faults(cluster, kinds, seed, self.findings, self.log_event, self.steady_nodes)
        faults.run(seconds)
        stop.set()
        self.log_event("all faults are healed; clients finish what they do")
        self.counts.update(kind for kind, _node in faults.injected)
        if not self.findings:
            for client in clients:
                client.join()
            self.log_event("clients have ended; now everything is checked")
            self.findings += [f"client {client.name}: {client.error!r}" for client in clients if client.error]
            self.findings += inspection.check(history, faults.injected)
        self.n_jobs += len(history.acknowledged)
        self.slowest = max(self.slowest, history.slowest)
        self.log_event(f"round {seed} is over: {len(history.acknowledged)} jobs were acknowledged")

    def report(self):
        """Prints the summary; returns the exit code."""
        counts = ", ".join(f"{kind} {count}" for kind, count in sorted(self.counts.items()))
        self.log_event(f"{self.n_jobs} jobs acknowledged; faults: {counts or 'none'}")
        self.log_event(f"slowest answer: {self.slowest[0]:.1f} s, {self.slowest[1]}; seed {self.options.seed}")
        if not self.findings:
            return 0
        for finding in self.findings[:FINDINGS_SHOWN]:
            self.log_event(f"WRONG: {finding}")
        self.log_event(f"{len(self.findings)} findings with seed {self.options.seed}; logs and state: {self.work_dir}")
        return 1


def main():
    """Runs the attack, and removes its directory if nothing was found."""
    options = parse_arguments()
    if options.self_test:
        return self_test.run()
    attack = Attack(options, machines.isolate())

    def end(number, _frame):
        signal.signal(number, signal.SIG_IGN)
        raise Interrupted(signal.Signals(number).name)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, end)
    code = 1
    try:
        attack.run()
        code = attack.report()
    except Interrupted as interruption:
        attack.log_event(f"ended by {interruption}")
        attack.report()
    except Exception:
        # Keep the logs, which help to explain the exception.
        attack.log_event(f"the tool failed; logs and state: {attack.work_dir}")
        raise
    if not attack.findings and not options.keep:
        shutil.rmtree(attack.work_dir, ignore_errors=True)
    return code


if __name__ == "__main__":
    sys.exit(main())
