"""Collects what the cluster has after a round, and lets `verdict` judge it."""

import os
import time

import verdict
from load import History
from cluster import Trouble, eventually

# The slowest jobs wait 10 seconds for each node that does not answer, one after the other.
CALM_SECONDS = 300
# As many jobs as one command line may name without being slow.
JOBS_AT_ONCE = 200
# A wait that takes longer is noted with what it waited for.
SLOW_SECONDS = 5


class Inspection:
    """Checks a cluster after each round."""

    def __init__(self, cluster, note):
        self.cluster = cluster
        self.note = note
        self.expected = verdict.Expected()
        self.last_job = 0
        self.log_read = {node.name: 0 for node in cluster.nodes}

    def check(self, history, inflicted):
        """Returns everything that is wrong. `inflicted` has the kind and the node of each fault of the round."""
        findings = list(history.failed)
        try:
            for node in self.cluster.nodes:
                eventually(f"{node.name} answers", lambda node=node: self.rows(node, ["cluster", "getmaster"]), 120)
            self.cluster.wait_voters()
            self.await_jobs(history)
            findings += verdict.judge_jobs(self.expected, history, self.jobs(history))
            findings += self.check_objects()
            findings += self.check_late_jobs()
            findings += self.check_hooks()
        except Trouble as trouble:
            findings.append(str(trouble))
        return findings + self.check_logs(inflicted)

    def settle(self, what, look, seconds):
        """Waits until `look` finds nothing wrong; returns what is still wrong at the end."""
        begin, first, wrong = time.monotonic(), None, []

        def is_good():
            nonlocal first, wrong
            wrong = look()
            first = first or wrong
            return not wrong

        try:
            eventually(what, is_good, seconds)
        except Trouble:
            # Without any answer nothing was found wrong, but nothing was found right either.
            if not wrong:
                raise
            return wrong
        if time.monotonic() - begin > SLOW_SECONDS:
            self.note(f"waited {time.monotonic() - begin:.0f} s until {what}; at first: {first}")
        return []

    def rows(self, node, words):
        """The document of a question; None if there was no answer."""
        answer = self.cluster.ask(node, words)
        return answer.document if answer.code == 0 else None

    def open_jobs(self):
        """The jobs that have not ended."""
        listed = self.cluster.must(self.cluster.nodes[0], ["job", "list", "-o", "id,status"]).document
        return [row for row in listed if row["status"] not in verdict.FINAL]

    def await_jobs(self, history):
        """Waits until every job has ended."""
        silent = [row["id"] for row in self.open_jobs() if row["id"] not in history.acknowledged]
        if silent:
            # If no client got its number, the cluster itself cancels a job, but only after two to four minutes.
            self.note(f"cancels the jobs {silent}, whose numbers no client was told")
            self.cluster.ask(self.cluster.nodes[0], ["job", "cancel", *map(str, silent)])
        stuck = self.settle("every job has ended", self.open_jobs, CALM_SECONDS)
        if stuck:
            raise Trouble(f"these jobs are stuck: {stuck}")

    def jobs(self, history):
        """All jobs of this round."""
        first = self.cluster.nodes[0]
        listed = self.cluster.must(first, ["job", "list", "-o", "id"]).document
        last = max([self.last_job, *history.acknowledged, *(row["id"] for row in listed)])
        found = []
        for begin in range(self.last_job + 1, last + 1, JOBS_AT_ONCE):
            numbers = [str(number) for number in range(begin, min(begin + JOBS_AT_ONCE, last + 1))]
            # The exit code tells of jobs that do not exist, which the document shows as well.
            answer = self.cluster.ask(first, ["job", "info", *numbers])
            if answer.document is None:
                raise Trouble(str(answer))
            found += answer.document
        self.last_job = last
        return found

    def check_objects(self):
        """No lock is left, and instances, disks and tags are as the results of jobs say."""
        first = self.cluster.nodes[0]

        def locks():
            return verdict.judge_locks(self.cluster.must(first, ["debug", "locks"]).document)

        def differences():
            instances = self.cluster.must(first, ["instance", "list", "-o", "name,status,tags"]).document
            tags = self.cluster.must(first, ["cluster", "list-tags"]).document["tags"]
            return self.expected.compare(instances, tags)

        # What nodes report of their guests arrives a moment later.
        return self.settle("no lock is left", locks, 30) + self.settle("objects are right", differences, 30)

    def check_late_jobs(self):
        """The watcher may have started a guest while we waited for the objects. Its job runs hooks too."""
        self.settle("the watcher's jobs have ended", self.open_jobs, CALM_SECONDS)
        unasked = History()
        return verdict.judge_jobs(self.expected, unasked, self.jobs(unasked))

    def check_hooks(self):
        """Reads the notes of the scripts for hooks."""
        wrong = []
        for node in self.cluster.nodes:
            if os.path.exists(node.hooks):
                with open(node.hooks, encoding="utf-8") as file:
                    wrong += verdict.judge_hooks(node.name, file, self.expected)
        return wrong

    def check_logs(self, inflicted):
        """Reads what the daemons have logged since the last round."""
        wrong = []
        for node in self.cluster.nodes:
            begin, self.log_read[node.name] = self.log_read[node.name], os.path.getsize(node.log)
            lines = node.read_log(begin).splitlines()
            wrong += verdict.judge_log(node.name, lines, {kind for kind, name in inflicted if name == node.name})
        return wrong
