"""How a horde server answers the question of where a key runs.

The answer names the key's process, another horde server to ask, or the reason why the asker must
wait. If the key belongs to one of this server's shards and runs nowhere, the server starts it.
``_routing/_machines/search.py`` lists the answers.
"""

from contextlib import suppress
from typing import Any

from otpy import gen_server, process
from otpy._distribution.codec import DecodeError, decode
from otpy._runtime.process_state import From
from otpy.horde._children._machines.entries import Entry
from otpy.horde._children.runner import HURRY
from otpy.horde._children.starting import add_child, add_encoded
from otpy.horde._hosting.askers import ENDED, Asker, failed_start
from otpy.horde._hosting.host import KeyHost
from otpy.horde._hosting.start import encoded_spec, key_spec
from otpy.horde._key._machines.failed_starts import FailedStarts
from otpy.horde._key._machines.life import Reason
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._routing._machines.search import (
    ABSENT,
    CRASHED,
    NO_ANSWER,
    STARTING,
    Answer,
    Start,
    tick_interval,
)
from otpy.horde._routing.key_values import IGNORED
from otpy.terms.errors import CallExit, ChildError, StartError, StoreError
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.values import is_tuple

ANSWER_TIME = 1.0  # seconds after which a process that waits for a key is told the reason
LASTING_REFUSALS = ("max_children", "not_a_member")  # these fail a call without a retry
TICK = ("$askers",)


class Answers:
    """Answers the searches for keys. Only the horde server's process calls the methods."""

    def __init__(self, host: KeyHost) -> None:
        self.host = host
        self.horde = host.horde
        self.node = host.node
        self.askers = host.askers
        self.adders: dict[Ref, bytes] = {}  # the key of each running ``_add``, by its monitor
        self.adding: set[bytes] = set()
        self.is_ticking = False
        # The askers' clock. It adds up the planned intervals of the ticks, so that a pause of this
        # node does not count toward ``ANSWER_TIME``. An asker that is told to wait asks again
        # through its router, which is extra work for a node that is already behind.
        self.ticked = 0.0

    def ask(self, from_: From, identity: bytes, dead: Pid | None, start: Start) -> None:
        """Handle a lookup of a key's pid. The answer is sent now, or once the key has started."""
        asker = Asker(from_, dead, start, self.ticked)
        self.askers.setdefault(identity, []).append(asker)
        self.check(identity)
        self._arm()

    def tick(self) -> None:
        self.is_ticking = False
        long_ago = self.ticked - ANSWER_TIME
        for identity in list(self.askers):
            why = self.check(identity)
            self.askers.answer(identity, ("pending", why), lambda one: one.since <= long_ago)
        self._arm()

    def _arm(self) -> None:
        if self.askers and not self.is_ticking:
            self.is_ticking = True
            interval = tick_interval(len(self.askers))
            self.ticked += interval
            process.send_after(self.horde.pid, TICK, interval)

    def close(self) -> None:
        """Tell all askers that there is no answer, because the horde server is stopping."""
        for identity in list(self.askers):
            self.askers.answer(identity, NO_ANSWER)

    def check(self, identity: bytes) -> str:
        """Answer the askers of a key where possible; return why the remaining askers must wait."""
        children = self.horde.children
        if identity not in self.askers:
            return STARTING
        local = self.host.local_keys.get(identity)
        self._expect_request(identity)
        if local is not None and (failed := local.failed_starts) is not None:
            self._hurry(local, failed)
        if children.is_listed(identity):
            return self._check_entry(identity, children.entries[identity][1])
        if any(one.has_seen_failure for one in self.askers[identity]):
            # The failing key was stopped between two restarts. Make the waiting processes repeat
            # their lookups, so that the key is not started for a caller who has given up.
            self.askers.answer(identity, ("pending", STARTING), lambda one: one.has_seen_failure)
            return self.check(identity)
        if local is None:
            return self._check_shard(identity)
        if local.started_as in self.node.procs and not local.is_dismissed:
            self.askers.found(identity, local.started_as)
        return STARTING

    def _expect_request(self, identity: bytes) -> None:
        """Keep a new process from counting as idle while its first request is on the way."""
        local = self.host.local_keys.get(identity)
        if local is not None and not (local.life and local.life.has_had_request):
            local.is_requested |= any(one.has_request for one in self.askers.get(identity, ()))

    def _hurry(self, local: LocalKey, failed: FailedStarts) -> None:
        """Retry a failing key's start at once if a request waits; see ``FailedStarts``."""
        has_request = any(one.has_request for one in self.askers[local.identity])
        if has_request and failed.requested(self.node.clock.now()) and local.runner is not None:
            process.send(local.runner, HURRY)

    def still_fails(self, local: LocalKey) -> None:
        """Pass the error of a failed restart to waiting callers, once they have waited enough."""
        failed = local.failed_starts
        if failed is not None and failed.fails_callers:
            self.askers.answer(local.identity, failed_start(failed.reason), lambda x: x.has_request)

    def _check_entry(self, identity: bytes, entry: Entry) -> str:
        if entry.facts.failure is not None:
            self._end_pause(identity)
        if entry.state == "given_up" and identity in self.askers:
            return self._check_shard(identity)
        if entry.owner is None:
            return "no node has taken it over" + (", or can read it" if entry.declined else "")
        if entry.owner not in self.horde.members():
            return f"its node {entry.owner.node} is out of reach"
        if entry.state == "running":
            self.askers.found(identity, entry.pid)
            return "its process has ended, and is not back yet"
        if entry.facts.failure is not None:
            if entry.owner != self.horde.pid and entry.hand_off is None:
                # Refer requests to the key's own node. Only that node knows how long the key has
                # been failing, and can retry the start at once.
                ask_owner = "ask", entry.owner, [*self.horde.directory.servers]
                self.askers.answer(identity, ask_owner, lambda one: one.has_request)
            for one in self.askers.get(identity, ()):
                one.has_seen_failure = one.start != "deletion"
            return f"its process fails on {entry.owner.node}: {entry.facts.failure}"
        return f"its process is starting on {entry.owner.node}"

    def _end_pause(self, identity: bytes) -> None:
        """Stop restarting a failing key if ``horde.stop`` or ``horde.delete`` asks for it.

        A deletion needs a process, so ``horde.delete`` then starts the key once more.
        """
        starts = {one.start for one in self.askers[identity]}
        if "deletion" in starts or starts == {False}:
            gen_server.cast(self.horde.pid, ("abandon", identity))
        crashed = "failed", ENDED, CRASHED
        self.askers.answer(identity, crashed, lambda x: x.start == "deletion" and x.has_had_start)

    def _check_shard(self, identity: bytes) -> str:
        """Start a key that has no process or entry, or refer its askers to another node."""
        horde = self.horde
        directory = horde.directory
        is_resting = identity in horde.resting
        hosts = directory.hosts(identity)
        server = hosts[0] if hosts else horde.pid if is_resting else directory.owner(identity)
        if server is None or (server == horde.pid and self.host.server.may != "start"):
            if not horde.liveness.has_quorum():
                return "the horde refuses it: quorum_not_met"
            return "no node of the horde can start servers at present"
        if server != horde.pid:
            if server not in horde.members():
                return f"the node {server.node}, where it may be running, is out of reach"
            if horde.replica.exchange.is_catching_up:
                # Another new node may take this one for the owner, and would send the askers back.
                return f"the node {self.node.name} is still joining the horde"
            self.askers.answer(identity, ("ask", server, [*directory.servers]))
        elif is_resting:
            self.host.wake(identity)
        elif not directory.is_ready(identity, self.node.clock.now()):
            nodes = ", ".join(sorted(one.node for one in directory.awaited(identity)))
            return f"{nodes} must first say whether the server runs there" if nodes else STARTING
        elif identity not in self.adding:
            self._start(identity)
        return STARTING

    # Starting a key that is not running on any node.

    def _reason(self, askers: list[Asker]) -> Reason | None:
        starts = [one.start for one in askers]
        if True in starts:
            return "request"
        # Without a database, there is no alarm to fire and no row to delete.
        if self.horde.storage.queue is None:
            return None
        return "deletion" if "deletion" in starts else "alarm" if "alarm" in starts else None

    def _start(self, identity: bytes) -> None:
        askers = self.askers[identity]
        reason = self._reason(askers)
        if reason is None:
            self.askers.answer(identity, ABSENT)
            return
        if any(one.has_had_start for one in askers):
            self.askers.ended_at_once(identity)
            return
        for one in askers:
            one.has_had_start = bool(one.start)
        if not (self.horde.needs_entries or self.horde.children.is_listed(identity)):
            with suppress(DecodeError):
                child = decode(identity)
                if not self.host.class_of(child).needs_entry:
                    self.host.start(identity, child, reason)
                    return
        _, ref = process.spawn_monitor(_add, self.horde, identity, reason, green=True)
        self.adders[ref] = identity
        self.adding.add(identity)

    def added(self, ref: Ref, reason: Any) -> None:
        identity = self.adders.pop(ref)
        self.adding.discard(identity)
        has_answer = is_tuple(reason) and reason[:1] == (SHUTDOWN,)
        answer = reason[1] if has_answer else failed_start(reason)
        if answer == ABSENT:
            self.askers.has_no_row(identity)
        elif answer is not None:
            self.askers.answer(identity, answer)
        elif not self.horde.children.is_listed(identity):
            self.askers.ended_at_once(identity)
        self.check(identity)


def _add(horde: LocalHorde, identity: bytes, reason: Reason) -> None:
    """Add a key's entry. The exit reason has the askers' answer, or None after a start."""
    answer: Answer | None = None
    try:
        # Only a request may create a key that has no row yet. Check that here, because a process
        # that starts from the replicated map is not told why it was started.
        if reason != "request" and not horde.storage.has_row(identity):
            answer = ABSENT
        elif _add_entry(horde, identity) is None:
            answer = failed_start(IGNORED)
    except StoreError as error:
        answer = "failed", str(error), None
    except StartError as error:
        answer = failed_start(error.reason)
    except ChildError as error:
        lasts = error.reason in LASTING_REFUSALS
        answer = "failed", f"the horde refuses it: {error}", error.reason if lasts else None
    except CallExit:
        pass  # the horde server has stopped
    process.exit((SHUTDOWN, answer))


def _add_entry(horde: LocalHorde, identity: bytes) -> Pid | None:
    try:
        child = decode(identity)
    except DecodeError:
        # This node cannot decode the class or the key, so leave the start to another node.
        return add_encoded(horde, identity, encoded_spec(horde.name, identity)[0])
    return add_child(horde, key_spec(horde.name, child, child), None, None, identity)
