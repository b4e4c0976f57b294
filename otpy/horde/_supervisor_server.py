"""The dynamic supervisors of a horde on one node, and the server process of each of them.

``horde/_machines/supervisor.py`` decides which children run here. Each of them has a runner
(``_runner.py``), so the server itself never waits for a child, except when it stops.
"""

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal
from weakref import WeakValueDictionary

from otpy import gen_server, process
from otpy.behaviours._children import Trees
from otpy.behaviours._internal_server import InternalServer, as_request, reply
from otpy.behaviours.child_spec import ChildSpec
from otpy.behaviours.results import NoReply, Ok, Reply
from otpy.crdt._machines.replicated_map import Key
from otpy.crdt.replica import Replica
from otpy.distribution.codec import DecodeError, decode, decode_exact, encode, encode_stored
from otpy.horde import _events, _listing
from otpy.horde._machines.supervisor import Children, Entry, Start, Stop, place
from otpy.horde._runner import Report, Runner
from otpy.horde._values import named_spec, released_entry
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import From, Process
from otpy.runtime.unreadable import Unread
from otpy.terms.defaults import NET_TICKTIME
from otpy.terms.errors import NotRegistered, NotSendable, ReceiveTimeout, StartError
from otpy.terms.messages import Down, Exit, NodeDown, NodeUp
from otpy.terms.names import local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL
from otpy.terms.texts import shown

LOG = logger("otpy.supervisor")
END_KEPT_TIME = 24 * 3600.0  # seconds for which a child's end is kept for a member out of reach
FAREWELL_TIMEOUT = 1.0  # seconds that a supervisor that stops waits for another node to know it
CHILDREN_TIMEOUT = 5.0  # seconds in which children must end without a quorum, or are killed
MOVES_AT_ONCE = 10  # children that are moved at a time by an active redistribution
MOVE_RETRY = 60.0  # seconds until a child that did not want to move is asked again
COMPARE = ("$compare",)
NOT_READABLE = "not_readable"  # begins the reason if a node has not loaded a child's module
Name = str | type
Choose = Callable[[Any, list[str]], str]  # a child's specification, node names; returns one


@dataclass(frozen=True, slots=True)
class Options:
    """The checked options of a dynamic supervisor."""

    name: Name
    max_restarts: int
    max_seconds: float
    max_children: int | None
    takeover_after: float
    redistribution: Literal["passive", "active"]
    distribution: Literal["hash", "least_loaded"] | Choose
    quorum: tuple[str, ...] | None = None
    net_ticktime: float = NET_TICKTIME


class Horde:
    """The data of a supervisor that its server shares with the processes of the node."""

    def __init__(self, options: Options, me: Process) -> None:
        self.options = options
        self.pid = me.pid
        self.replica = Replica(me, local_key(options.name), released_entry)
        self.children = Children(self.replica.map, me.pid)

    def members(self) -> list[Pid]:
        """Return the servers within reach, this one included."""
        return [self.pid, *(peer.pid for peer in list(self.replica.exchange.peers.values()))]

    def able(self) -> list[Pid]:
        """Return the servers that take children."""
        return self.children.able(self.members())


class Hordes:
    """The dynamic supervisors of hordes on one node."""

    def __init__(self) -> None:
        self.table: WeakValueDictionary[str, Horde] = WeakValueDictionary()


def find(node: Node, name: Name) -> Horde:
    """Return the supervisor with this name. Raises ``NotRegistered``."""
    found = node.own(Hordes).table.get(name if type(name) is str else local_key(name))
    if found is None or found.pid not in node.procs:
        raise NotRegistered(f"unknown horde.dynamic_supervisor: {shown(name)}")
    return found


@dataclass(slots=True)
class State:
    """The state of a server."""

    horde: Horde
    unread: Unread[Key]  # the children that no node within reach can read
    runners: dict[Pid, Key] = field(default_factory=dict[Pid, Key])
    of_child: dict[Key, Pid] = field(default_factory=dict[Key, Pid])
    started: dict[Key, None] = field(default_factory=dict[Key, None])  # no start is under way
    starts: dict[Key, From] = field(default_factory=dict[Key, From])  # callers that wait
    ends: dict[Key, From] = field(default_factory=dict[Key, From])
    staying: dict[Key, float] = field(default_factory=dict[Key, float])  # until when
    quorum_waiters: list[From] = field(default_factory=list[From])
    without_quorum: float | None = None  # since when
    held: bool = False  # True if the quorum did not let children start when it was checked last
    unknown: dict[Pid, float] = field(default_factory=dict[Pid, float])  # owners never met


class HordeServer(InternalServer[State]):
    """The server of a dynamic supervisor on one node."""

    _otpy_kind = "pooled"
    supervises = True
    log = LOG
    title = "Horde.DynamicSupervisor"

    def init(self, arg: Options) -> Any:
        process.flag(trap_exit=True)
        me = current()
        me.node.own(Trees).hook(me.node)
        horde = Horde(arg, me)
        me.node.own(Hordes).table[local_key(arg.name)] = horde
        me.node.listings["horde"] = partial(_listing.hordes, me.node, me.node.own(Hordes))
        horde.children.join()
        horde.replica.start()
        title = f"the horde {local_key(arg.name)}"
        problem = Problem(me.node, LOG, "horde_children_wait", local_key(arg.name))
        text = f"{title} has children that do not run, because no node can read them"
        return Ok(State(horde, Unread(problem, text, logging.ERROR)))

    # Requests.

    def handle_call(self, request: Any, from_: From, state: State) -> Any:
        children = state.horde.children
        match as_request(request):
            case (str("start_child"), Ref() as key, bytes() as spec, node, named):
                able = state.horde.able()
                if node is not None:
                    able = [one for one in able if one.node == node]
                if not _has_quorum(state.horde):
                    return Reply((False, "quorum_not_met"))
                owner = place(spec, able)
                if owner is None:
                    return Reply((False, ("no_alive_nodes" if node is None else "not_a_member")))
                children.add(key, spec, owner, named)
                state.starts[key] = from_
                self._settle(state, [key])
                return NoReply()
            case (str("terminate_child"), Pid() as pid):
                child = children.by_pid.get(pid)
                if child is None or not children.terminate(child):
                    return Reply((False, "not_found"))
                state.ends[child] = from_
                self._settle(state, [child])
                return NoReply()
            case (str("wait_for_quorum"),):
                state.quorum_waiters.append(from_)
                self._settle(state, [])
                return NoReply()
            case (str("set_members"), nodes):
                children.set_members(nodes, current().node.clock.wall())
                self._settle(state, None)
                return Reply(None)
            case (str("redistribute"),):
                self._redistribute(state, len(state.of_child))
                return Reply(None)
            case _:
                return super().handle_call(request, from_, state)

    def handle_cast(self, request: Any, state: State) -> Any:
        match as_request(request):
            case (str("abandon"), Ref() as key):  # its caller no longer waits
                state.starts.pop(key, None)
                state.horde.children.terminate(key)
                self._settle(state, [key])
                return None
            case _:
                return super().handle_cast(request, state)

    # Events.

    def handle_info(self, message: Any, state: State) -> Any:
        horde = state.horde
        keys: list[Key] | None
        match message:
            case Report():
                self._reported(state, message)
                self._settle(state, [message.key])
                return None
            case Exit(Pid() as pid, _):
                child = state.runners.pop(pid, None)
                if child is not None:
                    if state.of_child.get(child) == pid:
                        del state.of_child[child]
                        state.started.pop(child, None)
                        horde.children.stopped(child)
                    self._settle(state, [child])
                return None
            case (str("$kill"), Pid() as pid):
                self._kill(state, pid)
                return None
            case (str("$compare"),):
                self._settle(state, None)
                return None
            case _:
                keys = horde.replica.handle(message)
        if keys is None:
            return super().handle_info(message, state)
        horde.children.changed(keys)
        if isinstance(message, Down):
            process.send_after(horde.pid, COMPARE, _takeover_timeout(horde.options) + 0.01)
        elif message == ("$tick",):
            now = current().node.clock.now()
            exchange = horde.replica.exchange
            horde.children.forget(exchange.seen_by_all(now, END_KEPT_TIME), now)
            if exchange.is_first():
                for pid in exchange.ended:
                    horde.children.forget_supervisor(pid)
            self._read_again(state)
            if horde.options.redistribution == "active":
                self._redistribute(state, MOVES_AT_ONCE)
        whole = isinstance(message, (Down, NodeUp, NodeDown)) or message == ("$tick",)
        leaving = any(type(key) is tuple for key in keys)
        self._settle(state, None if whole or leaving else keys)
        return None

    def _read_again(self, state: State) -> None:
        """Report the children that no node can read, and accept those that this one can by now."""
        children, unread = state.horde.children, state.unread
        waiting = dict.fromkeys(children.waiting(state.horde.members()))
        for key in [key for key in unread.causes if key not in waiting]:
            unread.discard(key)

        def cause(key: Key) -> str | None:
            try:
                _read(children, key, children.entries[key][1])
            except DecodeError as error:
                return str(error)
            return None

        for key in waiting:
            if key in unread:
                continue
            if (why := cause(key)) is None:
                children.accept(key)
            else:
                unread.add(key, why)
        for key in unread.retry(cause):
            children.accept(key)

    def _reported(self, state: State, message: Report) -> None:
        children, key = state.horde.children, message.key
        entry = children.entry(key)
        if key not in state.of_child or entry is None:
            return
        if message.outcome == "restarting":
            state.started.pop(key, None)
            return
        if message.outcome == "started":
            state.started[key] = None
            children.started(key, message.value)
            return
        if message.outcome == "stays":
            state.staying[key] = current().node.clock.now() + MOVE_RETRY
            children.stays(key)
            return
        del state.of_child[key]  # its runner ends
        state.started.pop(key, None)
        match message.outcome:
            case "finished":
                children.finished(key, encode(("ended", entry.pid)))
            case "failed":
                children.finished(key, _reason(message.value))
            case "gave_up":
                _events.refused(state.horde, key, entry, message.value)
                children.gave_up(key, _reason(message.value))
            case "moved":
                children.release(key, _handed_over(message.value))

    # Comparing what is wanted with what runs.

    def _settle(self, state: State, keys: Iterable[Key] | None) -> None:
        """Do what the entries ask for, send the changes, and answer callers."""
        horde = state.horde
        children = horde.children
        wanted = list(children.entries) if keys is None else list(keys)
        now = current().node.clock.now()
        may = _may(state, now)
        held, state.held = state.held, may != "start"
        if may == "stop":
            wanted = list(children.local)
        elif held and not state.held:
            wanted = list(children.entries)
        if may == "start" and state.quorum_waiters:
            waiters, state.quorum_waiters = state.quorum_waiters, []
            for waiter in waiters:
                reply(waiter, (True, None))
        effects = children.reconcile(
            wanted, horde.members(), lambda one: _gone(state, one, now), may
        )
        for effect in effects:
            match effect:
                case Start(key, entry):
                    self._start(state, key, entry)
                case Stop(key, why):
                    self._stop(state, key, why)
        horde.replica.flush(ask=bool(state.starts or state.ends))
        if state.starts or state.ends:
            self._answer(state)
        listed = children.listed
        if listed is not None and horde.pid.node not in listed and state.of_child:
            self._redistribute(state, None)  # this node is no member any more

    def _start(self, state: State, key: Key, entry: Entry) -> None:
        options, children = state.horde.options, state.horde.children
        full = options.max_children is not None and len(state.of_child) >= options.max_children
        if full and entry.epoch == 0:
            children.finished(key, _reason("max_children"))
            return
        try:
            spec, handed_over = _read(children, key, entry)
            pid = gen_server.start_link(
                Runner,
                {
                    "parent": state.horde.pid,
                    "key": key,
                    "spec": spec,
                    "again": entry.epoch > 0,
                    "handed_over": handed_over,
                    "max_restarts": options.max_restarts,
                    "max_seconds": options.max_seconds,
                },
            )
        except (DecodeError, StartError) as error:
            if entry.epoch > 0:
                LOG.info("%r leaves a child to other nodes: %s", current().name, error)
                children.taken_from.pop(key, None)
                children.decline(key)
            else:
                children.finished(key, _reason((NOT_READABLE, str(error), state.horde.pid.node)))
            return
        if key not in children.named and (named := named_spec(spec)) is not None:
            children.named[key] = named  # otpy 0.2 has added the child
        if entry.epoch > 0:
            _events.taken_over(state.horde, key, entry)
        state.runners[pid] = key
        state.of_child[key] = pid

    def _stop(self, state: State, key: Key, why: str) -> None:
        """Stop a child that is not to run here, for a reason of the machine's ``Stop``."""
        pid = self._runner(state, key)
        if pid is None:
            return
        entry = state.horde.children.entry(key)
        if why == "owned_elsewhere" and entry is not None and entry.owner is not None:
            _events.given_up_for(state.horde, key, entry, entry.owner.node)
        process.shut_down(pid)
        if why == "no_quorum":
            process.send_after(state.horde.pid, ("$kill", pid), CHILDREN_TIMEOUT)

    def _move(self, state: State, key: Key, may_stay: bool) -> None:
        """Stop a child of this node, so that another one starts it, or ask it with ``may_stay``."""
        state.horde.children.local[key] = True
        pid = self._runner(state, key)
        if pid is not None:
            process.send(pid, ("$move", may_stay))

    def _runner(self, state: State, key: Key) -> Pid | None:
        """Return the runner of a child that is to stop, or None if it has not started yet."""
        pid = state.of_child.get(key)
        if pid is None:
            state.horde.children.stopped(key)
        elif key not in state.started:
            process.exit(pid, KILL)  # it waits for the child's ``init``, which may never end
            return None
        return pid

    def _kill(self, state: State, runner: Pid) -> None:
        """Kill a child that has not ended in time, and its runner."""
        key = state.runners.get(runner)
        entry = None if key is None else state.horde.children.entry(key)
        if key is not None:
            process.exit(runner, KILL)
            if entry is not None and entry.pid is not None and current().node.is_here(entry.pid):
                process.exit(entry.pid, KILL)

    def _redistribute(self, state: State, most: int | None) -> None:
        """Move children that belong on other nodes, at most so many at a time.

        None stands for all, without asking them, because this node may have none.
        """
        children, now = state.horde.children, current().node.clock.now()
        moving = sum(children.local.values())
        keys = children.misplaced(state.horde.members())
        if most is not None:
            state.staying = {key: until for key, until in state.staying.items() if until > now}
            keys = [key for key in keys if key not in state.staying][: max(0, most - moving)]
        for key in keys:
            self._move(state, key, may_stay=most is not None)

    # Answering callers: a second node must know the result, because this one may end next.

    def _answer(self, state: State) -> None:
        children, exchange = state.horde.children, state.horde.replica.exchange
        for waiting, wanted in ((state.starts, ("running", "ended")), (state.ends, ("ended",))):
            for key in list(waiting):
                found = children.entries.get(key)
                if found is not None:
                    version, entry = found
                    own = version.replica == exchange.me
                    if entry.state not in (*wanted, "given_up"):
                        continue
                    if own and not exchange.seen_by_one(version.number):
                        continue
                value = None if found is None else found[1]
                reply(waiting.pop(key), _result(value) if waiting is state.starts else (True, None))

    def terminate(self, reason: Any, state: State) -> None:
        """Stop the children, and give each of them to the others as soon as it has stopped."""
        children, replica = state.horde.children, state.horde.replica
        children.leave()
        replica.flush()
        for key in list(state.of_child):
            self._move(state, key, may_stay=False)
        while state.runners:
            message = process.receive(Report, Exit)
            if isinstance(message, Report):
                self._reported(state, message)
            else:
                key = state.runners.pop(message.pid, None)
                if key is not None and state.of_child.get(key) == message.pid:
                    children.release(key, None)
            replica.flush(ask=True)
        self._await_one(state)

    def _await_one(self, state: State) -> None:
        """Wait until another node has seen all changes, because this one may end now."""
        exchange = state.horde.replica.exchange
        now = current().node.clock.now
        until = now() + FAREWELL_TIMEOUT
        while not exchange.seen_by_one(exchange.map.vector.get(exchange.me, 0)):
            try:
                state.horde.replica.handle(
                    process.receive(tuple, Down, timeout=max(0.0, until - now()))
                )
            except ReceiveTimeout:
                return


def _read(children: Children, key: Key, entry: Entry) -> tuple[ChildSpec, Any]:
    """Return the specification and the hand-off of a child. Raises ``DecodeError``."""
    spec = decode_exact(children.spec(key, entry))
    return spec, None if entry.data is None else decode_exact(entry.data)


def _has_quorum(horde: Horde) -> bool:
    """Return whether more than half of the quorum's nodes are within reach, or there is none."""
    quorum = horde.options.quorum
    return quorum is None or 2 * sum(one.node in quorum for one in horde.members()) > len(quorum)


def _may(state: State, now: float) -> Literal["start", "keep", "stop"]:
    """Return what the quorum allows at the moment."""
    horde = state.horde
    if horde.options.quorum is None:
        return "start"
    if _has_quorum(horde):
        state.without_quorum = None
        # Other nodes may have taken children over that were this node's before a split.
        exchange = horde.replica.exchange
        heard = (peer.latest.items() for peer in exchange.peers.values())
        known = all(exchange.map.seen(one) >= number for vector in heard for one, number in vector)
        return "start" if known else "keep"
    if state.without_quorum is None:
        state.without_quorum = now
        process.send_after(horde.pid, COMPARE, horde.options.takeover_after)
    return "stop" if now - state.without_quorum >= horde.options.takeover_after else "keep"


def _takeover_timeout(options: Options) -> float:
    """Return for how long an owner must be out of reach before its children are taken over.

    With a quorum, its node may notice the split later, by ``net_ticktime``, and then stops them.
    """
    if options.quorum is None:
        return options.takeover_after
    return options.net_ticktime + options.takeover_after + CHILDREN_TIMEOUT + FAREWELL_TIMEOUT


def _gone(state: State, owner: Pid, now: float) -> bool:
    """Return whether an owner has ended, or has been out of reach for too long."""
    members, exchange = state.horde.members(), state.horde.replica.exchange
    if owner in members:
        return False
    if owner in exchange.ended or any(one.node == owner.node for one in members):
        return True
    away = exchange.away.get(owner)
    since = away[1] if away is not None else state.unknown.setdefault(owner, now)
    return now - since >= _takeover_timeout(state.horde.options)


def _result(entry: Entry | None) -> tuple[bool, Any]:
    """Return the answer to ``start_child``."""
    if entry is None:
        return False, "not_found"  # it was terminated meanwhile
    if entry.state == "running":
        return True, entry.pid
    try:
        outcome, value = ("ended", None) if entry.data is None else decode(entry.data)
    except DecodeError as error:
        outcome, value = "failed", ("unreadable", str(error))
    return (True, value) if outcome == "ended" else (False, ("start", value))


def _reason(reason: Any) -> bytes:
    try:
        return encode(("failed", reason), "reason")
    except NotSendable:
        return encode(("failed", shown(reason)))


def _handed_over(value: Any) -> bytes | None:
    if value is None:
        return None
    try:
        return encode_stored(value, "hand-off")
    except NotSendable as error:
        LOG.error("a hand-off is lost, and the successor starts anew: %s", error)
        return None
