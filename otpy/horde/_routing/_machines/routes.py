"""The routes from one node to the servers in hordes, with the requests that wait on each route.

A route connects in three steps: a node of the horde *locates* the server's process, the router
monitors that process, and the process answers a handshake, the *greeting*. Rules:

1. A cast stays in the route until the process acknowledges it, just before handling it. If the
   process ends, it has therefore not handled the unacknowledged casts, and they go to its
   successor.
2. Each cast has the number of the previous cast, and the process accepts it only directly after
   that previous cast. Casts can thus safely be sent to the same process again after a lost
   connection.
3. If the server has a different process after a lost connection, the old process may have handled
   the unacknowledged casts. They are dropped and reported.
4. A caller gets the pid when all earlier casts of this node are acknowledged. The caller then sends
   its request directly.
5. With ``overflow="drop_oldest"``, only unsent casts can be dropped, so few casts are sent at a
   time. ``targets.py`` applies the other overflow policies before a cast gets here.
6. A caller that deletes a server is told if the server keeps failing, so that the deletion does not
   wait behind casts that will never be handled.
7. A process cannot see the callers that wait in a route, so it is sent *reminders* while it does
   not answer. The process needs them to decide whether to keep retrying a save that the database
   rejects.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from otpy.horde._routing._machines.search import CRASHED, Start
from otpy.terms._doubling import Doubling
from otpy.terms._overflow import admission
from otpy.terms.pid import Pid
from otpy.terms.reasons import MAILBOX_FULL, NOCONNECTION, is_word
from otpy.terms.values import is_tuple

Key = tuple[str, bytes]  # the name of the horde, and the encoded class and key
QueueLimit = tuple[float, str]  # ``max_queue`` and ``overflow``
NO_LIMIT: QueueLimit = (float("inf"), "wait")
MAX_UNACKNOWLEDGED = 1_000  # the most casts that may be in flight to one process
MAX_IDLE_ROUTES = 10_000  # the most idle routes that stay connected for later casts
SENT_SHARE = 0.1  # the share of ``max_queue`` that may be in flight with "drop_oldest"
PAUSES = Doubling(0.05, 2.0)  # seconds between two attempts to locate a process
SILENCE_TIMEOUT = 5.0  # seconds without an acknowledgement, after which casts are sent again
CAST_TIMEOUT = 300.0  # seconds after which a cast is dropped if its server has no process
REMINDER_INTERVAL = 0.25  # seconds between reminders to a silent process that callers are waiting
# A reminder is sent as a cast whose ``previous`` is this number, which no real cast has.
REMINDER = -1
# If the waiting requests differ on whether to start the server, the first value in this order wins.
START_ORDER: tuple[Start, ...] = ("deletion", True, "alarm", False)


@dataclass(slots=True, eq=False)
class Target:
    """A server's monitored process. ``ended`` stays False if only the connection was lost."""

    pid: Pid
    number: int
    ended: bool = False
    # True once the process's node has been asked to end it because of ``overflow="exit"``.
    overflowed: bool = False


@dataclass(slots=True)
class QueuedCast:
    """An encoded request that has not been acknowledged."""

    number: int
    body: bytes
    since: float


@dataclass(slots=True)
class Waiter:
    caller: Any
    after: int  # casts up to this number must be acknowledged before the caller gets the pid
    start: Start


@dataclass(slots=True, eq=False)
class Route:
    """The router's connection to one server, with the casts and callers that are waiting."""

    key: Key
    child: Any  # ``(class, key)``
    limit: QueueLimit
    target: Target | None = None
    ready: bool = False  # True once the process has answered the latest handshake
    previous: int = 0  # the number of the cast that precedes the next cast to be sent
    heard: float = 0.0  # when the process last answered, or the wait for its answer began
    reminded: float = 0.0  # when the process was last reminded of waiting callers
    queued: deque[QueuedCast] = field(default_factory=deque[QueuedCast])
    sent: deque[QueuedCast] = field(default_factory=deque[QueuedCast])
    waiters: list[Waiter] = field(default_factory=list[Waiter])
    last: Target | None = None  # the server's previous process
    in_doubt: bool = False  # True if the connection was lost while ``sent`` was in flight
    asked: str | None = None  # the node that is locating the process
    asked_start: Start = False
    # The nodes that have been asked and could not locate the process.
    tried: list[str] = field(default_factory=list[str])
    pause: float = 0.0
    due: float = 0.0  # the time of the next attempt to locate the process
    cause: str | None = None  # why the server has no process, for messages
    no_host: bool = False  # True if no node could locate the process at the last attempt

    @property
    def has_casts(self) -> bool:
        return bool(self.queued or self.sent)

    @property
    def length(self) -> int:
        return len(self.queued) + len(self.sent)


@dataclass(slots=True)
class Locate:
    """Ask ``node`` for the server's process. ``dead`` is a pid that is known to have ended."""

    route: Route
    node: str
    dead: Pid | None
    start: Start


@dataclass(slots=True)
class Watch:
    route: Route
    target: Target


@dataclass(slots=True)
class Unwatch:
    target: Target


@dataclass(slots=True)
class Post:
    """Send a cast to a process. If ``body`` is None, send the handshake instead."""

    target: Target
    number: int
    previous: int
    body: bytes | None


@dataclass(slots=True)
class Remind:
    """Notify a process that a caller is waiting behind its unacknowledged casts."""

    route: Route
    target: Target


@dataclass(slots=True)
class Answer:
    """Answer a caller: with a ``Target``, with None if there is no process, or with a failure."""

    route: Route
    caller: Any
    value: Any


@dataclass(slots=True)
class Dropped:
    """Report casts that the router no longer tries to deliver."""

    route: Route
    count: int
    why: str


@dataclass(slots=True)
class Lost:
    """Report requests that were lost to ``max_queue``. If ``ends`` is a pid, end that process."""

    route: Route
    count: int
    ends: Pid | None = None


Effect = Locate | Watch | Unwatch | Post | Remind | Answer | Dropped | Lost
Effects = list[Effect]


class Routes:
    """The state machine of a node's router.

    ``nodes(key)`` returns the nodes that may run the key's horde. ``limit(child)`` returns the
    mailbox limit to assume until the server's process has reported its own limit.
    """

    def __init__(
        self, nodes: Callable[[Key], Sequence[str]], limit: Callable[[Any], QueueLimit]
    ) -> None:
        self.nodes = nodes
        self.limit = limit
        self.routes: dict[Key, Route] = {}
        self.busy: dict[Route, None] = {}  # the routes with casts or waiters
        # The routes on which nothing waits, the least recently used first.
        self.idle: OrderedDict[Route, Target] = OrderedDict()
        self.count = 0  # the latest number given to a cast or a target

    # Requests from the processes of this node.

    def cast(self, key: Key, child: Any, body: bytes, now: float) -> Effects:
        route = self._route(key, child)
        count = 0
        self.count += 1
        while route.queued and admission(route.length, *route.limit) == "evict":
            route.queued.popleft()
            count += 1
        route.queued.append(QueuedCast(self.count, body, now))
        effects: Effects = [Lost(route, count)] if count else []
        return effects + self._advance(route, now)

    def lost(self, key: Key, child: Any, count: int, now: float) -> Effects:
        """Handle ``count`` requests that were refused or dropped because of ``max_queue``."""
        route = self._route(key, child)
        lost = Lost(route, count)
        target = route.target
        if route.limit[1] == "exit" and target is not None and not target.overflowed:
            lost.ends = target.pid
            target.overflowed = True
        return [lost, *self._advance(route, now)]

    def find(
        self, key: Key, child: Any, caller: Any, is_repeated: bool, start: Start, now: float
    ) -> Effects:
        """Let a caller wait for the server's pid. ``max_queue`` never refuses a retried request."""
        route = self._route(key, child)
        size, overflow = route.limit
        if start and not is_repeated and admission(route.length, size, overflow) == "refuse":
            return [Answer(route, caller, (MAILBOX_FULL, size)), *self.lost(key, child, 1, now)]
        route.waiters.append(Waiter(caller, self.count, start))
        return self._advance(route, now)

    def discard(self, key: Key, now: float) -> Effects:
        """Drop the queued casts to a failing server that is being deleted.

        The casts would otherwise create the server again.
        """
        route = self.routes.get(key)
        if route is None or not route.queued:
            return []
        why = "the server keeps failing, and is being deleted"
        dropped = Dropped(route, len(route.queued), why)
        route.queued.clear()
        return [dropped, *self._advance(route, now)]

    def _route(self, key: Key, child: Any) -> Route:
        route = self.routes.get(key)
        if route is None:
            route = self.routes[key] = Route(key, child, self.limit(child))
        return route

    # Answers to ``Locate``.

    def located(self, route: Route, pid: Pid, now: float) -> Effects:
        self._answered(route, None)
        effects: Effects = []
        if route.in_doubt and route.last is not None and route.last.pid != pid:
            effects = self._drop_doubtful(route)
        self.count += 1
        target = route.target = Target(pid, self.count)
        return [*effects, Watch(route, target), *self._greet(route, now)]

    def absent(self, route: Route, now: float) -> Effects:
        self._answered(route, None)
        if route.has_casts:
            # The casts will create the server, so the callers go on waiting behind them.
            for waiter in route.waiters:
                waiter.start = bool(waiter.start)
            return self._advance(route, now)
        effects = self._release(route, None, lambda one: one.start in (False, route.asked_start))
        return effects + self._advance(route, now)

    def pending(self, route: Route, cause: str, now: float) -> Effects:
        self._answered(route, cause)
        return self._advance(route, now)

    def failed(self, route: Route, cause: str, failure: Any, now: float) -> Effects:
        """The callers get ``failure``, the error of a start. If it is None, they go on waiting."""
        self._answered(route, cause)
        self._pause(route, now)
        effects: Effects = []
        if failure == CRASHED:
            effects = self._release(route, failure, _is_deletion)
        elif failure is not None:
            effects = self._release(route, failure, lambda _: True)
        return effects + self._advance(route, now)

    def elsewhere(self, route: Route, cause: str | None, now: float) -> Effects:
        assert route.asked is not None
        route.tried.append(route.asked)
        route.asked = None
        route.cause = cause or route.cause
        return self._advance(route, now)

    def _answered(self, route: Route, cause: str | None) -> None:
        route.asked = None
        route.cause = cause
        route.no_host = False
        route.tried.clear()

    # Messages from a server's process.

    def acknowledged(
        self, route: Route, taken: int, greeting: bool, limit: QueueLimit, now: float
    ) -> Effects:
        """Handle a process's acknowledgement of all casts up to the number ``taken``."""
        route.heard = now
        route.pause = 0.0
        route.limit = limit
        if greeting:
            # Earlier casts cannot arrive after the handshake, so resend the unacknowledged ones.
            self._take_back(route)
            route.ready = True
            route.previous = taken
        for casts in (route.sent, route.queued):
            while casts and casts[0].number <= taken:
                casts.popleft()
        return self._advance(route, now)

    def down(self, route: Route, reason: Any, now: float) -> Effects:
        """Handle the exit of the server's process, or the loss of the connection to its node."""
        target = route.target
        effects = list[Effect]()
        assert target is not None
        ended = target.ended = not is_word(reason, NOCONNECTION)
        if not (ended and route.ready):
            self._pause(route, now)
        if not ended:
            route.in_doubt = True
        elif target.overflowed and is_tuple(reason) and reason and is_word(reason[0], MAILBOX_FULL):
            effects = [Lost(route, route.length)] if route.has_casts else []
            self._take_back(route)
            route.queued.clear()  # otherwise the next process would begin with a full mailbox
        elif route.in_doubt:
            # The process may have handled casts whose acknowledgements were lost.
            effects = self._drop_doubtful(route)
        else:
            self._take_back(route)
        if ended and not route.ready:
            effects += self._release(route, CRASHED, _is_deletion)
        route.last = target
        route.target = None
        route.ready = False
        return effects + self._advance(route, now)

    # Timeouts and retries.

    def tick(self, wanted: Callable[[Any], bool], now: float) -> Effects:
        effects: Effects = []
        for route in list(self.busy):
            route.waiters = [one for one in route.waiters if wanted(one.caller)]
            if route.target is None:
                effects += self._expire(route, now)
            elif now - route.heard > SILENCE_TIMEOUT:
                effects += self._greet(route, now)
            elif route.waiters and now - max(route.heard, route.reminded) >= REMINDER_INTERVAL:
                route.reminded = now
                effects.append(Remind(route, route.target))
            effects += self._advance(route, now)
        return effects

    def _expire(self, route: Route, now: float) -> Effects:
        count = 0
        for casts in (route.sent, route.queued):
            while casts and now - casts[0].since > CAST_TIMEOUT:
                casts.popleft()
                count += 1
        why = f"the server had no process for {CAST_TIMEOUT:g} s ({route.cause})"
        return [Dropped(route, count, why)] if count else []

    # Moving a route forward after an event.

    def _advance(self, route: Route, now: float) -> Effects:
        effects: Effects = []
        if route.target is not None and route.ready:
            effects = self._post(route, route.target, now)
            if route.waiters:
                first = (route.sent or route.queued)[0].number if route.has_casts else None
                effects += self._release(
                    route, route.target, lambda one: first is None or one.after < first
                )
        self.idle.pop(route, None)
        if route.has_casts or route.waiters:
            self.busy[route] = None
            if route.target is None and route.asked is None and now >= route.due:
                effects += self._locate(route, now)
        else:
            self.busy.pop(route, None)
            if route.target is not None:
                self.idle[route] = route.target
            elif route.asked is None:
                del self.routes[route.key]
            if len(self.idle) > MAX_IDLE_ROUTES:
                oldest, target = self.idle.popitem(last=False)
                del self.routes[oldest.key]
                effects.append(Unwatch(target))
        return effects

    def _locate(self, route: Route, now: float) -> Effects:
        route.asked = next((x for x in self.nodes(route.key) if x not in route.tried), None)
        if route.asked is None:
            route.tried.clear()
            route.no_host = True
            self._pause(route, now)
            return []
        dead = route.last.pid if route.last is not None and route.last.ended else None
        wanted = {route.has_casts, *(one.start for one in route.waiters)}
        route.asked_start = START_ORDER[min(map(START_ORDER.index, wanted))]
        return [Locate(route, route.asked, dead, route.asked_start)]

    def _greet(self, route: Route, now: float) -> Effects:
        assert route.target is not None
        route.ready = False
        route.heard = now
        return [Post(route.target, 0, 0, None)]

    def _post(self, route: Route, target: Target, now: float) -> Effects:
        effects: Effects = []
        if not route.sent:
            route.heard = now
        size, overflow = route.limit
        ahead = size * SENT_SHARE if overflow == "drop_oldest" else size
        while route.queued and len(route.sent) < min(ahead, MAX_UNACKNOWLEDGED):
            cast = route.queued.popleft()
            route.sent.append(cast)
            effects.append(Post(target, cast.number, route.previous, cast.body))
            route.previous = cast.number
        return effects

    def _release(self, route: Route, value: Any, is_due: Callable[[Waiter], bool]) -> Effects:
        effects: Effects = [Answer(route, x.caller, value) for x in route.waiters if is_due(x)]
        route.waiters = [one for one in route.waiters if not is_due(one)]
        return effects

    def _take_back(self, route: Route) -> None:
        route.queued.extendleft(reversed(route.sent))
        route.sent.clear()
        route.in_doubt = False

    def _drop_doubtful(self, route: Route) -> Effects:
        count = len(route.sent)
        route.sent.clear()
        route.in_doubt = False
        why = (
            "the connection to the server's node was lost, and the server may have handled them "
            "already"
        )
        return [Dropped(route, count, why)] if count else []

    def _pause(self, route: Route, now: float) -> None:
        route.pause = PAUSES.after(route.pause)
        route.due = now + route.pause


def _is_deletion(waiter: Waiter) -> bool:
    return waiter.start == "deletion"
