"""Tests that each check in `verdict` fails when it should, with made-up data and without daemons."""

import types

import verdict

CREATE = {"OP_ID": "OP_INSTANCE_CREATE", "instance_name": "a.t", "start": True}
SHUTDOWN = {"OP_ID": "OP_INSTANCE_SHUTDOWN", "instance_name": "a.t"}
DISK_LINE = "2026-01-01T00:00:00Z ERROR writing the log failed: No space left on device"


def job(number, marker, opcode, status="success", fault=None, log=()):
    """One job with one opcode, as `gantry job info --json` shows it."""
    opcode = dict(opcode, reason=[["gnt:user", marker, 1]])
    lines = [{"text": text} for text in log]
    return {"id": number, "status": status, "ops": [{"input": opcode, "status": status, "fault": fault, "log": lines}]}


def job_findings(*jobs, submissions=(("m1", 1),)):
    """Checks jobs. `submissions` pairs each marker with the job ID that the client received, or None."""
    history = types.SimpleNamespace(submissions=dict(submissions), acknowledged={number for _, number in submissions if number})
    return verdict.check_jobs(verdict.Expected(), history, jobs)


def object_findings(*instances, tags=()):
    """Checks instances and cluster tags after job 1 has created and started a.t."""
    expected = verdict.Expected()
    expected.apply_job(job(1, "m1", CREATE))
    return expected.compare([{"name": name, "status": status, "tags": []} for name, status in instances], tags)


def hook_findings(*lines):
    """Checks the hook log after job 1 has created and started a.t."""
    expected = verdict.Expected()
    expected.apply_job(job(1, "m1", CREATE))
    return verdict.check_hooks("node1.t", lines, expected)


def lock_findings(owner, pending):
    return verdict.check_locks([{"name": "instance/a.t", "owner": owner, "pending": pending}])


def log_findings(line, *kinds):
    return verdict.check_log("node1.t", [line], kinds)


def write_findings(console):
    return verdict.WriteLog("guest0.t").read(console)


def level_findings(growth):
    rounds = [dict.fromkeys(verdict.LEVEL_SLACK, 50 + growth * number) for number in range(verdict.LEVEL_ROUNDS_MIN)]
    return verdict.check_levels("node1.t", rounds)


def cases():
    """Returns each case's name, its findings, and a text that they must contain (None: no findings)."""
    good = job(1, "m1", CREATE)
    exists = {"code": "already_exists"}
    return [
        ("good job", job_findings(good), None),
        ("lost job", job_findings({"id": 1, "status": None}), "was acknowledged and is lost"),
        ("lost submission", job_findings(job(1, "other", CREATE)), "answered with job 1 and became []"),
        ("repeated submission", job_findings(good, job(2, "m1", SHUTDOWN)), "became [1, 2]"),
        ("unanswered and repeated", job_findings(good, job(2, "m1", SHUTDOWN), submissions=[("m1", None)]), "became [1, 2]"),
        ("unanswered and never a job", job_findings(submissions=[("m1", None)]), None),
        ("stuck job", job_findings(job(1, "m1", CREATE, status="running")), "is stuck"),
        ("repeated step", job_findings(job(1, "m1", CREATE, log=["created", "created"])), "same lines twice"),
        ("repeated creation", job_findings(job(1, "m1", CREATE, "error", exists)), "already_exists"),
        ("good hook", hook_findings("instance-add pre a.t"), None),
        ("repeated hook", hook_findings("instance-add pre a.t", "instance-add pre a.t"), "ran instance-add-pre 2 times"),
        ("free lock", lock_findings(None, []), None),
        ("leftover lock", lock_findings([1], []), "a lock is left"),
        ("job that waits for a lock", lock_findings(None, [[1]]), "a lock is left"),
        ("good object", object_findings(("a.t", "running")), None),
        ("lost object", object_findings(), "expected to exist"),
        ("object in a wrong state", object_findings(("a.t", "ADMIN_down")), "expected to run"),
        ("object of no job", object_findings(("a.t", "running"), ("b.t", "running")), "belongs to no job"),
        ("kept writes", write_findings("BOOT 1\nFOUND 0\nACK 1\nBOOT 2\nFOUND 2\nBOOT 1\nFOUND 0\n"), None),
        ("lost writes", write_findings("BOOT 1\nFOUND 0\nACK 9\nBOOT 2\nFOUND 8\n"), "ends at block 8 of 9"),
        ("damaged block", write_findings("LOST 7\n"), "has lost block 7"),
        ("level use", level_findings(0), None),
        ("leak", level_findings(10), "keeps growing"),
        ("explained error", log_findings(DISK_LINE, "full-disk"), None),
        ("error of another fault", log_findings(DISK_LINE, "kill"), "node1.t logged"),
        ("panic", log_findings("thread 'main' panicked at x.rs:1", "full-disk"), "node1.t logged"),
        ("effect that happened twice", log_findings(" ERROR a violation in a fake backend", "full-disk"), "node1.t logged"),
    ]


def run():
    """Prints the failed cases and a summary; returns the exit code."""
    all_cases, n_failed = cases(), 0
    for name, findings, wanted in all_cases:
        is_right = not findings if wanted is None else any(wanted in finding for finding in findings)
        if not is_right:
            n_failed += 1
            print(f"FAILED {name}: wanted {wanted!r}, found {findings}")
    print(f"{len(all_cases) - n_failed} passed, {n_failed} failed")
    return 1 if n_failed else 0
