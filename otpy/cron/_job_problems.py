"""The lasting problems of jobs: an entry that keeps failing, a job that hangs, a full queue.

The node on which a job fails or hangs reports it. The previous failure and the next success may be
on any node, so a node on which an entry has failed looks for them in the ledger. A node that starts
does so for all its entries, because a job may have killed the node that knew.
"""

import logging
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from itertools import islice

from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._system.dates import datetime
from otpy.cron._claims import Claim
from otpy.cron._database import EPOCH, instant
from otpy.cron._ledger import Turn
from otpy.cron._machines.slots import Function, Limit

LOG = logger("otpy.cron")
FAILING, HANGING, QUEUE_FULL = "cron_job_failing", "cron_job_hanging", "cron_queue_full"
SINGLE_RUNS_FAILING = "cron_single_runs_failing"
SINGLE_RUNS_MEMORY = timedelta(hours=1)  # how long the failures of single runs are remembered
MAX_LOOKUPS = 450  # entries whose earlier failures one transaction reads
COMMIT_DELAY = timedelta(seconds=60)  # how long after its own timestamp a row may appear


@dataclass(slots=True)
class _Failures:
    """The attempts of an entry that are known to have failed since its last success."""

    count: int = 0
    last: datetime = EPOCH  # by the ledger's clock
    reason: str = ""


class JobProblems:
    def __init__(self, node: Node, names: Iterable[str]) -> None:
        self.unread = dict.fromkeys(names)  # entries whose failures the ledger is to be asked for
        self.node = node
        self.failures: dict[str, _Failures] = {}
        self.single_runs: dict[str, _Failures] = {}  # by job, because no entry fails twice
        self.hanging: dict[str, dict[Claim, str]] = {}  # the cause for each job, by entry
        self.full: set[Limit] = set()
        self.reviewed = EPOCH  # when the successes of other nodes were last read

    def problem(self, kind: str, subject: str) -> Problem:
        return Problem(self.node, LOG, kind, subject)

    # Failures.

    def failed(self, name: str, reason: str, now: datetime, least: int = 1) -> None:
        if not self.failures:
            self.reviewed = now
        if name not in self.failures:
            self.unread[name] = None
        count = self.failures[name].count if name in self.failures else 0
        self._note(name, _Failures(max(count + 1, least), now, reason))

    def _note(self, name: str, failures: _Failures) -> None:
        self.failures[name] = failures
        if failures.count > 1:
            self.problem(FAILING, name).report(
                f"{self.node.name}: the job {name} has failed at least {failures.count} times in a "
                f"row: {failures.reason}",
                logging.ERROR,
            )

    def recovered(self, name: str, how: str = "has succeeded again") -> None:
        if self.failures.pop(name, None) is not None:
            self.problem(FAILING, name).clear(f"{self.node.name}: the job {name} {how}")

    def review(self, turn: Turn, paused: Container[str], over: Container[str]) -> None:
        """Take up the failures and successes in the ledger.

        Forget the entries that are ``paused``, and the stored ones that are ``over``.
        """
        names = [*islice(reversed(self.unread), MAX_LOOKUPS)]
        if not self.failures:
            self.reviewed = instant(turn.now)
        active = [name for name in names if name not in paused and name not in over]
        for row in turn.failing(active):
            count = max(2, row.attempt - (row.state == "claimed"))
            known = self.failures.get(row.name)
            if known is None:
                reason = f"{row.reason or 'its attempts failed or were interrupted'} ({row.id})"
                known = _Failures(0, row.finished or row.started or instant(turn.now), reason)
            if known.count < count:
                self._note(row.name, replace(known, count=count))
        for name in names:
            del self.unread[name]
        if not self.failures:
            return
        successes = turn.successes(self.reviewed - COMMIT_DELAY)
        self.reviewed = instant(turn.now)
        for name, failures in list(self.failures.items()):
            if name in successes and successes[name] > failures.last:
                self.recovered(name)
            elif name in paused:
                self.recovered(name, "is paused")
            elif name in over:
                self.recovered(name, "has no further runs")

    def single_run_failed(self, job: str, reason: str, now: datetime) -> None:
        """Count a stored entry whose only run has failed permanently."""
        count = self.single_runs.get(job, _Failures()).count + 1
        self.single_runs[job] = _Failures(count, now, reason)
        if count > 1:
            self.problem(SINGLE_RUNS_FAILING, job).report(
                f"{self.node.name}: {count} single runs of the job {job} have failed in a row: "
                f"{reason}",
                logging.ERROR,
            )

    def review_single_runs(
        self, turn: Turn, jobs_of: Callable[[Turn, list[str]], set[str]]
    ) -> None:
        """Forget the failures of jobs that have succeeded since on any node, and old ones."""
        for job, failures in list(self.single_runs.items()):
            is_old = failures.last + SINGLE_RUNS_MEMORY < instant(turn.now)
            if is_old or job in jobs_of(turn, turn.done_since(failures.last)):
                self.single_runs_recovered(job)

    def single_runs_recovered(self, job: str) -> None:
        if self.single_runs.pop(job, None) is not None:
            text = f"{self.node.name}: the single runs of the job {job} no longer fail"
            self.problem(SINGLE_RUNS_FAILING, job).clear(text)

    # Jobs that do not end.

    def hangs(self, claim: Claim, cause: str) -> None:
        text = f"{self.node.name}: {claim.id} {cause}"
        self.hanging.setdefault(claim.name, {})[claim] = text
        self.problem(HANGING, claim.name).report(text)

    def hangs_no_more(self, claim: Claim) -> None:
        others = self.hanging.get(claim.name)
        if others is None or others.pop(claim, None) is None:
            return
        problem = self.problem(HANGING, claim.name)
        if others:
            problem.report(next(iter(others.values())))
        else:
            del self.hanging[claim.name]
            problem.clear(f"{self.node.name}: {claim.id} holds up no other run any more")

    def queues_stand_still(self, oldest: Mapping[Limit, Claim]) -> None:
        """Report the queues and functions for which slots wait, each with its oldest job."""
        for limit, claim in oldest.items():
            if isinstance(limit, Function):
                cause = f"{limit.name} has reached its limit of runs and none of them ends"
                remedy = "List its queue in queues= with a higher limit"
            else:
                cause = f"the queue {limit} is full and none of its jobs ends"
                remedy = "Raise the limit in queues="
            self.problem(QUEUE_FULL, _name_of(limit)).report(
                f"{self.node.name}: slots wait because {cause}; the oldest is {claim.id}. "
                f"{remedy}, or give the jobs a timeout, which ends a job midway"
            )
        self.queues_move(self.full - oldest.keys())
        self.full.update(oldest)

    def queues_move(self, limits: Iterable[Limit]) -> None:
        for limit in self.full.intersection(limits):
            self.full.remove(limit)
            name = _name_of(limit)
            queue = f"of {name}" if isinstance(limit, Function) else name
            self.problem(QUEUE_FULL, name).clear(f"{self.node.name}: the queue {queue} moves again")


def _name_of(limit: Limit) -> str:
    return limit.name if isinstance(limit, Function) else limit
