"""Collects the cluster's state after a round, and passes it to the checks in `verdict`."""

import os
import time

import verdict
from load import History
from cluster import RoundError, eventually

# The slowest jobs wait 10 seconds for each node that does not answer, one after the other.
JOBS_END_SECONDS = 300
# The number of jobs per `job info` command; more would make it slow.
JOBS_AT_ONCE = 200
# Longer waits are logged, together with their cause.
SLOW_SECONDS = 5


class Inspection:
    """Checks a cluster after each round."""

    def __init__(self, cluster, log_event):
        self.cluster = cluster
        self.log_event = log_event
        self.expected = verdict.Expected()
        self.last_job = 0
        self.log_read = {node.name: 0 for node in cluster.nodes}

    def check(self, history, injected):
        """Returns all findings. `injected` lists the kind and the node of each fault of the round."""
        findings = list(history.failed)
        try:
            for node in self.cluster.nodes:
                eventually(f"{node.name} answers", lambda node=node: self.query(node, ["cluster", "getmaster"]), 120)
            self.cluster.wait_voters()
            self.await_jobs(history)
            findings += verdict.check_jobs(self.expected, history, self.jobs(history))
            findings += self.check_objects()
            findings += self.check_late_jobs()
            findings += self.check_hooks()
        except RoundError as error:
            findings.append(str(error))
        return findings + self.check_logs(injected)

    def poll_until_clean(self, what, poll, seconds):
        """Polls until `poll` returns no problems; returns the problems that remain at the timeout."""
        begin, first, problems = time.monotonic(), None, []

        def is_clean():
            nonlocal first, problems
            problems = poll()
            first = first or problems
            return not problems

        try:
            eventually(what, is_clean, seconds)
        except RoundError:
            # `poll` never got an answer, which must not count as success.
            if not problems:
                raise
            return problems
        if time.monotonic() - begin > SLOW_SECONDS:
            self.log_event(f"waited {time.monotonic() - begin:.0f} s until {what}; at first: {first}")
        return []

    def query(self, node, args):
        """Returns the JSON output of a query, or None if the query failed."""
        answer = self.cluster.command(node, args)
        return answer.document if answer.code == 0 else None

    def open_jobs(self):
        """Returns the jobs that have not ended."""
        listed = self.cluster.must_succeed(self.cluster.nodes[0], ["job", "list", "-o", "id,status"]).document
        return [row for row in listed if row["status"] not in verdict.FINAL]

    def await_jobs(self, history):
        """Waits until every job has ended."""
        unacknowledged = [row["id"] for row in self.open_jobs() if row["id"] not in history.acknowledged]
        if unacknowledged:
            # The cluster cancels a job whose ID no client received, but only after two to four minutes.
            self.log_event(f"cancels the jobs {unacknowledged}, whose numbers no client was told")
            self.cluster.command(self.cluster.nodes[0], ["job", "cancel", *map(str, unacknowledged)])
        stuck = self.poll_until_clean("every job has ended", self.open_jobs, JOBS_END_SECONDS)
        if stuck:
            raise RoundError(f"these jobs are stuck: {stuck}")

    def jobs(self, history):
        """Returns all jobs of this round."""
        first = self.cluster.nodes[0]
        listed = self.cluster.must_succeed(first, ["job", "list", "-o", "id"]).document
        last = max([self.last_job, *history.acknowledged, *(row["id"] for row in listed)])
        found = []
        for begin in range(self.last_job + 1, last + 1, JOBS_AT_ONCE):
            numbers = [str(number) for number in range(begin, min(begin + JOBS_AT_ONCE, last + 1))]
            # Ignore the exit code: it only reports missing jobs, which the JSON output shows too.
            answer = self.cluster.command(first, ["job", "info", *numbers])
            if answer.document is None:
                raise RoundError(str(answer))
            found += answer.document
        self.last_job = last
        return found

    def check_objects(self):
        """Checks that no lock is left, and that instances, disks and tags match the job results."""
        first = self.cluster.nodes[0]

        def locks():
            return verdict.check_locks(self.cluster.must_succeed(first, ["debug", "locks"]).document)

        def differences():
            instances = self.cluster.must_succeed(first, ["instance", "list", "-o", "name,status,tags"]).document
            tags = self.cluster.must_succeed(first, ["cluster", "list-tags"]).document["tags"]
            return self.expected.compare(instances, tags)

        # Nodes report the status of their guests with a short delay.
        return self.poll_until_clean("no lock is left", locks, 30) + self.poll_until_clean("objects are right", differences, 30)

    def check_late_jobs(self):
        """The watcher may have started a guest while we waited for the objects. Its job runs hooks too."""
        self.poll_until_clean("the watcher's jobs have ended", self.open_jobs, JOBS_END_SECONDS)
        empty_history = History()
        return verdict.check_jobs(self.expected, empty_history, self.jobs(empty_history))

    def check_hooks(self):
        """Checks the lines that the hooks have logged."""
        problems = []
        for node in self.cluster.nodes:
            if os.path.exists(node.hooks):
                with open(node.hooks, encoding="utf-8") as file:
                    problems += verdict.check_hooks(node.name, file, self.expected)
        return problems

    def check_logs(self, injected):
        """Checks what the daemons have logged since the last round."""
        problems = []
        for node in self.cluster.nodes:
            begin, self.log_read[node.name] = self.log_read[node.name], os.path.getsize(node.log)
            lines = node.read_log(begin).splitlines()
            problems += verdict.check_log(node.name, lines, {kind for kind, name in injected if name == node.name})
        return problems
