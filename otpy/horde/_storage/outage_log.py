"""Logs the outage of a database once, however many hordes of the node use that database.

Each horde still has its own problem, so health checks and commands show all that are affected.
"""

from math import inf
from typing import Any

from otpy._system.thread_locks import RLock
from otpy.runtime.logger import Logger
from otpy.runtime.node import Node
from otpy.runtime.problems import Problem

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
