"""Logs the outage of a database once, however many hordes of the node use that database.

Each horde still has its own problem, so health checks and commands show all that are affected.
"""

import logging
from math import inf
from typing import Any
from weakref import WeakValueDictionary

from otpy._runtime.logger import Logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._system.thread_locks import RLock

# Seconds after the end of the logged problem in which the other hordes may still be recovering.
RECOVERY_TIME = 10.0


class _Silent(Logger):
    def _log(self, *args: Any, **options: Any) -> None:
        pass


SILENT = _Silent("otpy.horde")


class OutageLog:
    """For each kind of problem, the first horde that reports it speaks for the others."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._lock = RLock()
        # By kind: the problem that is logged, and when it was last seen to be open.
        self._logged: dict[str, tuple[Problem, float]] = {}

    def report(self, problem: Problem, text: str, level: int) -> None:
        """Do what ``Problem.report`` does, but log nothing if another horde has logged it."""
        kind, horde = problem.key
        now = self._node.clock.now()
        with self._lock:
            logged, seen_at = self._logged.get(kind, (problem, -inf))
            if logged.is_open and not logged.is_abandoned:
                self._logged[kind] = logged, now
            elif not problem.is_open or now - seen_at > RECOVERY_TIME:
                logged = problem
                self._logged[kind] = logged, now
            if logged.key != problem.key:
                problem = Problem(self._node, SILENT, kind, horde, owner=problem.owner)
            problem.report(text, level)

    def explains(self, problem: Problem) -> bool:
        """Return whether a recent outage may be the cause of a problem of another kind."""
        since = self._node.clock.now() - RECOVERY_TIME
        with self._lock:
            return any(
                at >= since for kind, (_, at) in self._logged.items() if kind != problem.key[0]
            )


class OutageLogs:
    """The ``OutageLog`` of each horde of one node that has a database."""

    def __init__(self) -> None:
        self.by_horde = WeakValueDictionary[str, OutageLog]()

    def report_delay(self, problem: Problem, text: str) -> None:
        """Report that a horde is held up. During an outage, only one of the hordes logs this."""
        log = self.by_horde.get(problem.key[1])
        if log is not None and log.explains(problem):
            log.report(problem, text, logging.WARNING)
        else:
            problem.report(text)
