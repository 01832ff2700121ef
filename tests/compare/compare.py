#!/usr/bin/env python3
"""Runs the same commands on a real Ganeti and on Gantry, and shows where they differ.

    tests/compare/compare.py [--ganeti PREFIX] [--gantry PROGRAM] [--file F] [--section REGEX] [--only REGEX] [--verbose]
    tests/compare/compare.py --times 9            # medians of the commands marked with @, side by side

Needs a running Ganeti cluster on disposable machines, with the fake hypervisor, the disk templates file and
diskless, the Debian packages ganeti and ganeti-os-noop, and no instances. PREFIX is prepended to each command
and must reach its master, for example "ssh master --" or an nsenter; without it the commands run locally. If
there is no such cluster, the script says so and exits with 0.

A Gantry cluster with the same node names is started in a temporary directory and stopped afterwards.
The commands are in the files in FILES. A command marked with = is run for every field that Ganeti lists, and
each field is compared separately. A command marked with ~ only cleans up and is not compared. Values that
always differ (ids, times, job IDs, digits of measured sizes) are removed from both outputs. Every line that
still differs must be listed in kept.txt with a reason, or the script exits with 1.
"""

import argparse
import ast
import difflib
import os
import re
import shlex
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
# A command that takes longer is hung: the slowest one in the scenario waits three seconds.
COMMAND_SECONDS = 120
# The files with the commands. They run in this order on the same cluster.
FILES = ["scenario.txt", "rules.txt", "model.txt"]
# An environment variable assignment before a command.
VARIABLE = re.compile(r"[A-Z_]+=")
# A daemon is ready in less than a second, but can take several on a loaded machine.
READY_SECONDS = 30

# Replacements for output that always differs, such as IDs and times.
NORMALIZATIONS = [
    (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "UUID"),
    (r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?", "TIME"),
    (r"[A-Z][a-z]{2} [A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d \d{4}", "TIME"),
    (r"\b\d{10}\.\d+\b", "SECONDS"),
    (r"\b\d{10}\b", "SECONDS"),
    (r"\b[0-9a-f]{2}(:[0-9a-f]{2}){5}\b", "MAC"),
    (r"\bJobID: \d+", "JobID: JOB"),
    (r"\bSubmitted jobs [\d, ]+", "Submitted jobs JOBS"),
    (r"(?m)^ *\d+ +(?=(success|error|waiting|queued|running|canceled)\b)", "JOB "),
    (r"\bjob=\d+", "job=JOB"),
    (r"(?m)^\d+: (?=\S+$)", "JOB: "),
    (r"\b\d{19}\b", "NANOSECONDS"),
    (r"\b(198|127)\.51\.100\.", "NET."),
    (r"\b[Jj]ob (ID )?\d+", "job JOB"),
    (r"\bwith id \d+", "with id JOB"),
    # Ganeti stores the templates as a set, so their order is arbitrary.
    (r"(?<=allowed disk templates: )\S.*", lambda matched: ", ".join(sorted(matched[0].split(", ")))),
    # These widths depend on the length of the job ID.
    (r"(?m)^ *ID (?=Status\b)", "ID "),
    (r"(?m)^-{20,}$", "--------------------"),
]


# With this seed, Ganeti prints a policy's lower bounds first, and its ratios in the manual's order.
HASH_SEED = 0
# The same instance policy as on the Ganeti cluster: it allows very small instances.
BOUNDS = (
    "min:cpu-count=1,disk-count=0,disk-size=0,memory-size=4,nic-count=0,spindle-use=0/"
    "max:cpu-count=8,disk-count=16,disk-size=1048576,memory-size=32768,nic-count=8,spindle-use=12"
)


class Side:
    """Ganeti or Gantry: how to run its commands, and its latest job ID."""

    def __init__(self, name, run):
        self.name = name
        self.run = run
        self.jobs = {}


def run_local(argv, env=None, program=None):
    """Runs a command, with `program` as the executable if given; returns exit code, stdout, stderr and seconds."""
    started = time.monotonic()
    try:
        result = subprocess.run(
            argv, executable=program, stdin=subprocess.DEVNULL, capture_output=True, env=env, timeout=COMMAND_SECONDS
        )
        code, out, err = result.returncode, result.stdout, result.stderr
    except subprocess.TimeoutExpired as expired:
        code, out, err = None, expired.stdout or b"", (expired.stderr or b"") + b"\n(no end)"
    return code, out.decode(errors="replace"), err.decode(errors="replace"), time.monotonic() - started


def split_variables(argv):
    """Splits `argv` into the leading variable assignments and the command."""
    first = next(index for index, word in enumerate(argv) if not VARIABLE.match(word))
    return argv[:first], argv[first:]


def free_address(number):
    """Returns a loopback address as long as the addresses of Ganeti's nodes, so that tables line up."""
    host = f"127.51.100.{11 + number}"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.bind((host, 0))
        return f"{host}:{probe.getsockname()[1]}"


class Gantry:
    """A cluster of daemons in a temporary directory."""

    def __init__(self, program, cluster, nodes):
        self.program = os.path.abspath(program)
        self.work_dir = tempfile.mkdtemp(prefix="gantry-compare-")
        self.daemons = []
        first = self.directory(0)
        storage = os.path.join(self.work_dir, "file-storage")
        self.must_succeed([
            self.program, "cluster", "init", "--state-dir", first, "--node-name", nodes[0],
            "-B", "memory=128",  # Ganeti's default
            "--address", free_address(0), "--enabled-hypervisors", "fake",
            "--enabled-disk-templates", "diskless,file,sharedfile",
            "--file-storage-dir", storage,
            "--shared-file-storage-dir", os.path.join(self.work_dir, "shared-file-storage"),
            "--master-netdev", "br0", "--master-netmask", "32", "-N", "link=br0",
            "--ipolicy-bounds-specs", BOUNDS, cluster,
        ])
        self.start(0)
        for number, node in enumerate(nodes[1:], 1):
            output = self.must_succeed([self.program, "node", "add", "--state-dir", first, node])
            token = re.search(r"gantry-join\S+", output)[0]
            self.must_succeed([
                self.program, "join", "--state-dir", self.directory(number),
                "--address", free_address(number), token,
            ])
            self.start(number)
            self.wait_until_online(node)

    def directory(self, number):
        return os.path.join(self.work_dir, f"node{number + 1}")

    def must_succeed(self, argv):
        code, out, err, _ = run_local(argv)
        if code != 0:
            self.stop()
            sys.exit(f"{shlex.join(argv)} ended with {code}:\n{out}{err}")
        return out

    def start(self, number):
        log = open(os.path.join(self.work_dir, f"daemon{number + 1}.log"), "wb")
        argv = [self.program, "daemon", "--state-dir", self.directory(number)]
        self.daemons.append(subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self.wait_for(lambda: self.run(["gnt-cluster", "getmaster"])[0] == 0, "the daemon to answer")

    def wait_until_online(self, node):
        argv = ["gnt-node", "list", "--no-headers", "--separator=|", "-o", "dtotal", node]
        self.wait_for(lambda: self.run(argv)[1].strip().isdigit(), f"{node} to report")

    def wait_for(self, condition, what):
        end = time.monotonic() + READY_SECONDS
        while not condition():
            if time.monotonic() > end:
                self.stop()
                sys.exit(f"waited {READY_SECONDS} s for {what}")
            time.sleep(0.05)

    def run(self, argv):
        variables, argv = split_variables(argv)
        env = {
            "PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "TERM": "dumb", "GANTRY_DIALECT": "ganeti",
            "GANTRY_STATE_DIR": self.directory(0), "HOME": self.work_dir,
            **dict(word.split("=", 1) for word in variables),
        }
        code, out, err, seconds = run_local(argv, env, self.program)
        # Ganeti keeps its files in /srv/ganeti.
        return code, *(text.replace(self.work_dir, "/srv/ganeti") for text in (out, err)), seconds

    def stop(self):
        for daemon in self.daemons:
            daemon.send_signal(signal.SIGTERM)
        for daemon in self.daemons:
            daemon.wait(READY_SECONDS)
        shutil.rmtree(self.work_dir)


def read_commands(path, only=""):
    """Yields (mark, arguments) for each command. A comment such as `# C200: ...` starts a section, which is
    skipped unless its name matches `only`."""
    wanted, section = re.compile(only), None
    for line in open(path, encoding="utf-8"):
        line = line.strip()
        if line.startswith("#"):
            section = re.match(r"# (\w+): |(?=# \w+ end)", line) or section
        elif line and (not section or not section[1] or wanted.search(section[1])):
            mark = line[0] if line[0] in "@=~" else ""
            yield mark, shlex.split(line.lstrip("@=~ "))


def read_rules(path):
    """Reads the intended differences: [command regex, diff line regex, reason, number of matches]."""
    rules, reason = [], None
    for number, line in enumerate(open(path, encoding="utf-8"), 1):
        line = line.rstrip("\n")
        if line.startswith("# "):
            reason, sometimes = line[2:], line.startswith("# sometimes: ")
        elif line.strip():
            command, _, pattern = line.partition(" :: ")
            if not pattern or reason is None:
                sys.exit(f"{path}:{number}: expected a reason, then COMMAND :: LINE")
            # A "sometimes" rule starts with one match, so that it is never reported as unused.
            rules.append([re.compile(command), re.compile(pattern), reason, int(sometimes)])
    return rules


def normalize(text):
    for pattern, word in NORMALIZATIONS:
        text = re.sub(pattern, word, text)
    # Sizes depend on the machine, so compare only their format.
    return re.sub(r"\b\d+(\.\d+)?([MGT])\b", lambda m: re.sub(r"\d", "9", m[0]), text)


# The field separator. No field contains it.
SEPARATOR = "|"


class EveryField:
    """Runs a list command with all fields that Ganeti knows, and returns one line per field and row."""

    def __init__(self, ganeti_side):
        self.ganeti_side = ganeti_side
        self.known = {}

    def field_names(self, program):
        if program not in self.known:
            out = self.ganeti_side.run([program, "list-fields", "--no-headers", "--separator=" + SEPARATOR])[1]
            self.known[program] = [line.split(SEPARATOR)[0] for line in out.splitlines()]
        return self.known[program]

    def run(self, side, argv):
        fields = self.field_names(argv[0])
        options = ["--no-headers", "--separator=" + SEPARATOR, "-o", ",".join(fields)]
        code, out, err, seconds = run_on(side, [*argv[:2], *options, *argv[2:]])
        rows = [line.split(SEPARATOR) for line in out.splitlines()]
        cells = [f"{name} = {sort_keys(value)}" for row in rows for name, value in zip(fields, row, strict=True)]
        return code, "\n".join(cells), err, seconds


def sort_keys(value):
    """Sorts the keys of a dictionary value, because their order does not matter."""
    if not value.startswith("{"):
        return value
    return str(dict(sorted(ast.literal_eval(value).items())))


def result_lines(result):
    code, out, err, _ = result
    return [*normalize(out).splitlines(), *("! " + line for line in normalize(err).splitlines()), f"exit {code}"]


def remember_job(side, result):
    """Records the last job ID that a command printed. It replaces {job} in later commands."""
    matched = re.findall(r"^(?:JobID: )?(\d+)(?:: \S+)?$", result[1] + result[2], re.M)
    if matched:
        side.jobs["job"] = matched[-1]


def run_on(side, argv):
    argv = [argument.format(**{"job": "1", **side.jobs}) for argument in argv]
    result = side.run(argv)
    remember_job(side, result)
    return result


def archive_jobs(side):
    """Archives earlier jobs so that they are not compared. Ganeti ignores "all", so this lists their IDs."""
    ids = side.run(["gnt-job", "list", "--no-headers", "-o", "id"])[1].split()
    if ids:
        side.run(["gnt-job", "archive", *ids])


def compare(sides, steps, rules, verbose):
    """Runs all commands on both sides; returns the number of differing lines that no rule explains."""
    unexplained, commands, differing = 0, 0, 0
    every_field = EveryField(sides[0])
    for mark, argv in steps:
        if mark == "~":
            for side in sides:
                run_on(side, argv)
            continue
        commands += 1
        run = every_field.run if mark == "=" else run_on
        command = f"{mark if mark == '=' else ''}{shlex.join(argv)}"
        theirs, ours = (result_lines(run(side, argv)) for side in sides)
        delta = [line for line in difflib.unified_diff(theirs, ours, n=0, lineterm="") if line[:2] not in ("--", "++", "@@")]
        shown = []
        for line in delta:
            rule = next((rule for rule in rules if rule[0].search(command) and rule[1].search(line)), None)
            if rule:
                rule[3] += 1
            if verbose or not rule:
                shown.append((line, rule[2] if rule else None))
            unexplained += rule is None
        differing += bool(delta)
        if shown:
            print(f"$ {command}")
            for line, reason in shown:
                print(f"    {line}" + (f"        ({reason})" if reason else ""))
    print(f"{commands} commands, {differing} differ, {unexplained} lines without a reason")
    return unexplained


def print_medians(sides, steps, passes):
    print(f"{'command':<52} {'ganeti ms':>10} {'gantry ms':>10} {'ratio':>7}")
    for mark, argv in steps:
        if mark != "@":
            for side in sides:
                run_on(side, argv)
            continue
        durations = [[], []]
        for _ in range(passes):
            for index, side in enumerate(sides):
                durations[index].append(run_on(side, argv)[3] * 1000)
        theirs, ours = map(statistics.median, durations)
        print(f"{shlex.join(argv)[:52]:<52} {theirs:>10.1f} {ours:>10.1f} {theirs / ours:>6.0f}x")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ganeti", default="", metavar="PREFIX", help="what leads to the master of a real Ganeti")
    parser.add_argument("--gantry", default="target/debug/gantry", metavar="PROGRAM", help="default: %(default)s")
    parser.add_argument("--file", action="append", metavar="F", help=f"the commands of this one; default: {' '.join(FILES)}")
    parser.add_argument("--section", default="", metavar="REGEX", help="of rules.txt only sections like this, as 'C20[1-5]'")
    parser.add_argument("--only", default="", metavar="REGEX", help="only commands like this, and those that change something")
    parser.add_argument("--times", type=int, metavar="N", help="measure in place of comparing, N times each")
    parser.add_argument("--verbose", action="store_true", help="show differences with a reason too")
    args = parser.parse_args()
    prefix = shlex.split(args.ganeti)
    # Ganeti prints some sets in hash order, which would otherwise change with every run.
    order = ["env", f"PYTHONHASHSEED={HASH_SEED}"]
    ganeti_side = Side("ganeti", lambda argv: run_local([*prefix, *order, *argv]))
    if not prefix and not shutil.which("gnt-cluster"):
        sys.exit("there is no Ganeti here (Debian package ganeti), and no --ganeti PREFIX")
    code, out, err, _ = ganeti_side.run(["gnt-node", "list", "--no-headers", "-o", "name"])
    if code != 0:
        sys.exit(f"the real Ganeti does not answer ({code}): {err}")
    nodes = out.split()
    code, out, err, _ = ganeti_side.run(["gnt-instance", "list", "--no-headers", "-o", "name"])
    if code != 0 or out.strip():
        sys.exit(f"the real Ganeti must have no instances, it has {out.split()} {err}")
    _, out, _, _ = ganeti_side.run(["gnt-cluster", "info"])
    cluster = re.search(r"^Cluster name: (\S+)", out, re.M)[1]
    steps = [step for name in args.file or FILES for step in read_commands(os.path.join(HERE, name), args.section)]
    if args.only:
        changing = re.compile(r" (add|remove|startup|shutdown|reboot|add-tags|remove-tags|delay)\b")
        only = re.compile(args.only)
        steps = [step for step in steps if only.search(shlex.join(step[1])) or changing.search(shlex.join(step[1]))]
    rules = read_rules(os.path.join(HERE, "kept.txt"))
    gantry_cluster = Gantry(args.gantry, cluster, nodes)
    sides = [ganeti_side, Side("gantry", gantry_cluster.run)]
    try:
        for side in sides:
            archive_jobs(side)
        if args.times:
            print_medians(sides, steps, args.times)
            return 0
        unexplained = compare(sides, steps, rules, args.verbose)
        for rule in rules:
            if not rule[3] and not (args.only or args.file or args.section):
                print(f"kept.txt: never met: {rule[0].pattern} :: {rule[1].pattern}")
        return int(unexplained > 0)
    finally:
        gantry_cluster.stop()


if __name__ == "__main__":
    sys.exit(main())
