"""Clients that continuously submit jobs and run queries, and the history of their results."""

import json
import os
import random
import re
import threading
import time

from verdict import FINAL

# A client stops waiting for a job after this time; the checks after the round then report why.
JOB_SECONDS = 300
TEMPLATES = (["-t", "fake", "-s", "4M"], ["-t", "diskless"], ["-t", "file", "-s", "1M", "--no-install", "--no-start"])


class History:
    """The clients' submissions, the replies, and their latency."""

    def __init__(self):
        self.lock = threading.Lock()
        # Maps each submission's unique marker to its job ID, or to None if it was not acknowledged.
        self.submissions = {}
        self.acknowledged = set()
        self.n_answers = 0
        self.n_unanswered = 0
        self.slowest = (0.0, "")
        # Commands that failed although their node had no fault.
        self.failed = []

    def record_submission(self, markers, jobs):
        with self.lock:
            for marker, job in zip(markers, jobs or [None] * len(markers)):
                self.submissions[marker] = job
            self.acknowledged.update(jobs)

    def record_result(self, node, answer, is_expected):
        """Records a command's result. It may fail if the node had a fault while it ran."""
        started = time.monotonic() - answer.seconds
        had_fault = node.fault or node.healed_at > started
        with self.lock:
            self.n_answers += is_expected
            self.n_unanswered += not is_expected
            # A command that waits for a job is as slow as the job.
            is_prompt = answer.args[:2] not in (["job", "wait"], ["debug", "submit-job"])
            if is_expected and is_prompt and not had_fault and answer.seconds > self.slowest[0]:
                self.slowest = (answer.seconds, f"{' '.join(answer.args)} on {node.name}")
            if not is_expected and not had_fault:
                self.failed.append(f"{node.name} had no fault, but {answer}")


class Client(threading.Thread):
    """A thread that performs one action after another until it is stopped."""

    def __init__(self, cluster, history, name, seed, stop):
        super().__init__(name=name, daemon=True)
        self.cluster = cluster
        self.history = history
        self.random = random.Random(f"{seed} {name}")
        self.stop_event = stop
        self.n_markers = 0
        self.error = None

    def run(self):
        try:
            while not self.stop_event.is_set():
                self.act()
        except Exception as error:  # pylint: disable=broad-except
            self.error = error

    def next_marker(self):
        """Returns a unique marker for a submission."""
        self.n_markers += 1
        return f"{self.name}-{self.n_markers}"

    def pick_node(self):
        """Usually picks a healthy node: a faulty one delays commands by a minute, and jobs by 10 seconds each."""
        healthy = [node for node in self.cluster.nodes if not node.fault]
        return self.random.choice(healthy if healthy and self.random.random() < 0.95 else self.cluster.nodes)


class Reader(Client):
    """Runs queries, which must succeed regardless of faults on other nodes."""

    QUERIES = (
        ["job", "list", "-o", "id,status,summary,received_ts"], ["job", "list", "--running"],
        ["instance", "list", "-o", "name,status,tags"], ["node", "list"], ["cluster", "info"], ["debug", "locks"],
        ["debug", "delay", "--plan", "1"], ["cluster", "list-tags"], ["cluster", "getmaster"],
    )

    def act(self):
        node, args = self.pick_node(), self.random.choice(self.QUERIES)
        answer = self.cluster.command(node, args)
        self.history.record_result(node, answer, answer.code == 0)
        self.stop_event.wait(self.random.uniform(0, 0.3))


class Writer(Client):
    """Submits jobs on objects that no other client changes, so their results can be predicted."""

    def act(self):
        actions = (self.instance_life_cycle, self.instance_life_cycle, self.delay, self.cancel, self.dependent_jobs, self.dependent_jobs)
        self.random.choice(actions)()
        self.stop_event.wait(self.random.uniform(0, 0.2))

    def submit(self, args):
        """Submits one job; returns its ID, or None if it was not acknowledged."""
        marker, node = self.next_marker(), self.pick_node()
        answer = self.cluster.command(node, args + ["--submit", "--reason", marker])
        document = answer.document or {}
        jobs = [entry["job"] for entry in document.get("jobs", [document]) if entry.get("job")]
        self.history.record_submission([marker], jobs)
        self.history.record_result(node, answer, bool(jobs))
        return jobs[0] if jobs else None

    def wait_for_job(self, job):
        """Waits for a job to end; returns its final status, or None after the timeout."""
        deadline = time.monotonic() + JOB_SECONDS
        while time.monotonic() < deadline:
            node = self.pick_node()
            answer = self.cluster.command(node, ["job", "wait", str(job)])
            status = (answer.document or {}).get("status")
            self.history.record_result(node, answer, status in FINAL)
            if status in FINAL:
                return status
            self.stop_event.wait(1)
        return None

    def run_job(self, args):
        """Runs a job to its end; returns whether it succeeded."""
        job = self.submit(args)
        return job is not None and self.wait_for_job(job) == "success"

    def instance_life_cycle(self):
        """Creates an instance, runs random operations on it, and removes it."""
        name, template = f"{self.next_marker()}.t", self.random.choice(TEMPLATES)
        primary = self.pick_node().name
        is_up = "--no-start" not in template
        if not self.run_job(["instance", "add", "-n", primary, "--no-nics", "-H", "fake", "-o", "noop", *template, name]):
            return
        for number in range(self.random.randrange(1, 7)):
            if self.stop_event.is_set():
                return
            if self.random.random() < 0.3:
                tag = f"tag{number}"
                done = self.run_job(["instance", "add-tags", name, tag])
                if done and self.random.random() < 0.5:
                    done = self.run_job(["instance", "remove-tags", name, tag])
            elif is_up and self.random.random() < 0.3:
                done = self.run_job(["instance", "reboot", name])
            else:
                done = self.run_job(["instance", "shutdown" if is_up else "startup", name])
                is_up = not is_up
            if not done:
                return
        self.run_job(["instance", "remove", "-f", name])

    def delay(self):
        """Submits jobs that compete for node locks."""
        node = self.pick_node().name
        priority = self.random.choice(["low", "normal", "high"])
        for _ in range(self.random.randrange(1, 4)):
            self.submit(["debug", "delay", "-n", node, "--no-master", "--priority", priority, "0.05"])

    def cancel(self):
        """Cancels a job while it is waiting or just starting."""
        node = self.pick_node().name
        self.submit(["debug", "delay", "-n", node, "0.2"])
        job = self.submit(["debug", "delay", "-n", node, "0.1"])
        if job is not None:
            # A job that has already started cannot be canceled, which is fine too.
            self.cluster.command(self.pick_node(), ["job", "cancel", str(job)])

    def dependent_jobs(self):
        """Submits a job that adds a tag, and a dependent job that removes the tag."""
        markers = [self.next_marker(), self.next_marker()]
        tags = {"kind": "cluster", "name": None, "tags": [markers[0]]}
        after = [[-1, ["success"]]]
        jobs = [
            [{"OP_ID": "OP_TAGS_SET", **tags}, {"OP_ID": "OP_TEST_DELAY", "duration": 0.01}],
            [{"OP_ID": "OP_TAGS_DEL", **tags, "depends": after}],
        ]
        files = []
        for marker, ops in zip(markers, jobs):
            for op in ops:
                op["reason"] = [["gnt:user", marker, 1]]
            files.append(os.path.join(self.cluster.work_dir, f"{marker}.json"))
            with open(files[-1], "w", encoding="utf-8") as file:
                json.dump(ops, file)
        node = self.pick_node()
        answer = self.cluster.command(node, ["debug", "submit-job", "-v", *files])
        found = re.search(r"Submitted jobs (\d+), (\d+)", answer.err)
        self.history.record_submission(markers, [int(job) for job in found.groups()] if found else [])
        ends = [entry.get("status") in FINAL for entry in (answer.document or {}).get("jobs", [])]
        self.history.record_result(node, answer, ends == [True, True])
        for file in files:
            os.remove(file)


def start_clients(cluster, history, seed, stop):
    """Starts all clients of a round."""
    clients = [Writer(cluster, history, f"{seed}w{number}", seed, stop) for number in range(5)]
    clients += [Reader(cluster, history, f"{seed}r{number}", seed, stop) for number in range(2)]
    for client in clients:
        client.start()
    return clients
