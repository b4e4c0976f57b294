"""The locator of a node that runs hordes: it tells routers where the process of a key is.

A key is a child of the horde's dynamic supervisor, which places, moves and takes it over like any
other. The locator waits while the child moves, and adds a child that is missing once the other
nodes have agreed (``_machines/claims.py``). It answers a router with one of these:

| answer                        | meaning                                                  |
|-------------------------------|----------------------------------------------------------|
| ``("found", pid)``            | the process runs                                         |
| ``("absent",)``               | there is none, and the router wanted none to start       |
| ``("pending", why)``          | not yet: ask again                                       |
| ``("failed", why, failure)``  | it did not start; ``failure`` is None if that may pass   |
| ``("elsewhere", why)``        | this node does not run the horde, or cannot read the key |
"""

from contextlib import suppress
from dataclasses import dataclass, field
from operator import methodcaller
from typing import Any

from otpy import gen_server, process
from otpy.behaviours._departure import Departures
from otpy.behaviours._internal_server import InternalServer, as_request
from otpy.behaviours._server_loop import Loop
from otpy.behaviours.child_spec import child_spec
from otpy.behaviours.results import NoReply, Ok, Reply
from otpy.crdt.replica import yield_between_steps
from otpy.distribution.codec import DecodeError, decode
from otpy.gen_server import reply
from otpy.horde._key_loop import KeyLoop, start_key
from otpy.horde._key_queue import Job
from otpy.horde._key_values import LOAD_FAILED, KeyedChild
from otpy.horde._machines.claims import Claim, Claims
from otpy.horde._machines.routes import Key
from otpy.horde._starting import add_child
from otpy.horde._supervisor_server import Horde, find
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.ports import NodeType
from otpy.runtime.process_state import From
from otpy.terms.errors import CallExit, ChildError, NameTaken, NotRegistered, StartError, StoreError
from otpy.terms.handover import PROVES
from otpy.terms.messages import Down, Response
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import reason_text
from otpy.terms.reasons import NOPROC, SHUTDOWN, is_word
from otpy.terms.values import is_tuple

LOG = logger("otpy.horde")
LOCATOR = "otpy_horde_locator"
TICK_INTERVAL = 0.05  # seconds between two checks of the keys for which routers wait
TICK_INTERVAL_PER_KEY = 0.0002  # further seconds, so that the checks take a small share of the time
AT_ONCE = 100  # keys or casts that are handled before other processes may run
ANSWER_TIME = 1.0  # seconds after which a router is told why it waits
LASTING_REFUSALS = ("max_children", "not_a_member")  # of a supervisor; callers do not wait for them
OVER = ("ended", "given_up")  # the states of a child that a request starts again
TICK = ("$tick",)


def start_on_demand(node: Node, name: str, server: type[InternalServer[Any]]) -> Pid:
    """Return a server that lives as long as its node, and start it if it is missing."""
    pid = node.names.table.get(name)
    if pid is None:
        node.on_demand[name] = node.clock.now()
        loop = Loop(server(), None, None, None, None)
        proc = node.unlisted("kernel", None, (), loop)  # no caller waits, and none is its ancestor
        loop.attach(proc)
        with suppress(NameTaken):  # another process was faster
            node.names.enter(name, proc, node.procs)
            proc.start()
        pid = node.names.table[name]
    return pid


def tick_interval(keys: int) -> float:
    """Return the seconds until the next check of so many keys that wait."""
    return TICK_INTERVAL + keys * TICK_INTERVAL_PER_KEY


def hosted(node: Node, name: str) -> Horde | None:
    """Return the supervisor of a horde on this node, unless it is missing or about to stop."""
    with suppress(NotRegistered):
        found = find(node, name)
        return None if found.pid in found.children.leaving else found
    return None


def possible_hosts(node: Node, which: NodeType = "visible") -> list[str]:
    """Return the connected nodes that can have a locator: no older ones, and none of Erlang."""
    router = node.router
    return (
        [] if router is None else [x for x in router.nodes(which) if router.understands(x, PROVES)]
    )


@dataclass(slots=True)
class Asker:
    """A router that waits for a process other than ``dead``."""

    from_: From
    dead: Pid | None
    start: bool
    since: float


@dataclass(slots=True)
class State:
    """The state of a locator."""

    claims: Claims = field(default_factory=Claims)
    askers: dict[Key, list[Asker]] = field(default_factory=dict[Key, list[Asker]])
    votes: dict[Ref, tuple[Claim, str]] = field(default_factory=dict[Ref, tuple[Claim, str]])
    adding: dict[Ref, Claim] = field(default_factory=dict[Ref, Claim])
    # Nodes that had no locator. If one starts there later, it asks this one before it adds a key.
    without: set[str] = field(default_factory=set[str])
    ticks: bool = False


class Locator(InternalServer[State]):
    """The locator."""

    log = LOG
    title = "Horde.Locator"

    def init(self, arg: None) -> Any:
        node = current().node
        node.own(Departures).hook(node)  # so that all routers learn of the ends of its processes
        return Ok(State())

    def handle_call(self, request: Any, from_: From, state: State) -> Any:
        match as_request(request):
            case (str("locate"), str() as name, bytes() as identity, dead, start, *_):
                key = (name, identity)
                state.askers.setdefault(key, []).append(Asker(from_, dead, start, _now()))
                self._check(state, key)
                if state.askers and not state.ticks:
                    state.ticks = True
                    process.send_after(process.self_pid(), TICK, TICK_INTERVAL)
                return NoReply()
            case (str("claim"), str() as name, bytes() as identity, *_):
                state.without.discard(from_.pid.node)
                return Reply(self._vote(state, (name, identity), from_.pid.node))
            case (str("table"), str() as name, str("keys" | "remove") as method, *arguments):
                found = hosted(current().node, name)
                if found is None or found.store.table is None:
                    return Reply(("elsewhere" if found is None else "no_store", None))
                process.spawn(
                    _ask_table, found, methodcaller(method, *arguments), from_, green=True
                )
                return NoReply()
            case _:
                return super().handle_call(request, from_, state)

    def handle_cast(self, request: Any, state: State) -> Any:
        match as_request(request):
            case (str("overflow"), Pid() as pid, *_):
                proc = current().node.procs.get(pid)
                if proc is not None and isinstance(proc.server, KeyLoop):
                    proc.server.overflow()
                return None
            case _:
                return super().handle_cast(request, state)

    def handle_info(self, message: Any, state: State) -> Any:
        match message:
            case (str("$changed"), str() as name, identity):
                self._check(state, (name, identity))
            case Response(ref, ok, value) if ref in state.votes:
                self._voted(state, *state.votes.pop(ref), ok, value)
            case Down(ref, _, reason) if ref in state.adding:
                self._added(state, state.adding.pop(ref), reason)
            case (str("$tick"),):
                for number, key in enumerate(list(state.askers), 1):
                    self._check(state, key)
                    if not number % AT_ONCE:
                        yield_between_steps()
                state.ticks = bool(state.askers)
                if state.ticks:
                    process.send_after(process.self_pid(), TICK, tick_interval(len(state.askers)))
            case _:
                return super().handle_info(message, state)
        return None

    # Answering routers.

    def _check(self, state: State, key: Key) -> None:
        """Answer the routers that wait for a key as far as possible, and claim it if need be."""
        askers = state.askers.get(key)
        if askers is None:
            return
        found = hosted(current().node, key[0])
        if found is None:
            state.claims.close(key)  # a supervisor that stops adds no child
            self._answer(state, key, askers, ("elsewhere", None))
            return
        found.watched[key[1]] = process.self_pid()  # before the entry is read, which may change
        entry = found.children.entry(key[1])
        if entry is not None and entry.facts.failure and not any(one.start for one in askers):
            gen_server.cast(found.pid, ("abandon", key[1]))  # ``horde.stop`` of a child that fails
        if entry is None or entry.state in OVER:
            why = self._claim(state, key, found)
        elif entry.owner is not None and entry.owner not in found.members():
            why = f"its node {entry.owner.node} is out of reach"
        elif entry.state == "running":
            able = [one for one in askers if one.dead != entry.pid]
            self._answer(state, key, able, ("found", entry.pid))
            why = "its process has ended, and is not back yet"
        elif entry.owner is None:
            why = "no node has taken it over" + (", or can read it" if entry.declined else "")
        elif entry.facts.failure is not None:
            why = f"its process fails on {entry.owner.node}: {entry.facts.failure}"
        else:
            why = f"its process is starting on {entry.owner.node}"
        late = [one for one in state.askers.get(key, ()) if _now() - one.since >= ANSWER_TIME]
        self._answer(state, key, late, ("pending", why))

    def _answer(self, state: State, key: Key, askers: list[Asker], answer: tuple[Any, ...]) -> None:
        if not askers:
            return
        for one in askers:
            reply(one.from_, answer)
        state.askers[key] = [one for one in state.askers[key] if one not in askers]
        if not state.askers[key]:
            del state.askers[key]
            with suppress(NotRegistered):
                find(current().node, key[0]).watched.pop(key[1], None)

    # Adding a key.

    def _claim(self, state: State, key: Key, found: Horde) -> str:
        """Ask the other nodes whether a key is new, unless that is under way; return the cause."""
        claim = state.claims.open.get(key)
        if claim is None:
            members = _members(found)
            away = state.claims.obstacle(key, members, found.away(_now()))
            if away is not None:
                return f"the node {away}, which may have it, is out of reach"
            node = current().node
            peers = set(possible_hosts(node))
            state.without &= peers
            claim = state.claims.begin(key, (peers - state.without | {*members}) - {node.name})
            self._ask(state, claim, sorted(claim.unanswered))
        if claim.unanswered:
            return f"{', '.join(sorted(claim.unanswered))} must first agree that the key is new"
        return "its process is starting"

    def _ask(self, state: State, claim: Claim, nodes: list[str]) -> None:
        connected = current().node.connections.peers
        if not all(node in connected for node in nodes):
            state.claims.close(claim.key)
            return
        for node in nodes:
            sent = gen_server.send_request(At(LOCATOR, node), ("claim", *claim.key))
            state.votes[sent.ref] = claim, node
        if not claim.unanswered:
            self._add(state, claim)

    def _vote(self, state: State, key: Key, claimant: str) -> Any:
        """Return None to refuse a claim; else the members, and the events of the key's past."""
        node = current().node
        try:
            found = find(node, key[0])
        except NotRegistered:
            return (), ()
        members = _members(found)
        if not _is_missing(found, key) or state.claims.obstacle(key, members, found.away(_now())):
            return None
        if not state.claims.vote(key, node.name, claimant, _now()):
            return None
        return members, [(one.replica, one.number) for one in found.replica.map.versions(key[1])]

    def _voted(self, state: State, claim: Claim, node: str, ok: bool, vote: Any) -> None:
        if not state.claims.counts(claim):
            return
        if not ok and is_word(vote, NOPROC):
            state.without.add(node)
            ok, vote = True, ((), ())
        found = hosted(current().node, claim.key[0])
        # The new entry must replace the ended one, which would win if the two were concurrent.
        if ok and vote and found and all(found.replica.map.seen(x) >= n for x, n in vote[1]):
            others = [one for one in vote[0] if one != current().node.name]
            self._ask(state, claim, state.claims.agree(claim, node, others))
        else:
            state.claims.close(claim.key)

    def _add(self, state: State, claim: Claim) -> None:
        """Add the child of a claim to which all nodes have agreed, if a router wants it."""
        key = claim.key
        found = hosted(current().node, key[0])
        if found is None or not _is_missing(found, key):
            state.claims.close(key)
            return
        askers = state.askers.get(key, [])
        self._answer(state, key, [one for one in askers if not one.start], ("absent",))
        try:
            child = decode(key[1]) if key in state.askers else None
        except DecodeError as error:
            why = f"{current().node.name} cannot read the key: {error}"
            self._answer(state, key, state.askers[key], ("elsewhere", why))
            child = None
        if child is None:
            state.claims.close(key)
        else:
            state.adding[process.spawn_monitor(_add, found, key, child, green=True)[1]] = claim

    def _added(self, state: State, claim: Claim, reason: Any) -> None:
        key = claim.key
        if not state.claims.counts(claim):
            return
        state.claims.close(key)
        if is_tuple(reason) and reason[:1] == (SHUTDOWN,):
            answer = reason[1]
        else:
            answer = ("failed", f"it did not start: {reason_text(reason)}", ("start", reason))
        found = hosted(current().node, key[0])
        if answer is None and found is not None and _is_missing(found, key):
            answer = ("failed", "its process has ended right after its start", None)
        if answer is not None:
            self._answer(state, key, state.askers.get(key, []), answer)
        self._check(state, key)


def _add(found: Horde, key: Key, child: KeyedChild) -> None:
    """Add the child of a key. The exit reason has the answer to routers, or None if it started."""
    options = getattr(child[0], "_otpy_child_options", {})
    # ``backoff=``, which ``every=`` implies, asks for restarts.
    restart = options.get("restart", "transient" if options.get("backoff") else "temporary")
    spec = child_spec(
        child,
        id=child[1],
        start=(start_key, (key[0], child)),
        restart="temporary" if restart == "temporary" else "transient",
        modules=(child[0],),
    )
    answer: Any = None
    try:
        if add_child(found, spec, None, None, key[1]) is None:
            answer = (
                "failed",
                "its init returned IGNORE, or it ended at once",
                ("start", "ignore"),
            )
    except StartError as error:
        passes = is_tuple(error.reason) and error.reason[:1] == (LOAD_FAILED,)
        why = error.reason[1] if passes else f"it did not start: {error}"
        answer = ("failed", why, None if passes else ("start", error.reason))
    except ChildError as error:
        lasts = error.reason in LASTING_REFUSALS
        answer = ("failed", f"the horde refuses it: {error}", error.reason if lasts else None)
    except CallExit:
        answer = ("elsewhere", None)  # the supervisor has stopped
    process.exit((SHUTDOWN, answer))


def _ask_table(found: Horde, query: Any, from_: From) -> None:
    """Run a query for ``horde.stored_keys`` or ``horde.delete``, whose node may lack the store."""
    try:
        reply(from_, ("done", found.store.ask(Job("query", query))))
    except StoreError as error:
        reply(from_, ("failed", str(error)))


def _is_missing(found: Horde, key: Key) -> bool:
    entry = found.children.entry(key[1])
    return entry is None or entry.state in OVER


def _members(found: Horde) -> list[str]:
    here = current().node.name  # a node that was named late has another name in its pids
    return [here if one == found.pid else one.node for one in found.members()]


def _now() -> float:
    return current().node.clock.now()
