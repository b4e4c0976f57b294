"""Calls to whichever process leads an election.

A node remembers the leader that a store has named, and asks again only after a call has failed. One
process asks for all callers of the node, so a hand-over costs the store a few requests.
"""

from functools import partial
from typing import Any

from otpy import gen_server, process
from otpy._behaviours._singleton.handover import call_waiting
from otpy._runtime._current import current
from otpy._runtime.node import Node
from otpy.election._requests import look_up
from otpy.election.store import StoreElection
from otpy.terms.errors import CallExit, StoreError, StoreRefused
from otpy.terms.handover import Proof
from otpy.terms.names import pid_from_stored
from otpy.terms.pid import Pid

LOOKUP_INTERVAL = 0.1  # seconds between two questions of a node to a store, at least
LOOKUP_TIMEOUT = 2.0  # seconds for the answer of the store
MAX_KNOWN = 1_000  # names of elections whose leader a node remembers


class KnownLeader:
    def __init__(self, node: Node, election: StoreElection) -> None:
        self.node = node
        self.election = election
        self.pid: Pid | None = None
        self.failure: StoreError | None = None  # the failure of the latest look-up
        self.lookups = 0  # look-ups that have ended
        self._not_before = float("-inf")

    def refresh(self) -> None:
        """Ask the store in the background, unless it is being asked or has just been."""
        now = self.node.clock.now()
        with self.node.lock:
            if now < self._not_before:
                return
            self._not_before = now + 2 * LOOKUP_TIMEOUT
        process.spawn(self.look_up)

    def look_up(self) -> None:
        try:
            self.pid, self.failure = _leader_of(self.election, LOOKUP_TIMEOUT), None
        except StoreError as error:
            self.failure = error
        self.lookups += 1
        self._not_before = self.node.clock.now() + LOOKUP_INTERVAL


class KnownLeaders:
    def __init__(self) -> None:
        self._by_name: dict[Any, list[KnownLeader]] = {}  # an election may have no hash

    def of(self, node: Node, election: StoreElection) -> KnownLeader:
        if len(self._by_name) > MAX_KNOWN:
            self._by_name = {}
        records = self._by_name.setdefault(repr(election.name), [])
        for known in records:
            if known.election is election or known.election == election:
                return known
        records.append(known := KnownLeader(node, election))
        return known


def _leader_of(election: StoreElection, timeout: float) -> Pid | None:
    holder = look_up(election, timeout)
    found = None if holder is None else pid_from_stored(holder.candidate)
    return found if isinstance(found, Pid) else None


def call_leader(
    election: StoreElection, request: Any, timeout: float | None, called: tuple[Any, ...]
) -> Any:
    if election.is_local:
        find_here = partial(_leader_of, election, 0.0)
        return call_waiting(gen_server.call, find_here, request, timeout, called, Proof.LEADER)
    node = current().node
    known = node.own(KnownLeaders).of(node, election)
    lookups, tried = known.lookups, False

    def find() -> Pid | None:
        nonlocal tried
        if not election.remembers_leader:
            known.look_up()
        elif tried or known.pid is None:
            known.refresh()
        if known.lookups > lookups and isinstance(failure := known.failure, StoreRefused):
            raise StoreRefused(*failure.args)
        tried = True
        return known.pid if election.remembers_leader or known.failure is None else None

    try:
        return call_waiting(gen_server.call, find, request, timeout, called, Proof.LEADER)
    except CallExit as error:
        if known.failure is not None:
            error.add_note(f"The store of the election gave no answer: {known.failure}")
        known.pid = None  # it may be frozen, and replaced by now
        raise
