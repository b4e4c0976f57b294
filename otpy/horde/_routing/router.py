"""A node's router, which delivers casts to the servers in hordes and queues waiting callers.

``_machines/routes.py`` has the rules. A caller goes through the router only if its own search has
failed, or if the router already has a route to the server, so that no call overtakes a cast.
"""

import threading
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from otpy import gen_server, process
from otpy._behaviours._internal_server import InternalServer, as_request
from otpy._behaviours.results import NoReply, Ok, Reply
from otpy._crdt.replica import yield_between_steps
from otpy._runtime._current import current
from otpy._runtime.limits import REPORT_INTERVAL
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import From
from otpy.horde._children.outage_log import OutageLogs
from otpy.horde._routing._machines.routes import (
    NO_LIMIT,
    REMINDER,
    Answer,
    Dropped,
    Effects,
    Key,
    Locate,
    Lost,
    Post,
    Remind,
    Route,
    Routes,
    Unwatch,
    Watch,
)
from otpy.horde._routing._machines.search import STARTING, tick_interval
from otpy.horde._routing.addresses import GATEWAY, ROUTER, start_on_demand
from otpy.horde._routing.key_values import TAKEN, Posted, described, has_callbacks
from otpy.horde._routing.targets import CASTS, Targets, limit_of_class
from otpy.terms.errors import CallExit
from otpy.terms.messages import Down, Response
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import MAILBOX_FULL, NOCONNECTION

LOG = logger("otpy.horde")
AT_ONCE = 100  # casts that the router handles before it yields to other processes
STALL_TIME = 10.0  # seconds that requests may wait before ``horde_requests_wait`` is reported
DRAIN_SHARE = 0.25  # the share of its remaining time for which a stopping node waits for casts
TICK = ("$tick",)


def router(node: Node) -> Pid:
    if ROUTER not in node.names.table:
        # The hooks cannot wait for the router's ``init``, because a node that stops right after a
        # cast may stop before ``init`` has run.
        node.own(Drains).hook(node)
    return start_on_demand(node, ROUTER, Router)


class Drains:
    """The hooks that make a stopping node wait until its casts are delivered."""

    def __init__(self) -> None:
        self._hooked = threading.Lock()

    def hook(self, node: Node) -> None:
        """Make the node wait for its casts both before and after its supervision trees stop.

        The first wait is needed because this may be the last node that runs the horde.
        """
        if self._hooked.acquire(blocking=False):
            node.before_stop(partial(_drain, False))
            node.stopping.before.insert(0, partial(_drain, True))


def cause(node: Node, key: Key, earlier: str | None) -> str:
    """Return why callers are waiting for a server, for use in a message.

    ``earlier`` is the explanation that a supervisor gave during the caller's own search, if any.
    """
    route = node.own(Targets).routes.get(key)
    if route is None or (earlier and not (route.target or route.cause or route.no_host)):
        return earlier or "its process is busy"
    return _cause(route)


@dataclass(slots=True)
class Losses:
    """The requests to one horde that were recently refused or dropped because of ``max_queue``."""

    problem: Problem
    route: Route  # the route with the latest loss
    count: int = 0
    at: float = 0.0


@dataclass(slots=True)
class RouterState:
    targets: Targets
    machine: Routes
    hosts: dict[str, str]  # for each horde, the node that last answered a search
    locating: dict[Ref, Route] = field(default_factory=dict[Ref, Route])
    watched: dict[Ref, Route] = field(default_factory=dict[Ref, Route])
    # The monitor of each server's process, by ``Target.number``.
    monitors: dict[int, Ref] = field(default_factory=dict[int, Ref])
    # The time since which each busy route has been without a process.
    stalled: dict[Route, float] = field(default_factory=dict[Route, float])
    problems: dict[str, Problem] = field(default_factory=dict[str, Problem])
    losses: dict[str, Losses] = field(default_factory=dict[str, Losses])
    drains: list[From] = field(default_factory=list[From])
    ticks: bool = False


class Router(InternalServer[RouterState]):
    """The process that feeds events to ``Routes`` and carries out the resulting effects."""

    log = LOG
    title = "Horde.Router"

    def init(self, arg: None) -> Any:
        node = current().node
        hosts: dict[str, str] = {}
        targets = node.own(Targets)
        machine = Routes(partial(_nodes, node, hosts), limit_of_class)
        targets.reset(machine.routes)
        process.send(process.self_pid(), CASTS)
        return Ok(RouterState(targets, machine, hosts))

    def handle_call(self, request: Any, from_: From, state: RouterState) -> Any:
        self._take_casts(state)
        match as_request(request):
            case (str("find"), key, child, is_repeated, start):
                self._do(state, state.machine.find(key, child, from_, is_repeated, start, _now()))
                return NoReply()
            case (str("discard"), key):
                self._do(state, state.machine.discard(key, _now()))
                return Reply(None)
            case (str("drain"),):
                state.drains.append(from_)
                self._do(state, [])
                return NoReply()
            case (str("give_up"),):
                for route in state.machine.busy:
                    if route.has_casts:
                        why = f"this node stops, and the server was not reached: {_cause(route)}"
                        is_own = state.targets.has_only_own_casts(route.key)
                        _report(Dropped(route, route.length, why), is_own)
                return Reply(None)
            case _:
                return super().handle_call(request, from_, state)

    def handle_info(self, message: Any, state: RouterState) -> Any:
        machine = state.machine
        match message:
            case (str(tag), int(number), int(taken), bool(greeting), limit) if tag == TAKEN:
                if number in state.monitors:
                    route = state.watched[state.monitors[number]]
                    limit = limit or NO_LIMIT
                    effects = machine.acknowledged(route, taken, greeting, limit, _now())
                    # Update the backlog first, so that a woken caller sees the free room.
                    _update_backlog(state, route.key)
                    self._do(state, effects)
            case (str("$casts"),):
                self._take_casts(state)
            case Response(ref, ok, value) if ref in state.locating:
                self._do(state, self._located(state, state.locating.pop(ref), ok, value))
            case Down(ref, _, reason) if ref in state.watched:
                self._lose_target(state, ref, reason)
            case (str("$foreign"), horde, nodes):
                for ref, route in list(state.watched.items()):
                    if route.key[0] == horde and route.target and route.target.pid.node in nodes:
                        process.demonitor(ref)
                        self._lose_target(state, ref, NOCONNECTION)
            case Down():
                pass  # the route to this process has already been dropped
            case (str("$tick"),):
                state.ticks = False
                self._do(state, machine.tick(_still_waits, _now()))
                self._report_stalls(state)
                for name in list(state.losses):
                    _report_losses(state, name)
            case _:
                return super().handle_info(message, state)
        return None

    def _lose_target(self, state: RouterState, ref: Ref, reason: Any) -> None:
        route = state.watched.pop(ref)
        assert route.target is not None
        del state.monitors[route.target.number]
        state.targets.forget(route.key, route.child)
        self._do(state, state.machine.down(route, reason, _now()))
        _update_backlog(state, route.key)

    def _take_casts(self, state: RouterState) -> None:
        machine = state.machine
        number = 0
        for backlog in state.targets.take_changed():
            casts, lost = state.targets.take(backlog)
            for body in casts:
                self._do(state, machine.cast(backlog.key, backlog.child, body, _now()))
                number += 1
                if not number % AT_ONCE:
                    yield_between_steps()
            if lost:
                self._do(state, machine.lost(backlog.key, backlog.child, lost, _now()))
            _update_backlog(state, backlog.key)

    def _located(self, state: RouterState, route: Route, ok: bool, answer: Any) -> Effects:
        machine = state.machine
        now = _now()
        answer = answer if ok else ("elsewhere", None)
        word, *rest = answer
        if word != "elsewhere" and route.asked is not None:
            state.hosts[route.key[0]] = route.asked
        match word, rest:
            case "found", [Pid() as pid, *_] if state.targets.is_barred(route.key[0], pid):
                why = f"the node {pid.node} may use a different database"
                return machine.elsewhere(route, why, now)
            case "found", [Pid() as pid, *servers]:
                state.targets.learn(route.key[0], servers[0] if servers else [])
                return machine.located(route, pid, now)
            case "absent", _:
                return machine.absent(route, now)
            case "pending", [cause]:
                route.waiters = [one for one in route.waiters if _still_waits(one.caller)]
                return machine.pending(route, cause, now)
            case "failed", [cause, failure]:
                return machine.failed(route, cause, failure, now)
            case _:
                return machine.elsewhere(route, rest[0], now)

    def _do(self, state: RouterState, effects: Effects) -> None:
        me = current()
        for effect in effects:
            match effect:
                case Post(target, number, previous, body):
                    process.send(target.pid, Posted(me.pid, target.number, number, previous, body))
                case Remind(route, target):
                    # Only servers with a ``save_state`` callback act on reminders.
                    if has_callbacks(route.child[0]):
                        process.send(target.pid, Posted(me.pid, target.number, 0, REMINDER, b""))
                case Answer(route, caller, value):
                    if value is route.target and value is not None:
                        state.targets.remember(route.key, route.child, value.pid)
                    gen_server.reply(caller, value)
                case Locate(route, node, dead, start):
                    request = ("locate", *route.key, dead, start, node != me.node.name)
                    state.locating[gen_server.send_request(At(GATEWAY, node), request).ref] = route
                case Watch(route, target):
                    ref = state.monitors[target.number] = process.monitor(target.pid)
                    state.watched[ref] = route
                case Unwatch(target):
                    ref = state.monitors.pop(target.number)
                    del state.watched[ref]
                    process.demonitor(ref)
                case Dropped(route):
                    _report(effect)
                    _update_backlog(state, route.key)
                case Lost(route, count, ends):
                    _count_losses(state, route, count)
                    if ends is not None:
                        gen_server.cast(At(GATEWAY, ends.node), ("overflow", ends))
        if state.drains and all(x.no_host or not x.has_casts for x in state.machine.busy):
            while state.drains:
                gen_server.reply(state.drains.pop(), None)
        if not state.ticks and (state.machine.busy or state.stalled or state.losses):
            state.ticks = True
            process.send_after(me.pid, TICK, tick_interval(len(state.machine.busy)))

    def _report_stalls(self, state: RouterState) -> None:
        """Report each horde in which requests have waited ``STALL_TIME`` for a server to start."""
        now = _now()
        before = state.stalled
        state.stalled = {x: before.get(x, now) for x in state.machine.busy if x.target is None}
        late = {x.key[0]: x for x, since in state.stalled.items() if now - since >= STALL_TIME}
        for name, route in late.items():
            if name not in state.problems:
                state.problems[name] = Problem(current().node, LOG, "horde_requests_wait", name)
            text = f"requests wait for {described(name, route.child)}: {_cause(route)}"
            current().node.own(OutageLogs).report_delay(state.problems[name], text)
        for name in [name for name in state.problems if name not in late]:
            state.problems.pop(name).clear()


def _now() -> float:
    return current().node.clock.now()


def _update_backlog(state: RouterState, key: Key) -> None:
    route = state.machine.routes.get(key)
    state.targets.update(current().node, key, 0 if route is None else route.length)


def _count_losses(state: RouterState, route: Route, count: int) -> None:
    name = route.key[0]
    if name not in state.losses:
        state.losses[name] = Losses(Problem(current().node, LOG, MAILBOX_FULL, name), route)
    losses = state.losses[name]
    losses.route = route
    losses.count += count
    losses.at = _now()
    if losses.count == count:  # report the first loss at once, and later losses at the next tick
        _report_losses(state, name)


def _report_losses(state: RouterState, name: str) -> None:
    losses = state.losses[name]
    loss = f"lost {losses.count} request{'' if losses.count == 1 else 's'} of this node"
    if _now() - losses.at >= REPORT_INTERVAL:
        del state.losses[name]
        losses.problem.clear(f"The full mailboxes of the horde {name} have {loss} in all")
    else:
        losses.problem.report(
            f"The mailbox of {described(name, losses.route.child)} is full "
            f"(max_queue={losses.route.limit[0]}), and the horde has {loss} so far. Send less, "
            "handle messages faster, or use overflow='wait'"
        )


def _still_waits(from_: From) -> bool:
    caller = current().node.procs.get(from_.pid)
    return caller is not None and caller.awaits(from_.tag)


def _nodes(node: Node, hosts: dict[str, str], key: Key) -> list[str]:
    """Return the nodes that may run the horde of a key, the most likely first."""
    owner = node.own(Targets).owner(key)
    last = hosts.get(key[0])
    first = [node.name] if node.own(Targets).host(key[0]) is not None else []
    peers = sorted(node.own(Targets).other_hosts(node, key[0]))
    return first + sorted(peers, key=lambda x: (owner is None or x != owner.node, x != last))


def _cause(route: Route) -> str:
    if route.target is not None:
        return f"its process {route.target.pid!r} is busy"
    if route.no_host:
        return route.cause or "no connected node runs the horde"
    return route.cause or STARTING


def _report(dropped: Dropped, is_own: bool = False) -> None:
    what = described(dropped.route.key[0], dropped.route.child)
    count, verb = ("1 cast", "is") if dropped.count == 1 else (f"{dropped.count} casts", "are")
    text = f"{count} to {what} {verb} given up: {dropped.why}"
    if is_own:  # the next step of a loop, which does not change the exit code
        LOG.warning("%s", text)
    else:
        current().node.deadline.report_loss(LOG, text)


def _drain(is_last: bool, _reason: Any, seconds: float) -> None:
    """Wait until a stopping node's casts are delivered. The last wait reports undelivered casts."""
    with suppress(CallExit):  # the casts that are left are reported below
        gen_server.call(ROUTER, ("drain",), timeout=seconds * DRAIN_SHARE)
    if is_last:
        gen_server.call(ROUTER, ("give_up",))
