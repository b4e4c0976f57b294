"""The problem ``name_no_quorum``: processes of this node want a leased name that nobody can get."""

import logging
from functools import partial
from typing import Any

import msgspec

from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy.global_._machines.lease import Candidate
from otpy.global_._machines.lease_messages import CROWDED, MISCONFIGURATIONS, OTHER_LEASE, Refused
from otpy.terms.plain import name_text
from otpy.terms.texts import shown

LOG = logger("otpy.global")
TAKEOVER_LEASES = 3  # the longest takeover, in leases; a longer vacancy is a problem
LONGEST_RETRY_PAUSE = 5.0  # seconds that an elector may wait between two registrations
FIXED_NODES = "A quorum is for a fixed set of nodes; if yours change, elect in a database instead"


class _Vacancy(msgspec.Struct):
    problem: Problem
    since: float
    refused_at: float


class Vacancies:
    """The names of one node whose latest attempts have failed while no holder was known."""

    def __init__(self, node: Node, lease: float) -> None:
        self._node = node
        self._patience = TAKEOVER_LEASES * lease
        self._open: dict[Any, _Vacancy] = {}

    def refused(self, candidate: Candidate) -> None:
        node = self._node
        name = candidate.name
        now = node.clock.now()
        vacancy = self._open.get(name)
        if vacancy is None:
            problem = Problem(node, LOG, "name_no_quorum", str(name_text(name)))
            vacancy = self._open[name] = _Vacancy(problem, now, now)
            self._expire(name, vacancy)
        vacancy.refused_at = now
        if now - vacancy.since >= self._patience:
            vacancy.problem.owner = candidate.pid
            text = f"{node.name}: no process here can get {shown(name)}: {_cause(candidate)}"
            vacancy.problem.report(text, logging.ERROR)

    def filled(self, name: Any) -> None:
        self._end(name, "has a holder again")

    def _end(self, name: Any, outcome: str) -> None:
        if (vacancy := self._open.pop(name, None)) is not None:
            vacancy.problem.clear(f"{self._node.name}: {shown(name)} {outcome}")

    def _expire(self, name: Any, vacancy: _Vacancy) -> None:
        """Forget a name when no process asks for it any more."""
        node = self._node
        due = vacancy.refused_at + self._patience + LONGEST_RETRY_PAUSE
        if self._open.get(name) is not vacancy:
            return
        if node.clock.now() < due:
            node.timers.arm(due, node.new_ref(), None, action=partial(self._expire, name, vacancy))
        else:
            self._end(name, "is no longer wanted here")


def _cause(candidate: Candidate) -> str:
    quorum = candidate.quorum
    reachable = candidate.reachable()
    needs = f"it needs the consent of {quorum.majority} nodes"
    if len(reachable) < quorum.majority:
        missing = ", ".join(one for one in quorum.members if one not in reachable)
        which = f"missing: {missing}" if missing else f"quorum={quorum.size}"
        connected = f"{len(reachable)} of those that can give it are connected"
        return f"{needs}, and {connected} ({which}). {FIXED_NODES}"
    for node, refused in sorted(candidate.refused.items()):
        if refused.why in MISCONFIGURATIONS:
            return _misconfiguration(node, refused)
    return f"{needs}, which do not answer or have promised it to a node that is out of reach"


def _misconfiguration(node: str, refused: Refused) -> str:
    quorum = refused.quorum
    if refused.why == CROWDED:
        return f"{refused.nodes} nodes are too many for quorum={quorum.size}. {FIXED_NODES}"
    if refused.why == OTHER_LEASE:
        return f"{node} has lease_time={refused.lease:g}, and all nodes need the same"
    return f"{node} has quorum={[*quorum.members] or quorum.size}, and all nodes need the same"
