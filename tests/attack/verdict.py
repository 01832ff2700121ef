"""Judges what clients were told and what the cluster has. This module only looks at data that others have collected."""

import collections
import re

FINAL = ("success", "error", "canceled")
YES, NO, MAYBE = "yes", "no", "maybe"
# If the state of an object is known, these errors mean that something was done twice or not at all.
IMPOSSIBLE = ("already_exists", "unknown_entity", "wrong_state", "resource_not_unique", "internal_error", "lu_diverged")
HOOK_OF = {
    "OP_INSTANCE_CREATE": "instance-add", "OP_INSTANCE_REMOVE": "instance-remove",
    "OP_INSTANCE_STARTUP": "instance-start", "OP_INSTANCE_SHUTDOWN": "instance-stop",
    "OP_INSTANCE_REBOOT": "instance-reboot",
}
# The status of an instance by whether it should run. A job that failed half-way may leave it in any of these.
STATUS = {
    YES: ("running",), NO: ("ADMIN_down",), MAYBE: ("running", "ADMIN_down", "ERROR_down", "ERROR_up"),
}
# What must never be in a daemon's log, unless a fault explains it.
BAD_LINE = re.compile(r" ERROR |panicked|violation in the fake world")
# Errors that a node may log if it had this kind of fault in the same round.
EXPLAINED = {
    # The last one comes from a part of Raft that notices its stop.
    "full-disk": re.compile(r"No space left on device|Previous I/O error occurred|HeartbeatWorker.* to RaftCore"),
}


class Expected:
    """What must exist after all jobs, as far as their results say."""

    def __init__(self):
        self.exists = {}
        self.is_up = {}
        self.tags = {}
        self.n_ops = collections.Counter()
        self.findings = []

    def follow(self, job):
        """Applies the results of a job that has ended."""
        for op in job["ops"]:
            hook = HOOK_OF.get(op["input"]["OP_ID"])
            if hook:
                self.n_ops[hook, op["input"]["instance_name"]] += 1
            if op["status"] == "success":
                self.change(op["input"], True)
            elif op["status"] == "error":
                self.check_error(job["id"], op)
                self.change(op["input"], False)

    def change(self, op, is_certain):
        """Notes what an opcode did, or what it may have done if it failed."""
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
        code, given = (op["fault"] or {}).get("code"), op["input"]
        name = given.get("instance_name") or given.get("name")
        known = [self.exists.get(name, NO)] if name else []
        if given["OP_ID"] == "OP_TAGS_DEL":
            known += [self.tags.get((name, tag), NO) for tag in given["tags"]]
        if code in IMPOSSIBLE and MAYBE not in known:
            self.findings.append(f"job {number} failed with {code}, which its earlier jobs exclude: {op['fault']}")

    def compare(self, instances, cluster_tags):
        """Returns what the cluster has and should not have, and the reverse."""
        wrong = []
        found = {row["name"]: row for row in instances}
        for name, exists in self.exists.items():
            if exists != MAYBE and (exists == YES) != (name in found):
                wrong.append(f"instance {name}: expected to exist: {exists}, exists: {name in found}")
            row = found.get(name)
            if row is None:
                continue
            is_up = self.is_up.get(name, MAYBE) if exists == YES else MAYBE
            if row["status"] not in STATUS[is_up]:
                wrong.append(f"instance {name} is {row['status']}, expected to run: {self.is_up.get(name)}")
        wrong += [f"instance {name} belongs to no job" for name in found if name not in self.exists]
        tags = {None: cluster_tags} | {name: row["tags"] for name, row in found.items()}
        for (name, tag), exists in self.tags.items():
            if exists != MAYBE and name in tags and (exists == YES) != (tag in tags[name]):
                wrong.append(f"tag {tag} of {name or 'the cluster'}: expected: {exists}, exists: {tag in tags[name]}")
        return wrong


def judge_jobs(expected, history, jobs):
    """Every acknowledged submission is one job, every other submission is at most one, and all have ended."""
    wrong, by_mark = [], collections.defaultdict(list)
    for job in jobs:
        if job["status"] is None:
            if job["id"] in history.acknowledged:
                wrong.append(f"job {job['id']} was acknowledged and is lost")
            continue
        marks = {entry[1] for op in job["ops"] for entry in op["input"]["reason"] if entry[0] == "gnt:user"}
        for mark in marks:
            by_mark[mark].append(job["id"])
        if job["status"] not in FINAL:
            wrong.append(f"job {job['id']} is stuck: it is {job['status']}")
        expected.follow(job)
        texts = [line["text"] for op in job["ops"] for line in op["log"]]
        repeated = [text for text, n in collections.Counter(texts).items() if n > 1]
        if repeated:
            wrong.append(f"job {job['id']} has the same lines twice in its log: {repeated}")
    for mark, job in history.submissions.items():
        found = by_mark[mark]
        if (job is not None and found != [job]) or len(found) > 1:
            wrong.append(f"submission {mark} was answered with job {job} and became {found}")
    wrong += expected.findings
    expected.findings = []
    return wrong


def judge_locks(locks):
    """No lock has an owner, and no job waits for one."""
    return [f"a lock is left: {lock}" for lock in locks if lock["owner"] or lock["pending"]]


def judge_hooks(node, lines, expected):
    """No job ran a script twice on a node. The scripts write one line for each run."""
    wrong = []
    for (hook, phase, instance), n_runs in collections.Counter(tuple(line.split()) for line in lines).items():
        n_jobs = expected.n_ops[hook, instance]
        if n_runs > n_jobs:
            wrong.append(f"{node} ran {hook}-{phase} {n_runs} times for {instance}, which had {n_jobs} such jobs")
    return wrong


def judge_log(node, lines, kinds):
    """A daemon logged no error that the faults of its node do not explain."""
    explained = [EXPLAINED[kind] for kind in kinds if kind in EXPLAINED]
    return [
        f"{node} logged: {line}" for line in lines
        if BAD_LINE.search(line) and not any(text.search(line) for text in explained)
    ]
