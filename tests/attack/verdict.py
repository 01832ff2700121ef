"""Checks the clients' history against the cluster's state. This module does no I/O."""

import collections
import re
import statistics

FINAL = ("success", "error", "canceled")
YES, NO, MAYBE = "yes", "no", "maybe"
# If the state of an object is known, these errors mean that something was done twice or not at all.
IMPOSSIBLE = ("already_exists", "unknown_entity", "wrong_state", "resource_not_unique", "internal_error", "lu_diverged")
HOOK_BY_OPCODE = {
    "OP_INSTANCE_CREATE": "instance-add", "OP_INSTANCE_REMOVE": "instance-remove",
    "OP_INSTANCE_STARTUP": "instance-start", "OP_INSTANCE_SHUTDOWN": "instance-stop",
    "OP_INSTANCE_REBOOT": "instance-reboot",
}
# The allowed statuses, by whether the instance should run. MAYBE follows a job that failed halfway.
STATUS = {
    YES: ("running",), NO: ("ADMIN_down",), MAYBE: ("running", "ADMIN_down", "ERROR_down", "ERROR_up"),
}
# Lines that must not be in a daemon's log, unless a fault explains them.
BAD_LINE = re.compile(r" ERROR |panicked|violation in a fake backend")
# A slow job reports the same progress more than once.
PROGRESS_LINE = re.compile(r" - done: [0-9.]+ %")
# Errors that a node may log if it had this kind of fault in the same round.
EXPLAINED = {
    # The last pattern comes from openraft's heartbeat worker when Raft stops.
    "full-disk": re.compile(r"No space left on device|Previous I/O error occurred|HeartbeatWorker.* to RaftCore"),
    "freeze": re.compile(r"its job has given up on it while the daemon did not run"),
}
# Instances with this prefix run in QEMU. Their operations may fail halfway, so `WriteLog` judges them instead of `Expected`.
REAL_GUEST_PREFIX = "guest"
# A figure is level if its median in the last quarter of the rounds exceeds that in the third by at most a tenth and this.
LEVEL_SLACK = {"MiB of memory": 8, "descriptors": 8, "MiB of state": 8}
# With fewer rounds, caches and the log are still filling.
LEVEL_ROUNDS_MIN = 40


class Expected:
    """The state that the job results imply."""

    def __init__(self):
        self.exists = {}
        self.is_up = {}
        self.tags = {}
        self.n_ops = collections.Counter()
        self.findings = []

    def apply_job(self, job):
        """Applies the results of a job that has ended."""
        for op in job["ops"]:
            hook = HOOK_BY_OPCODE.get(op["input"]["OP_ID"])
            if hook:
                self.n_ops[hook, op["input"]["instance_name"]] += 1
            if op["status"] == "success":
                self.change(op["input"], True)
            elif op["status"] == "error":
                self.check_error(job["id"], op)
                self.change(op["input"], False)

    def change(self, op, is_certain):
        """Records what an opcode did, or what it may have done if it failed."""
        def put(table, key, value):
            table[key] = value if is_certain or table.get(key, NO) == value else MAYBE

        kind, name = op["OP_ID"], op.get("instance_name")
        if kind == "OP_INSTANCE_CREATE":
            put(self.exists, name, YES)
            put(self.is_up, name, YES if op.get("start") else NO)
        elif kind == "OP_INSTANCE_REMOVE":
            put(self.exists, name, NO)
        elif kind in ("OP_INSTANCE_STARTUP", "OP_INSTANCE_REBOOT"):
            put(self.is_up, name, YES)
        elif kind == "OP_INSTANCE_SHUTDOWN":
            put(self.is_up, name, NO)
        elif kind in ("OP_TAGS_SET", "OP_TAGS_DEL"):
            for tag in op["tags"]:
                owner = op["name"] if op["kind"] == "instance" else None
                put(self.tags, (owner, tag), YES if kind == "OP_TAGS_SET" else NO)

    def check_error(self, number, op):
        """An error must not contradict what earlier jobs did."""
        code, opcode = (op["fault"] or {}).get("code"), op["input"]
        name = opcode.get("instance_name") or opcode.get("name")
        known = [self.exists.get(name, NO)] if name else []
        if opcode["OP_ID"] == "OP_TAGS_DEL":
            known += [self.tags.get((name, tag), NO) for tag in opcode["tags"]]
        if code in IMPOSSIBLE and MAYBE not in known:
            self.findings.append(f"job {number} failed with {code}, which its earlier jobs exclude: {op['fault']}")

    def compare(self, instances, cluster_tags):
        """Returns the differences between the actual and the expected state."""
        problems = []
        found = {row["name"]: row for row in instances if not row["name"].startswith(REAL_GUEST_PREFIX)}
        for name, exists in self.exists.items():
            if exists != MAYBE and (exists == YES) != (name in found):
                problems.append(f"instance {name}: expected to exist: {exists}, exists: {name in found}")
            row = found.get(name)
            if row is None:
                continue
            is_up = self.is_up.get(name, MAYBE) if exists == YES else MAYBE
            if row["status"] not in STATUS[is_up]:
                problems.append(f"instance {name} is {row['status']}, expected to run: {self.is_up.get(name)}")
        problems += [f"instance {name} belongs to no job" for name in found if name not in self.exists]
        tags = {None: cluster_tags} | {name: row["tags"] for name, row in found.items()}
        for (name, tag), exists in self.tags.items():
            if exists != MAYBE and name in tags and (exists == YES) != (tag in tags[name]):
                problems.append(f"tag {tag} of {name or 'the cluster'}: expected: {exists}, exists: {tag in tags[name]}")
        return problems


def check_jobs(expected, history, jobs):
    """Checks that all jobs have ended, and that a submission became one job (at most one if unacknowledged)."""
    problems, by_marker = [], collections.defaultdict(list)
    for job in jobs:
        if job["status"] is None:
            if job["id"] in history.acknowledged:
                problems.append(f"job {job['id']} was acknowledged and is lost")
            continue
        markers = {entry[1] for op in job["ops"] for entry in op["input"]["reason"] if entry[0] == "gnt:user"}
        for marker in markers:
            by_marker[marker].append(job["id"])
        if job["status"] not in FINAL:
            problems.append(f"job {job['id']} is stuck: it is {job['status']}")
        if any((op["input"].get("instance_name") or "").startswith(REAL_GUEST_PREFIX) for op in job["ops"]):
            continue
        expected.apply_job(job)
        texts = [line["text"] for op in job["ops"] for line in op["log"]]
        repeated = [text for text, n in collections.Counter(texts).items() if n > 1 and not PROGRESS_LINE.match(text)]
        if repeated:
            problems.append(f"job {job['id']} has the same lines twice in its log: {repeated}")
    for marker, job in history.submissions.items():
        found = by_marker[marker]
        if (job is not None and found != [job]) or len(found) > 1:
            problems.append(f"submission {marker} was answered with job {job} and became {found}")
    problems += expected.findings
    expected.findings = []
    return problems


def check_locks(locks):
    """Checks that no lock is held or waited for."""
    return [f"a lock is left: {lock}" for lock in locks if lock["owner"] or lock["pending"]]


def check_hooks(node, lines, expected):
    """Checks that no job ran a hook twice on a node. The hooks log one line per run."""
    problems = []
    for (hook, phase, instance), n_runs in collections.Counter(tuple(line.split()) for line in lines).items():
        n_jobs = expected.n_ops[hook, instance]
        if n_runs > n_jobs and not instance.startswith(REAL_GUEST_PREFIX):
            problems.append(f"{node} ran {hook}-{phase} {n_runs} times for {instance}, which had {n_jobs} such jobs")
    return problems


def check_log(node, lines, kinds):
    """Checks that a daemon logged only errors that its node's faults explain."""
    explained = [EXPLAINED[kind] for kind in kinds if kind in EXPLAINED]
    return [
        f"{node} logged: {line}" for line in lines
        if BAD_LINE.search(line) and not any(text.search(line) for text in explained)
    ]


class WriteLog:
    """Finds lost writes in the console of hv/guest/writer.S, which repeats its history each time."""

    def __init__(self, guest):
        self.guest = guest
        self.last_acknowledged = 0
        self.checked_boots = set()

    def read(self, console):
        """Returns the problems that the complete lines show."""
        problems, boot = [], None
        for word, number in re.findall(r"(BOOT|FOUND|ACK|LOST) (\d+)\r?\n", console):
            number = int(number)
            if word == "BOOT":
                boot = number
            elif word == "ACK":
                self.last_acknowledged = max(self.last_acknowledged, number)
            elif word == "LOST":
                problems.append(f"{self.guest} has lost block {number}")
            elif boot is not None and boot not in self.checked_boots:
                self.checked_boots.add(boot)
                if number < self.last_acknowledged:
                    problems.append(f"the disk of {self.guest} ends at block {number} of {self.last_acknowledged}")
        return problems


def check_levels(node, rounds):
    """Checks that what a daemon has used after each round no longer grows."""
    quarter = len(rounds) // 4
    problems = []
    for name, slack in LEVEL_SLACK.items():
        third, last = (statistics.median(levels[name] for levels in part) for part in (rounds[-2 * quarter:-quarter], rounds[-quarter:]))
        if last > third * 1.1 + slack:
            problems.append(f"{node} keeps growing: from {third:.0f} to {last:.0f} {name} in a quarter of the run")
    return problems
