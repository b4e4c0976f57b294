"""The server process of a horde's dynamic supervisor on one node.

``_machines/supervisor.py`` decides which children run here. Each of them has a runner
(``_runner.py``), so the server itself never waits for a child. ``_key_host.py`` has the keys of
``horde.call``, most of which need neither a runner nor that machine.

A message only marks children as changed. When the server has caught up with its mailbox, it
reconciles a batch of them: it compares, starts and stops, and sends all changes in one message. A
server that stops goes on in the same way until its children have moved.
"""

import logging
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import chain, islice
from math import inf
from typing import Any

from otpy import gen_server, process
from otpy.behaviours import results
from otpy.behaviours._children import Trees
from otpy.behaviours._internal_server import InternalServer, as_request
from otpy.behaviours._machines.supervision import Child
from otpy.behaviours.child_spec import ChildSpec
from otpy.behaviours.results import NoReply, Ok, Reply
from otpy.crdt._machines.exchange import ABSENCE_TIMEOUT
from otpy.crdt._machines.replicated_map import Key
from otpy.crdt.replica import TICK_MESSAGE
from otpy.distribution.codec import DecodeError, decode, decode_exact, encode
from otpy.gen_server import reply
from otpy.horde import _events, _moves
from otpy.horde._child_names import ChildNames
from otpy.horde._choosing import Choosing, Question
from otpy.horde._farewell import Farewell
from otpy.horde._horde import NOT_READABLE, Horde, Hordes, Options
from otpy.horde._key_finder import Finder
from otpy.horde._key_host import STOPPED_COPY, KeyHost
from otpy.horde._key_shards import Shards
from otpy.horde._key_start import completed
from otpy.horde._key_values import IGNORED
from otpy.horde._machines.entries import FINAL, Entry, name_epoch
from otpy.horde._machines.liveness import CHILDREN_TIMEOUT
from otpy.horde._machines.shards import shard_of
from otpy.horde._machines.supervisor import (
    Children,
    Choose,
    Dropped,
    Gone,
    May,
    Start,
    Stop,
)
from otpy.horde._moves import Move, Moves
from otpy.horde._registry_server import Registries
from otpy.horde._reports import Reports
from otpy.horde._runner import Rules, runner_for
from otpy.horde._tenure import ChildName, Report, Tenure, tenure_of
from otpy.horde._values import named_spec
from otpy.inspection.names import item
from otpy.runtime._current import current
from otpy.runtime._deadline import RECORDING, SAVING
from otpy.runtime.logger import logger
from otpy.runtime.mailbox import queue_length
from otpy.runtime.node import Node
from otpy.runtime.process_state import Call, From
from otpy.terms.errors import NotSendable, ReceiveTimeout, StartError
from otpy.terms.messages import Down, Exit, NodeDown, NodeUp, Response
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.plain import reason_text
from otpy.terms.reasons import KILL
from otpy.terms.texts import shown

LOG = logger("otpy.supervisor")
SETTLED_AT_ONCE = 500  # children that are compared before the server reads its mailbox again
STARTED_AT_ONCE = 50  # children of such a batch that are started
LARGE_HAND_OFF = 2**20  # bytes: such a hand-off gets a message of its own
MOVES_AT_ONCE = 10  # children that are moved at a time by an active redistribution
MOVE_RETRY = 60.0  # seconds until a child that did not want to move is asked again
TIMER_SLACK = 0.01  # seconds, so that a time has surely passed when its timer fires
COMPARE = ("$compare",)
SETTLE = ("$settle",)
CHANGES = ("start_child", "restart_child", "terminate_child", "sync", "enter")  # refused in a stop
QUESTIONS = ("locate", "vote")  # are answered during a stop, too


@dataclass(slots=True)
class State:
    """The state of a server."""

    horde: Horde
    rules: Rules
    reports: Reports
    names: ChildNames
    moves: Moves = field(init=False)
    keys: KeyHost = field(init=False)
    shards: Shards = field(init=False)
    finder: Finder = field(init=False)
    choosing: Choosing = field(default_factory=Choosing)
    tenures: dict[Key, Tenure] = field(default_factory=dict[Key, Tenure], repr=False)
    runners: dict[Pid, Tenure] = field(default_factory=dict[Pid, Tenure], repr=False)
    changed: dict[Key, None] = field(default_factory=dict[Key, None])  # children to reconcile
    compare_all: bool = False  # True if the members or the time may have changed what is wanted
    settles: bool = False  # True while a ``SETTLE`` is in the mailbox
    has_names: bool = False  # True if a child has taken names since the last flush
    may: May = "keep"
    early: dict[Key, tuple[Any, From]] = field(default_factory=dict[Key, tuple[Any, From]])
    starts: dict[Key, From] = field(default_factory=dict[Key, From])  # callers that wait
    ends: dict[Key, From] = field(default_factory=dict[Key, From])
    quorum_waiters: list[From] = field(default_factory=list[From])
    staying: dict[Key, float] = field(default_factory=dict[Key, float])  # until when
    asked_with: list[Pid] = field(default_factory=list[Pid])  # the members at a redistribution

    def __post_init__(self) -> None:
        self.keys, self.shards, self.finder = KeyHost(self), Shards(self), Finder(self)
        timeout = self.horde.options.hand_off_timeout
        self.moves = Moves(self.horde.children, self.reports, timeout, self.keys.enter)

    def start_runner(self, tenure: Tenure, again: bool, ended: tuple[Any, ...] = ()) -> None:
        """Give a child its runner. ``ended`` has the exit reason of a key that has had none."""
        argument = self.horde.pid, tenure, again, self.rules, ended
        tenure.runner = gen_server.start_link(runner_for(tenure), argument)
        self.runners[tenure.runner] = self.tenures[tenure.key] = tenure
        self.keys.eviction.others += type(tenure.key) is not bytes

    def forget(self, key: Key) -> None:
        """Forget a child that has stopped, and its runner."""
        runner, eviction = self.tenures.pop(key).runner, self.keys.eviction
        if runner is not None:
            del self.runners[runner]
        self.moves.pop(key)
        eviction.others -= type(key) is not bytes
        eviction.stopping.discard(key)
        if key in self.horde.keys:
            self.keys.release(key)
        else:
            self.changed[key] = None


class HordeServer(InternalServer[State]):
    """The server of a dynamic supervisor on one node."""

    _otpy_kind = "pooled"
    supervises = True
    _otpy_needs_reserve = True
    log = LOG
    title = "Horde.DynamicSupervisor"

    def children(self, state: State) -> Iterable[Child]:
        procs = current().node.procs
        loops = [getattr(procs.get(pid), "server", None) for pid in list(state.runners)]
        running = [getattr(loop, "state", None) for loop in loops]
        return chain((one.child for one in running if one is not None), state.keys.children())

    def init(self, arg: Options) -> Any:
        process.flag(trap_exit=True)
        me = current()
        me.node.own(Trees).hook(me.node)
        horde = Horde(arg, me)
        if (refusal := horde.replica.start_refusal()) is not None:
            return results.Stop(("outdated_node", refusal))
        children = horde.children
        me.node.own(Hordes).table[local_key(arg.name)] = horde
        me.node.listings["horde"] = partial(_list_hordes, me.node, me.node.own(Hordes))
        children.join()
        horde.liveness.announce((), me.node.clock.now())
        horde.replica.start(expects=True)
        longest_stop = None if arg.quorum is None else CHILDREN_TIMEOUT
        name = local_key(arg.name)
        rules = Rules(arg.max_restarts, arg.max_seconds, arg.backoff, longest_stop, name)
        reports = Reports(name, children, horde.store)
        state = State(horde, rules, reports, ChildNames(me.node, children))
        self._settle_later(state)
        return Ok(state)

    # Requests.

    def handle_call(self, request: Any, from_: From, state: State) -> Any:
        children = state.horde.children
        match as_request(request):
            case (str("locate"), bytes() as identity, dead, start):
                state.finder.ask(from_, identity, dead, start)
                if not state.changed:
                    return NoReply()
            case (str("vote"), bytes() as identity, str() as claimant):
                reply(from_, state.shards.old.vote(identity, claimant))
            case (str("enter"), Pid() as pid):
                proc = current().node.procs.get(pid)
                tenure = None if proc is None else tenure_of(proc)
                if tenure is not None and state.tenures.get(tenure.key) is tenure:
                    state.keys.enter(tenure)
                    self._settle(state)
                return Reply(None)
            case (str("start_child"), key, bytes(), _, _):
                state.early[key] = request, from_
            case (str("terminate_child"), key):
                if not children.terminate(key):
                    return Reply((False, "not_found"))
                state.ends[key] = from_
                state.changed[key] = None
            case (str("restart_child"), key):
                if not children.revive(key):
                    return Reply((False, _why_not_restarted(children.entry(key))))
                state.starts[key] = from_
                state.changed[key] = None
            case (str("sync"),):
                return Reply(None)
            case (str("wait_for_quorum"),):
                state.quorum_waiters.append(from_)
            case (str("set_members"), nodes):
                children.set_members(nodes, current().node.clock.wall())
                state.compare_all = True
                self._settle(state)
                return Reply(None)
            case (str("redistribute"),):
                self._redistribute(state, None)
                self._settle(state)
                return Reply(None)
            case _:
                return super().handle_call(request, from_, state)
        self._settle_soon(state)
        return NoReply()

    def handle_cast(self, request: Any, state: State) -> Any:
        match as_request(request):
            case (str("abandon"), key):  # its caller no longer waits
                state.starts.pop(key, None)
                if state.early.pop(key, None) is None:
                    state.horde.children.terminate(key)
                    state.changed[key] = None
                    self._settle_soon(state)
                return None
            case _:
                return super().handle_cast(request, state)

    def _add(self, state: State) -> None:
        """Add the requested children, once this node knows which ones exist."""
        horde = state.horde
        if not horde.replica.exchange.is_synced():
            return
        early, state.early = state.early, {}
        # An empty horde stands by beside one of otpy 0.2, which may run any child except a key.
        refusal = None if horde.children.owned else horde.replica.refusal()
        for (_, key, spec, node, named), from_ in early.values():
            able = [one for one in horde.able() if node in (None, one.node)]
            owner = horde.first_owner(spec, able)
            if refusal is not None and type(key) is not bytes:
                reply(from_, (False, ("start", ("outdated_node", refusal))))
            elif not horde.liveness.has_quorum():
                reply(from_, (False, "quorum_not_met"))
            elif type(key) is bytes and not _may_add_key(state, key):
                reply(from_, (False, "already_present"))
            elif owner is None:
                reply(from_, (False, "no_alive_nodes" if node is None else "not_a_member"))
            else:
                if not horde.children.revive(key):
                    horde.children.add(key, spec, owner, named, current().node.clock.wall())
                state.starts[key] = from_
                state.changed[key] = None

    def _answer(self, state: State) -> None:
        """Answer the callers whose result a second node knows, because this one may end next."""
        children, exchange = state.horde.children, state.horde.replica.exchange
        for waiting in (state.starts, state.ends):
            for key in list(waiting):
                if (found := children.entries.get(key)) is not None:
                    version, entry = found
                    ended = entry.state == "ended"
                    if not (_has_result(children, key) if waiting is state.starts else ended):
                        continue
                    if version.replica == exchange.me and not exchange.seen_by_one(version.number):
                        continue
                result = _result(children, key) if waiting is state.starts else (True, None)
                reply(waiting.pop(key), result)

    # Events.

    def handle_info(self, message: Any, state: State) -> Any:
        match message:
            case Report(tenure):
                if state.tenures.get(tenure.key) is not tenure:
                    return None
                is_start = type(tenure.key) is bytes and message.outcome == "started"
                if is_start and not state.keys.started(tenure, message.value[0]):
                    return None  # the usual start of a key changes nothing that others know
                self._reported(state, message)
            case Exit(Pid() as pid, reason) if pid in state.keys.direct:
                state.keys.exited(pid, reason)
                if state.moves.is_filling_batch:
                    return None
            case Exit(Pid() as pid, _):
                if pid not in state.runners:
                    return None
                key = state.runners[pid].key
                if not state.moves.runner_ended(key):
                    state.keys.enter(state.runners[pid])  # so that it starts again, like any child
                    state.forget(key)
                    state.horde.children.stopped(key)
            case Down() | Response() if state.moves.handle(message):
                pass
            case Down(ref) if ref in state.choosing.batches:
                self._chosen(state, message)
            case Down(ref, _, reason) if ref in state.finder.adders:
                state.finder.added(ref, reason)
            case (str("shards"), Pid() as sender, body):
                state.shards.inbox.append((sender, body))
            case (str("$askers"),):
                state.finder.tick()
            case (str("$wake"),):
                pass
            case (str("$settle"),):
                state.settles = False
                self._settle(state)
                return None
            case (str("$moves"),):
                state.moves.check(any(one != state.horde.pid for one in state.horde.able()))
            case (str("$compare"),):
                state.compare_all = True
            case (str("$kill"), Pid() as pid):
                process.exit(pid, KILL)
            case _:
                keys = state.horde.replica.handle(message)
                if keys is None:
                    return super().handle_info(message, state)
                self._replicated(state, message, keys)
        self._settle_soon(state)
        return None

    def _replicated(self, state: State, message: Any, keys: list[Key]) -> None:
        horde = state.horde
        horde.children.changed(keys)
        keys = state.shards.replicated(keys)
        of_children = [key for key in keys if type(key) is not tuple]
        state.names.learn(of_children)
        state.changed.update(dict.fromkeys(of_children))
        if isinstance(message, (Down, NodeUp, NodeDown)) or len(of_children) < len(keys):
            state.compare_all = True
        if isinstance(message, Down) or message == TICK_MESSAGE:
            horde.liveness.note_absences(horde.children.joined, current().node.clock.now())
        if isinstance(message, Down):
            process.send_after(horde.pid, COMPARE, horde.liveness.timeout + TIMER_SLACK)
        elif message == TICK_MESSAGE:
            self._tick(state)

    def _tick(self, state: State) -> None:
        horde, now = state.horde, current().node.clock.now()
        children, exchange, members = horde.children, horde.replica.exchange, horde.members()
        losses: list[float] = []
        for pid in list(children.joined):
            since = exchange.absent_since(pid, now)
            if since is None:
                continue
            if exchange.ended_at(pid, now) is None and now - since < ABSENCE_TIMEOUT:
                losses.append(since)
            elif exchange.is_first() and pid not in children.owned:
                children.forget_supervisor(pid)
        children.forget(now, members, max(losses, default=None))
        children.join()
        state.names.check(state.tenures)
        state.shards.contest()
        state.keys.eviction.tick()
        if horde.waker is not None:
            horde.waker.start()  # again, if it was killed
        if horde.options.redistribution == "active":
            self._redistribute(state, MOVES_AT_ONCE)
        state.compare_all = True
        self._settle(state)
        # This follows the batch, so that the others see first which children this node accepts.
        state.reports.check(members, now, partial(_why_unreadable, children))
        state.reports.check_quorum(horde.liveness)

    def _reported(self, state: State, message: Report) -> None:
        horde, tenure, value = state.horde, message.tenure, message.value
        children, key = horde.children, tenure.key
        if message.outcome in ("waits", "contests", "paused", "gave_up"):
            state.keys.enter(tenure)  # so that all nodes list it as failing
        entry = children.entry(key)
        state.changed[key] = None
        match message.outcome:
            case "failed" | "finished" | "gave_up" if key in horde.keys:
                if tenure.data is not None:
                    state.reports.lost(key, "its start was ignored", logging.WARNING)
                reason = value if message.outcome == "failed" else IGNORED
                state.keys.finished(tenure, None if tenure.started_as else ("start", reason))
            case "started" | "waits" | "contests" if key in horde.keys:
                pass
            case "started":
                self._started(state, key, *value)
            case "waits":
                if entry is not None and entry.state == "running":
                    self._flush(state)  # the caller of ``start_child`` needs the pid
                children.waits(key, value)
            case "contests":
                self._contest(state, key, value)
            case "may_move":
                if not state.moves.answered(key, value):
                    state.staying[key] = current().node.clock.now() + MOVE_RETRY
                    children.stays(key)
            case "paused":
                _events.refused(horde, key, value)
            case "gave_up":
                state.forget(key)
                _events.refused(horde, key, value)
                children.gave_up(key, _reason(value), reason_text(value))
            case "failed":
                state.forget(key)
                children.finished(key, _reason(value))
            case "finished":
                state.forget(key)
                if entry is not None and entry.hand_off is not None:
                    state.reports.lost(key, "its start was ignored", logging.WARNING)
                children.finished(key, encode(("ended", entry and entry.pid)))

    def _started(self, state: State, key: Key, pid: Pid, names: tuple[ChildName, ...]) -> None:
        children = state.horde.children
        state.has_names = state.has_names or bool(names)
        children.started(key, pid, tuple(name.claim for name in names))
        for other in children.replaced(key, [name.claim for name in names if name.via]):
            if children.entries[other][1].hand_off is not None:
                state.reports.lost(other, "it was given up, and a new child has taken its name")
            children.terminate(other)
            state.changed[other] = None

    def _contest(self, state: State, key: Key, holder: Key) -> None:
        children = state.horde.children
        pid = None if type(key) is bytes else children.last_pid.get(holder)
        reason = None if pid is None else _reason(("already_started", pid))
        loser = children.contest(key, holder, reason)
        if loser is not None:
            text = "has ended %s, such as %s, losing unsaved state: another child has the same name"
            state.reports.count(loser, text)
            state.changed[loser] = None

    def _moved(self, state: State, move: Move) -> None:
        """Pass on a child that has stopped for a move."""
        horde, key, data = state.horde, move.tenure.key, move.data
        if type(key) is bytes and state.keys.moved(move):
            if horde.rows.packed_bytes >= LARGE_HAND_OFF:
                self._flush(state)
            return
        state.forget(key)
        if move.finished:
            horde.children.finished(key)
            return
        if move.why == "no_quorum":
            kept = horde.children.hold(key, data)
        else:
            kept = horde.children.release(key, data, horde.members())
        if data is not None and not kept:
            state.reports.lost(key, "another node had taken it over", logging.WARNING)
        if data is not None and len(data) >= LARGE_HAND_OFF:
            self._flush(state)

    # Comparing what is wanted with what runs.

    def _settle_soon(self, state: State) -> None:
        """Reconcile the changed children now, or after the messages that wait."""
        if state.settles:
            return
        if queue_length(current()):
            self._settle_later(state)
        else:
            self._settle(state)

    def _settle_later(self, state: State) -> None:
        if not state.settles:
            state.settles = True
            process.send(state.horde.pid, SETTLE)

    def _settle(self, state: State) -> None:
        """Do what the entries of some changed children ask for, send changes, answer callers."""
        horde, now = state.horde, current().node.clock.now()
        children, members = horde.children, horde.members()
        gone = cache(partial(horde.liveness.gone, now=now))
        has_news = bool(state.shards.inbox) or state.may != "start"
        self._follow_quorum(state, now)
        state.moves.advance()
        for move in state.moves.take_over():
            self._moved(state, move)
        if horde.pid not in children.leaving:
            state.moves.end_runners()
        if state.compare_all:
            self._compare_all(state, members, gone, now)
        has_more = state.shards.settle(gone, now)
        if state.early:
            self._add(state)
        keys = _next_batch(state)
        with_entries = [key for key in keys if key not in horde.keys]
        questions: list[Question] = []
        for effect in children.reconcile(with_entries, members, gone, state.may):
            match effect:
                case Start(key, entry):
                    self._start(state, key, entry)
                case Stop(key, why):
                    self._stop(state, key, why)
                case Choose(key, nodes):
                    questions += self._question(state, key, nodes)
                case Dropped(key, why):
                    state.reports.lost(key, why, logging.WARNING)
        self._ask(state, questions)
        state.moves.advance()
        leaves = horde.pid in children.leaving and not state.tenures
        self._flush(state, ask=bool(state.starts or state.ends or children.unconfirmed or leaves))
        state.shards.send()
        if state.starts or state.ends:
            self._answer(state)
        askers = state.finder.askers
        for key in (*keys, *islice(askers, SETTLED_AT_ONCE * has_news)) if askers else ():
            state.finder.check(key)
        if state.changed or state.moves.over or has_more:
            self._settle_later(state)

    def _flush(self, state: State, ask: bool = False) -> None:
        """Send the changes, after the names of the children that have started."""
        if state.has_names:
            state.has_names = False
            current().node.own(Registries).flush()
        state.horde.rows.write(process.make_ref)
        state.horde.replica.flush(ask)

    def _follow_quorum(self, state: State, now: float) -> None:
        horde = state.horde
        children, liveness = horde.children, horde.liveness
        had_quorum = liveness.without_quorum is None
        before, state.may = state.may, liveness.may(now)
        if liveness.without_quorum is not None:
            children.fence = children.map.seen(horde.pid)
            for seconds in (0.0, CHILDREN_TIMEOUT) if had_quorum else ():
                seconds += liveness.takeover_after + TIMER_SLACK
                process.send_after(horde.pid, COMPARE, seconds)
        agreed, children.agreed = children.agreed, liveness.agreed()
        if agreed != children.agreed:
            state.changed.update(dict.fromkeys(children.unconfirmed))
        if state.may == "stop" and before != "stop":
            state.changed.update(dict.fromkeys(children.local))
            self._move(state, horde.keys, "no_quorum")
        if state.may == "start":
            state.compare_all = state.compare_all or before != "start"
            waiters, state.quorum_waiters = state.quorum_waiters, []
            for waiter in waiters:
                reply(waiter, (True, None))

    def _compare_all(self, state: State, members: list[Pid], gone: Gone, now: float) -> None:
        horde = state.horde
        children, liveness = horde.children, horde.liveness
        state.compare_all = False
        liveness.announce((*children.joined, *filter(None, children.owned)), now)
        state.changed.update(dict.fromkeys(children.unsettled(members, gone)))
        if liveness.must_kill(now):
            for key, tenure in state.tenures.items():
                move = state.moves.all.get(key)
                state.reports.killed(key)
                if move is None:
                    _moves.kill(tenure)
                else:
                    state.moves.kill(move)
        able = children.able(members)
        if able and horde.pid not in able:  # this node is no member any more
            self._move(state, _staying(state), "move")

    def _start(self, state: State, key: Key, entry: Entry) -> None:
        horde = state.horde
        children, room = horde.children, horde.options.max_children
        if entry.is_new and room is not None and len(state.tenures) >= room:
            children.finished(key, _reason("max_children"))
            return
        try:
            spec, handed_over = _read(children, key, entry)
            epoch = name_epoch(entry.spec, horde.pid.node, entry.facts.born, entry.epoch)
            tenure = Tenure(key, spec, children, epoch, entry.data, handed_over)
            state.start_runner(tenure, not entry.is_new)
        except (DecodeError, StartError) as error:
            if entry.is_new and type(key) is not bytes:
                children.finished(key, _reason((NOT_READABLE, str(error), horde.pid.node)))
            else:
                self._decline(state, key, error)
            return
        if not entry.facts.born and (named := named_spec(spec)) is not None:
            children.named.setdefault(key, named)  # otpy 0.2 has added the child
        if entry.facts.moved is not None:
            _events.taken_over(horde, spec, *entry.facts.moved)
            classes = spec.code
            moves_state = type(key) is bytes or any(hasattr(one, "hand_off") for one in classes)
            if moves_state and entry.data is None and entry.facts.moved[1] == "node_lost":
                text = "has restarted %s of a lost node, such as %s; any unsaved state is lost"
                state.reports.count(key, text)
            elif type(key) is not bytes:  # a child of ``start_child``
                state.reports.count(key, "takes over %s, such as %s", logging.INFO)

    def _decline(self, state: State, key: Key, error: Exception) -> None:
        LOG.info("%r leaves a child to other nodes: %s", current().name, error)
        state.horde.children.decline(key, state.horde.members())

    def _stop(self, state: State, key: Key, why: str) -> None:
        """Stop a child that is not to run here, for a reason of the machine's ``Stop``."""
        tenure, entry = state.tenures[key], state.horde.children.entry(key)
        if why == "no_quorum":
            state.moves.add(tenure, "no_quorum")
            return
        if why == "owned_elsewhere" and entry is not None and entry.owner is not None:
            _events.given_up_for(state.horde, tenure.spec, entry.owner.node)
            state.reports.count(key, STOPPED_COPY)
        state.keys.dismiss(tenure)

    # Placing.

    def _move(self, state: State, keys: Iterable[Key], why: _moves.Why) -> None:
        for key in keys:
            if key not in state.horde.keys:
                state.horde.children.local[key] = True
            elif state.tenures[key].is_dismissed:
                continue
            state.moves.add(state.tenures[key], why)

    def _redistribute(self, state: State, most: int | None) -> None:
        """Offer children the nodes on which they belong; to at most so many at a time."""
        horde, now = state.horde, current().node.clock.now()
        children, able = horde.children, sorted(horde.able())
        if children.distribution != "function":
            keys = children.misplaced(horde.members())
        else:
            if most is None or able != state.asked_with:  # the function may choose at random
                state.asked_with = able
                self._ask_again(state, able)
            keys = [key for key in children.wanted_on if children.local.get(key) is False]
        state.staying = {key: until for key, until in state.staying.items() if until > now}
        keys = [key for key in keys if key not in state.staying]
        self._move(state, keys[: most and max(0, most - len(state.moves.all))], "offer")
        self._move(state, state.shards.misplaced(most is not None), "offer")

    def _ask_again(self, state: State, able: list[Pid]) -> None:
        children = state.horde.children
        questions: list[Question] = []
        for key in children.settled():
            nodes = {children.me, *children.candidates(children.entries[key][1], able)}
            if key not in state.choosing.keys:
                questions.append((key, state.tenures[key].spec, sorted(one.node for one in nodes)))
        self._ask(state, questions)

    def _question(self, state: State, key: Key, nodes: list[str]) -> list[Question]:
        children = state.horde.children
        if key in state.choosing.keys:
            return []
        try:
            return [(key, _spec(children, key, children.entries[key][1]), nodes)]
        except DecodeError as error:
            self._decline(state, key, error)
            return []

    def _ask(self, state: State, questions: list[Question]) -> None:
        function = state.horde.options.distribution
        if questions and callable(function):
            state.choosing.ask(function, questions)

    def _chosen(self, state: State, down: Down) -> None:
        horde = state.horde
        children, members = horde.children, horde.members()
        gone = cache(partial(horde.liveness.gone, now=current().node.clock.now()))
        for key, node, why in state.choosing.answers(down):
            if children.local.get(key) is False:
                if node is not None and node != horde.pid.node:
                    children.wanted_on[key] = node
                    if horde.options.redistribution == "passive" and key not in state.staying:
                        self._move(state, [key], "offer")
            elif node is None:
                state.reports.not_chosen[key] = why
            elif children.chosen(key, node, members, gone):
                state.changed[key] = None

    # Stopping.

    def terminate(self, reason: Any, state: State) -> None:
        """Stop the children, and give each of them to the others as soon as it has stopped."""
        horde, now = state.horde, current().node.clock.now
        children = horde.children
        farewell = Farewell(state.reports.title, horde, state.moves)
        deadline = current().node.deadline
        deadline.keep(horde.pid)
        state.moves.until = deadline.end_of(SAVING, horde.pid)
        until = deadline.end_of(RECORDING, horde.pid)
        children.leave()
        if horde.waker is not None:
            horde.waker.stop()
        horde.replica.discover()
        early, state.early = state.early, {}
        for _, from_ in early.values():
            reply(from_, (False, "shutting_down"))
        state.keys.pass_on_resting()
        self._move(state, [*_staying(state), *state.moves.all], "move")
        state.compare_all = True
        try:
            self._settle(state)
            while True:
                busy = state.tenures or state.changed or state.choosing.keys or state.settles
                left = min(until - now(), inf if busy else farewell.time_left(now()))
                if left <= 0:
                    break
                self._serve(state, None if left == inf else left)
        finally:
            state.reports.flush()
            farewell.report()
        for move in state.moves.all.values():  # the deadline has left no time for them
            state.moves.kill(move)
        state.finder.close()
        state.moves.end_runners()
        horde.store.close()

    def _serve(self, state: State, timeout: float | None) -> None:
        """Handle one message while the server stops."""
        try:
            message = process.receive(where=_is_served, timeout=timeout)
        except ReceiveTimeout:
            return
        if not isinstance(message, Call):
            self.handle_info(message, state)
        elif message.request[0] in QUESTIONS:
            self.handle_call(message.request, message.from_, state)
        else:
            reply(message.from_, (False, "shutting_down"))


def _may_add_key(state: State, identity: bytes) -> bool:
    """Return whether a key is still missing, and still for this server to add."""
    entry = state.horde.children.entry(identity)
    if entry is not None and entry.state not in ("given_up", "ended"):
        return False
    is_here = identity in state.tenures or identity in state.horde.resting
    return not is_here and state.shards.may_start(identity)


def _staying(state: State) -> list[Key]:
    """Return the children that are not to stop yet. The keys of a shard then share a parcel."""
    if len(state.moves.all) == len(state.tenures):
        return []
    keys = sorted((key for key in state.horde.keys if key not in state.moves.all), key=shard_of)
    return keys + [key for key, stops in state.horde.children.local.items() if not stops]


def _next_batch(state: State) -> list[Key]:
    """Take the children that are reconciled next."""
    children = state.horde.children
    mine = children.owned.get(children.me, ())
    keys: list[Key] = []
    starts = 0
    for key in islice(state.changed, SETTLED_AT_ONCE):
        keys.append(key)
        starts += key in mine and key not in children.local
        if starts == STARTED_AT_ONCE:
            break
    if len(keys) == len(state.changed):
        state.changed = {}  # a dict that was large stays slow
    for key in keys:
        state.changed.pop(key, None)
    return keys


def _is_served(message: Any) -> bool:
    if isinstance(message, Call):
        return any(as_request(message.request)[:1] == (word,) for word in CHANGES + QUESTIONS)
    return isinstance(message, (Report, Response, Exit, Down, tuple, NodeUp, NodeDown))


def _spec(children: Children, key: Key, entry: Entry) -> ChildSpec:
    return completed(decode_exact(children.spec(key, entry)))


def _read(children: Children, key: Key, entry: Entry) -> tuple[ChildSpec, Any]:
    """Return the specification and the hand-off of a child. Raises ``DecodeError``."""
    return _spec(children, key, entry), None if entry.data is None else decode_exact(entry.data)


def _why_unreadable(children: Children, key: Key) -> str | None:
    try:
        _read(children, key, children.entries[key][1])
    except DecodeError as error:
        return str(error)
    return None


def _why_not_restarted(entry: Entry | None) -> str:
    if entry is None or entry.state in FINAL:
        return "not_found"
    return "running" if entry.state == "running" else "restarting"


def _has_result(children: Children, key: Key) -> bool:
    """Return whether a child has started, though it may have crashed since, or has failed to."""
    state = children.entries[key][1].state
    paused = key in children.failing and key in children.last_pid
    return paused or state in ("running", "given_up", "ended")


def _result(children: Children, key: Key) -> tuple[bool, Any]:
    """Return the answer to ``start_child``."""
    entry = children.entry(key)
    if entry is None:
        return False, "not_found"  # it was terminated meanwhile
    if entry.state not in ("given_up", "ended"):
        return True, children.last_pid[key]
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


def _list_hordes(node: Node, found: Hordes, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the dynamic supervisors with their members; with ``own`` none: nobody leads one."""
    for name, horde in [] if own else list(found.table.items()):
        states = [entry.state for _, entry in list(horde.children.entries.values())]
        yield item(
            node,
            name,
            "horde",
            leads=False,
            members=sorted(pid.node for pid in horde.members()),
            children=states.count("running") + len(horde.keys),
            keys=len(horde.keys),  # the children that only this node lists
            here=len(horde.children.local) + len(horde.keys),
            given_up=states.count("given_up"),
        )
