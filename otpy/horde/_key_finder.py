"""A server's answers to the question where the process of a key is.

It starts a missing key of its own shards, and lets the asker wait while a key starts or moves.

| answer                        | meaning                                                       |
|-------------------------------|---------------------------------------------------------------|
| ``("found", pid)``            | the process runs                                              |
| ``("ask", server, servers)``  | another server knows; ``servers`` are the owners of shards    |
| ``("absent",)``               | there is none, and the asker wanted none to start             |
| ``("pending", why)``          | not yet: ask again                                            |
| ``("failed", why, failure)``  | it did not start; ``failure`` is None if that may pass        |
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from otpy import gen_server, process
from otpy.behaviours._children import start_error
from otpy.distribution.codec import DecodeError, decode
from otpy.gen_server import reply
from otpy.horde._horde import Horde
from otpy.horde._key_start import encoded_spec, key_spec
from otpy.horde._key_values import IGNORED, LOAD_FAILED
from otpy.horde._machines.entries import Entry
from otpy.horde._starting import add_child, add_encoded
from otpy.horde._upgrade import objection
from otpy.runtime._current import current
from otpy.runtime.process_state import From
from otpy.terms.errors import CallExit, ChildError, StartError
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN, is_word
from otpy.terms.values import is_tuple

if TYPE_CHECKING:
    from otpy.horde._supervisor_server import State

TICK_INTERVAL = 0.05  # seconds between two checks of the keys for which somebody waits
TICK_INTERVAL_PER_KEY = 0.0002  # further seconds, so that the checks take a small share of the time
ANSWER_TIME = 1.0  # seconds after which an asker is told why it waits
LASTING_REFUSALS = ("max_children", "not_a_member")  # callers do not wait for these to pass
TICK = ("$askers",)
ABSENT = ("absent",)
STARTING = "its process is starting or moving"
ENDED = ("failed", "its process has ended right after its start", None)
Answer = tuple[Any, ...]


def tick_interval(keys: int) -> float:
    """Return the seconds until the next check of so many keys that wait."""
    return TICK_INTERVAL + keys * TICK_INTERVAL_PER_KEY


@dataclass(slots=True, eq=False)
class Asker:
    """A process that waits for a pid other than ``dead``."""

    from_: From
    dead: Pid | None
    start: bool
    since: float
    has_seen_failure: bool = False
    has_had_start: bool = False  # a second start for it must wait for the router's pause


class Finder:
    """The questions to one server, whose process calls all methods."""

    def __init__(self, state: "State") -> None:
        self.state, self.horde, self.node = state, state.horde, current().node
        self.askers: dict[bytes, list[Asker]] = {}
        self.adders: dict[Ref, bytes] = {}  # the processes that add keys with entries
        self.adding: set[bytes] = set()
        self.ticks = False

    def ask(self, from_: From, identity: bytes, dead: Pid | None, start: bool) -> None:
        """Handle a question."""
        asker = Asker(from_, dead, start, self.node.clock.now())
        self.askers.setdefault(identity, []).append(asker)
        self.check(identity)
        self._arm()

    def tick(self) -> None:
        """Check all keys again, and tell those who have waited for long why they do."""
        self.ticks, now = False, self.node.clock.now()
        for identity in list(self.askers):
            why = self.check(identity)
            late = [x for x in self.askers.get(identity, ()) if now - x.since >= ANSWER_TIME]
            self._answer(identity, ("pending", why), late)
        self._arm()

    def _arm(self) -> None:
        if self.askers and not self.ticks:
            self.ticks = True
            process.send_after(self.horde.pid, TICK, tick_interval(len(self.askers)))

    def close(self) -> None:
        """Answer all, because the server ends."""
        for identity in list(self.askers):
            self._answer(identity, ("failed", STARTING, None))

    def _answer(self, identity: bytes, answer: Answer, only: list[Asker] | None = None) -> None:
        askers = self.askers.pop(identity, [])
        for one in askers if only is None else only:
            reply(one.from_, answer)
        if only is not None and len(only) < len(askers):
            answered = set(only)
            self.askers[identity] = [one for one in askers if one not in answered]

    def check(self, identity: bytes) -> str:
        """Answer those who wait for a key as far as possible; return why the others wait."""
        horde = self.horde
        if identity not in self.askers:
            return STARTING
        if horde.children.is_listed(identity):
            return self._check_entry(identity, horde.children.entries[identity][1])
        tenure = self.state.tenures.get(identity)
        if self.askers[identity][0].has_seen_failure:
            # The key was stopped in its pause. A caller that has given up must not start it again.
            self._answer(identity, ("pending", STARTING))
            return STARTING
        if tenure is None:
            return self._check_shard(identity)
        if tenure.started_as in self.node.procs and not tenure.is_dismissed:
            self._found(identity, tenure.started_as)
        return STARTING

    def _found(self, identity: bytes, pid: Pid | None) -> None:
        self._answer(identity, ("found", pid), [x for x in self.askers[identity] if x.dead != pid])

    def _check_entry(self, identity: bytes, entry: Entry) -> str:
        if entry.facts.failure and not any(one.start for one in self.askers[identity]):
            gen_server.cast(self.horde.pid, ("abandon", identity))  # ``horde.stop`` ends its pause
        if entry.state == "given_up":
            return self._check_shard(identity)
        if entry.owner is None:
            return "no node has taken it over" + (", or can read it" if entry.declined else "")
        if entry.owner not in self.horde.members():
            return f"its node {entry.owner.node} is out of reach"
        if entry.state == "running":
            self._found(identity, entry.pid)
            return "its process has ended, and is not back yet"
        if entry.facts.failure is not None:
            for one in self.askers[identity]:
                one.has_seen_failure = True
            return f"its process fails on {entry.owner.node}: {entry.facts.failure}"
        return f"its process is starting on {entry.owner.node}"

    def _check_shard(self, identity: bytes) -> str:
        """Handle a key that has no process here, and no entry that names another node."""
        state, horde, directory = self.state, self.horde, self.horde.directory
        rests, hosts = identity in horde.resting, directory.hosts(identity)
        server = hosts[0] if hosts else horde.pid if rests else directory.owner(identity)
        if server is None or (server == horde.pid and state.may != "start"):
            if not horde.liveness.has_quorum():
                return "the horde refuses it: quorum_not_met"
            return "no node takes keys at present"
        if server != horde.pid:
            if server not in horde.members():
                return f"the node {server.node}, which may have it, is out of reach"
            self._answer(identity, ("ask", server, [*directory.servers]))
        elif rests:
            state.keys.wake(identity)
        elif not directory.is_ready(identity, self.node.clock.now()):
            nodes = ", ".join(sorted(one.node for one in directory.awaited(identity)))
            return f"{nodes} must first say whether the key runs there" if nodes else STARTING
        elif identity not in self.adding:
            self._start(identity)
        return STARTING

    # New keys.

    def _start(self, identity: bytes) -> None:
        state, askers = self.state, self.askers[identity]
        starts, old = any(one.start for one in askers), state.shards.old.pids
        if not (starts or old):
            self._answer(identity, ABSENT)
            return
        if any(one.has_had_start for one in askers):
            self._answer(identity, ENDED)
            return
        if not (state.shards.needs_entries or self.horde.children.is_listed(identity)):
            with suppress(DecodeError):
                child = decode(identity)
                if not state.keys.class_of(child).needs_entry:
                    for one in askers:
                        one.has_had_start = one.start
                    state.keys.start(identity, child)
                    return
        _, ref = process.spawn_monitor(_add, self.horde, identity, starts, [*old], green=True)
        self.adders[ref] = identity
        self.adding.add(identity)

    def start_failed(self, identity: bytes, reason: Any) -> None:
        """Tell those who wait for a key why it did not start."""
        askers = [one for one in self.askers.get(identity, ()) if one.start]
        self._answer(identity, _failure(reason), askers)

    def added(self, ref: Ref, reason: Any) -> None:
        """Handle the end of a process that has added a key."""
        identity = self.adders.pop(ref)
        self.adding.discard(identity)
        has_answer = is_tuple(reason) and reason[:1] == (SHUTDOWN,)
        answer = reason[1] if has_answer else _failure(reason)
        if answer is None and not self.horde.children.is_listed(identity):
            answer = ENDED
        if answer is not None:
            askers = self.askers.get(identity, [])
            self._answer(identity, answer, [x for x in askers if answer != ABSENT or not x.start])
        self.check(identity)


def _failure(reason: Any) -> Answer:
    if is_tuple(reason) and reason and is_word(reason[0], LOAD_FAILED):
        return "failed", reason[1], None
    if is_word(reason, IGNORED):
        return "failed", "its init returned IGNORE, or it ended at once", ("start", reason)
    return "failed", f"it did not start: {start_error(reason)}", ("start", reason)


def _add(found: Horde, identity: bytes, starts: bool, old: list[Pid]) -> None:
    """Add a key with an entry. The exit reason has the answer, or None if the key has started."""
    answer: Answer | None = None
    try:
        if (why := objection(found, identity, old)) is not None:
            answer = "failed", why, None
        elif not starts:
            answer = ABSENT
        elif _add_entry(found, identity) is None:
            answer = _failure(IGNORED)
    except StartError as error:
        answer = _failure(error.reason)
    except ChildError as error:
        lasts = error.reason in LASTING_REFUSALS
        answer = "failed", f"the horde refuses it: {error}", error.reason if lasts else None
    except CallExit:
        pass  # the server has stopped
    process.exit((SHUTDOWN, answer))


def _add_entry(found: Horde, identity: bytes) -> Pid | None:
    name = found.replica.name
    try:
        child = decode(identity)
    except DecodeError:  # this node declines the entry, and another one takes it
        return add_encoded(found, identity, encoded_spec(name, identity)[0])
    return add_child(found, key_spec(name, child, child), None, None, identity)
