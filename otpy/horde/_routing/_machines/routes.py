"""The routes from one node to the processes of keys, with the requests that wait for them.

A route finds its process in three steps: a node of the horde *locates* it, the router monitors it,
and the process answers a *greeting*. Rules:

1. A cast stays here until the process has acknowledged it, which it does just before it handles it.
   If the process ends, it has therefore not handled the other casts. They go to its successor.
2. A cast names its predecessor, and the process takes it only if it took that one last. So the
   casts can be sent to the same process again after a lost connection.
3. If another process follows one whose connection was lost, the unacknowledged casts may have been
   handled. They are dropped and reported.
4. A caller gets the pid when all earlier casts of this node are acknowledged. It then sends its
   request itself.
5. With the limit "drop_oldest", only a cast that has not been sent can be dropped. So few are sent
   ahead. ``targets.py`` applies the other limits before a cast gets here.
6. A deletion learns that the key fails, and does not wait behind casts that it will never take.
7. A process cannot see the callers that wait here. While it is silent, it gets *reminders* of them,
   because they decide whether it goes on repeating a save that the database objects to.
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
MAX_UNACKNOWLEDGED = 1_000  # casts that are on their way to one process
MAX_IDLE_ROUTES = 10_000  # idle routes that keep their targets for later casts
SENT_SHARE = 0.1  # the share of ``max_queue`` that may be on its way with "drop_oldest"
PAUSES = Doubling(0.05, 2.0)  # seconds between two attempts to locate a process
SILENCE_TIMEOUT = 5.0  # seconds without an acknowledgement, after which casts are sent again
CAST_TIMEOUT = 300.0  # seconds for which a cast waits for its key to have a process
REMINDER_INTERVAL = 0.25  # seconds of silence before a reminder, and between two of them
# A reminder is a cast with this predecessor. No cast has that number, so otpy 0.5 ignores it.
REMINDER = -1
START_ORDER: tuple[Start, ...] = ("deletion", True, "alarm", False)  # by priority


@dataclass(slots=True, eq=False)
class Target:
    """A monitored process. ``ended`` is set if its end was reported, not a lost connection."""

    pid: Pid
    number: int
    ended: bool = False
    overflowed: bool = False  # its node was asked to end it, because of the limit "exit"


@dataclass(slots=True)
class QueuedCast:
    """An encoded request that has not been acknowledged."""

    number: int
    body: bytes
    since: float


@dataclass(slots=True)
class Waiter:
    """A caller that needs the pid."""

    caller: Any
    after: int  # the number of the latest cast before it
    start: Start


@dataclass(slots=True, eq=False)
class Route:
    """The way to the process of one key."""

    key: Key
    child: Any  # ``(class, key)``
    limit: QueueLimit
    target: Target | None = None
    ready: bool = False  # the target has answered the latest greeting
    previous: int = 0  # the cast that the target will have taken before the next one
    heard: float = 0.0  # when it answered last, or was sent something while it owed no answer
    reminded: float = 0.0  # when it was sent the latest reminder
    queued: deque[QueuedCast] = field(default_factory=deque[QueuedCast])
    sent: deque[QueuedCast] = field(default_factory=deque[QueuedCast])
    waiters: list[Waiter] = field(default_factory=list[Waiter])
    last: Target | None = None  # the target before this one
    in_doubt: bool = False  # the connection was lost since ``sent`` left
    asked: str | None = None  # the node that is locating the process
    asked_start: Start = False
    tried: list[str] = field(default_factory=list[str])  # nodes that could not
    pause: float = 0.0
    due: float = 0.0  # the time of the next attempt
    cause: str | None = None  # why it has no process
    no_host: bool = False  # no node could locate it at the last attempt

    @property
    def has_casts(self) -> bool:
        """True while a cast is unacknowledged."""
        return bool(self.queued or self.sent)

    @property
    def length(self) -> int:
        """The number of unacknowledged casts."""
        return len(self.queued) + len(self.sent)


@dataclass(slots=True)
class Locate:
    """Ask a node for the process, which is not ``dead``."""

    route: Route
    node: str
    dead: Pid | None
    start: Start


@dataclass(slots=True)
class Watch:
    """Monitor the target of a route."""

    route: Route
    target: Target


@dataclass(slots=True)
class Unwatch:
    """Stop monitoring the target of a route that is dropped."""

    target: Target


@dataclass(slots=True)
class Post:
    """Send a process a cast, or without a ``body`` a greeting."""

    target: Target
    number: int
    previous: int
    body: bytes | None


@dataclass(slots=True)
class Remind:
    """Let a process know that a caller waits behind the casts that it has not taken."""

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
    """Report casts that are given up."""

    route: Route
    count: int
    why: str


@dataclass(slots=True)
class Lost:
    """Report requests that the limit has refused or dropped, and end the process ``ends``."""

    route: Route
    count: int
    ends: Pid | None = None


Effect = Locate | Watch | Unwatch | Post | Remind | Answer | Dropped | Lost
Effects = list[Effect]


class Routes:
    """The machine of a router.

    ``nodes(key)`` returns the nodes that may run its horde, and ``limit(child)`` the limit of a key
    whose process has not stated one yet.
    """

    def __init__(
        self, nodes: Callable[[Key], Sequence[str]], limit: Callable[[Any], QueueLimit]
    ) -> None:
        self.nodes = nodes
        self.limit = limit
        self.routes: dict[Key, Route] = {}
        self.busy: dict[Route, None] = {}  # the routes with casts or waiters
        self.idle: OrderedDict[Route, Target] = OrderedDict()  # the others, the oldest first
        self.count = 0  # numbers the casts and the targets

    # Requests of this node.

    def cast(self, key: Key, child: Any, body: bytes, now: float) -> Effects:
        """Queue a cast."""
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
        """Handle requests that found the limit reached."""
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
        """Let a caller wait for the process. The limit refuses no request that is repeated."""
        route = self._route(key, child)
        size, overflow = route.limit
        if start and not is_repeated and admission(route.length, size, overflow) == "refuse":
            return [Answer(route, caller, (MAILBOX_FULL, size)), *self.lost(key, child, 1, now)]
        route.waiters.append(Waiter(caller, self.count, start))
        return self._advance(route, now)

    def discard(self, key: Key, now: float) -> Effects:
        """Drop the queued casts of a failing key that is deleted, or they would create it again."""
        route = self.routes.get(key)
        if route is None or not route.queued:
            return []
        dropped = Dropped(route, len(route.queued), "the key fails, and is deleted")
        route.queued.clear()
        return [dropped, *self._advance(route, now)]

    def _route(self, key: Key, child: Any) -> Route:
        route = self.routes.get(key)
        if route is None:
            route = self.routes[key] = Route(key, child, self.limit(child))
        return route

    # Answers to ``Locate``.

    def located(self, route: Route, pid: Pid, now: float) -> Effects:
        """Connect to the process that was found."""
        self._answered(route, None)
        effects: Effects = []
        if route.in_doubt and route.last is not None and route.last.pid != pid:
            effects = self._drop_doubtful(route)
        self.count += 1
        target = route.target = Target(pid, self.count)
        return [*effects, Watch(route, target), *self._greet(route, now)]

    def absent(self, route: Route, now: float) -> Effects:
        """Handle the answer that the key has no process, and that none was started."""
        self._answered(route, None)
        if route.has_casts:  # they create the key, and the callers follow them
            for waiter in route.waiters:
                waiter.start = bool(waiter.start)
            return self._advance(route, now)
        effects = self._release(route, None, lambda one: one.start in (False, route.asked_start))
        return effects + self._advance(route, now)

    def pending(self, route: Route, cause: str, now: float) -> Effects:
        """Handle the answer that the process is not there yet."""
        self._answered(route, cause)
        return self._advance(route, now)

    def failed(self, route: Route, cause: str, failure: Any, now: float) -> Effects:
        """Handle a failed start. The callers get ``failure``, or go on waiting if that is None."""
        self._answered(route, cause)
        self._pause(route, now)
        effects: Effects = []
        if failure == CRASHED:
            effects = self._release(route, failure, _is_deletion)
        elif failure is not None:
            effects = self._release(route, failure, lambda _: True)
        return effects + self._advance(route, now)

    def elsewhere(self, route: Route, cause: str | None, now: float) -> Effects:
        """Handle the answer that another node must be asked."""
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

    # Messages of a target.

    def acknowledged(
        self, route: Route, taken: int, greeting: bool, limit: QueueLimit, now: float
    ) -> Effects:
        """Handle the message that the target has taken all casts up to ``taken``."""
        route.heard = now
        route.pause = 0.0
        route.limit = limit
        if greeting:  # it has seen all that was sent before the greeting
            self._take_back(route)
            route.ready = True
            route.previous = taken
        for casts in (route.sent, route.queued):
            while casts and casts[0].number <= taken:
                casts.popleft()
        return self._advance(route, now)

    def down(self, route: Route, reason: Any, now: float) -> Effects:
        """Handle the end of the target, or the loss of its connection."""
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
            route.queued.clear()  # or its successor would begin with a full mailbox
        elif route.in_doubt:
            effects = self._drop_doubtful(route)  # its acknowledgements may have been lost
        else:
            self._take_back(route)
        if ended and not route.ready:
            effects += self._release(route, CRASHED, _is_deletion)
        route.last = target
        route.target = None
        route.ready = False
        return effects + self._advance(route, now)

    # Time.

    def tick(self, wanted: Callable[[Any], bool], now: float) -> Effects:
        """Repeat what is due, and forget the callers that are no longer ``wanted``."""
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
        why = f"the key had no process for {CAST_TIMEOUT:g} s ({route.cause})"
        return [Dropped(route, count, why)] if count else []

    # Steps.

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
        why = "the connection to its process was lost, which may have handled them"
        return [Dropped(route, count, why)] if count else []

    def _pause(self, route: Route, now: float) -> None:
        route.pause = PAUSES.after(route.pause)
        route.due = now + route.pause


def _is_deletion(waiter: Waiter) -> bool:
    return waiter.start == "deletion"
