"""The handlers and the history of a node's events. ``otpy/telemetry.py`` lists the events.

Handlers are attached by name, and called in the order of the events. They run on the thread of the
event. If many processes or the mesh share that thread, a thread of the node runs them instead, so
that a handler that blocks delays later events only.
"""

import threading
from collections import defaultdict, deque
from collections.abc import Callable
from typing import Any, NamedTuple

from otpy._runtime._current import ends_caller
from otpy._runtime.handlers import HandlerThread
from otpy._runtime.logger import logger
from otpy._runtime.marks import uninterrupted
from otpy._system import clocks
from otpy._system.thread_locks import RLock
from otpy.terms.plain import error_name, plain_data, without_secrets

Handler = Callable[[str, dict[str, Any]], None]
Make = Callable[..., dict[str, Any]]
Table = dict[str, dict[str, Handler]]  # handlers by event and id
LOG = logger("otpy.telemetry")
MAX_EVENTS = 1_000  # events that a node keeps
LATE_SIZE = 300  # characters for which an event counts whose data is not built yet
MAX_KEPT_CHARACTERS = 500_000  # characters of all events: about 1 MB with the objects around them


class KeptEvent(NamedTuple):
    """An event that the node has kept: when it happened, in seconds since the epoch, and its data.

    ``number`` counts the events of the node.
    """

    at: float
    number: int
    event: str
    data: dict[str, Any]
    size: int

    def as_dict(self) -> dict[str, Any]:
        return {"at": self.at, "number": self.number, "event": self.event, "data": self.data}


class LateEvent(NamedTuple):
    """An event whose data ``make(*parts)`` builds when it is read."""

    at: float
    number: int
    event: str
    make: Make
    parts: tuple[Any, ...]
    size: int

    def built(self) -> KeptEvent:
        plain, size = plain_data(self.make(*self.parts))
        return KeptEvent(self.at, self.number, self.event, plain, size)


class EventHistory:
    """The latest events of one node, in their plain form.

    When there are too many, the oldest one of the most frequent name goes. So an event that is
    emitted often does not push out the rare ones, which explain more.
    """

    def __init__(self, wall: Callable[[], float]) -> None:
        self._wall = wall
        self._lock = RLock()  # a destructor may emit an event, too
        self._by_name: defaultdict[str, deque[KeptEvent | LateEvent]] = defaultdict(deque)
        self._count = 0
        self._size = 0
        self.number = 0  # the number of the latest event
        self._waiting: list[threading.Event] = []  # one for each thread that waits for an event

    def add(self, event: str, data: dict[str, Any]) -> None:
        plain, size = plain_data(data)
        size += len(event)
        with self._lock:
            self.number += 1
            self._append(KeptEvent(self._wall(), self.number, event, plain, size))

    def add_late(self, event: str, make: Make, parts: tuple[Any, ...]) -> None:
        with self._lock:
            self.number += 1
            self._append(LateEvent(self._wall(), self.number, event, make, parts, LATE_SIZE))

    def _append(self, kept: "KeptEvent | LateEvent") -> None:
        self._by_name[kept.event].append(kept)
        self._count += 1
        self._size += kept.size
        while self._count > MAX_EVENTS or self._size > MAX_KEPT_CHARACTERS:
            self._drop()
        for news in self._waiting:
            if not news.is_set():  # a destructor may emit an event in the middle of ``set``
                news.set()

    def _drop(self) -> None:
        most = max(self._by_name.values(), key=len)
        oldest = most.popleft()
        self._size -= oldest.size
        self._count -= 1
        if not most:
            del self._by_name[oldest.event]

    def after(self, number: int, event: str | None, seconds: float) -> list[KeptEvent]:
        """Do as ``since``, and wait up to ``seconds`` for an event if there is none.

        Called by a process with a thread of its own.
        """
        news = threading.Event()
        with self._lock:
            self._waiting.append(news)
        try:
            until = clocks.monotonic() + seconds
            while not (found := self.since(number, event)):
                if not news.wait(max(0.0, until - clocks.monotonic())):
                    return []
                news.clear()
            return found
        finally:
            with self._lock:
                self._waiting.remove(news)

    def since(self, number: int = 0, event: str | None = None) -> list[KeptEvent]:
        with self._lock:
            wanted = (
                self._by_name.values() if event is None else [self._by_name.get(event, deque())]
            )
            found = list(kept for queue in wanted for kept in queue if kept.number > number)
        built = [kept.built() if isinstance(kept, LateEvent) else kept for kept in found]
        # Secrets are hidden only now, because most events are never read.
        safe = [kept._replace(data=without_secrets(kept.data)) for kept in built]
        return sorted(safe, key=lambda kept: kept.number)


class Events:
    def __init__(self, node: str = "", wall: Callable[[], float] = clocks.unix_time) -> None:
        self.handlers: Table = {}
        self.kept_handlers: Table = {}  # handlers of kept events only
        self.handler_thread = HandlerThread(f"otpy-telemetry-{node}")
        self.kept = EventHistory(wall)

    def attach(self, handler_id: str, event: str, handler: Handler, *, often: bool = True) -> None:
        """Call ``handler(event, data)`` on each ``event`` until ``detach(handler_id)``.

        ``often=False`` leaves out those that are not kept because they may happen often, such as
        the first starts of a dynamic supervisor's children. They are not even built then.
        """
        table = self.handlers if often else self.kept_handlers
        table.setdefault(event, {})[handler_id] = handler

    def detach(self, handler_id: str) -> None:
        for handlers in [*self.handlers.values(), *self.kept_handlers.values()]:
            handlers.pop(handler_id, None)

    def emit(self, event: str, **data: Any) -> None:
        """Keep the event, and call its handlers; one that raises is logged and detached."""
        self._emit(event, data)

    def emit_late(self, event: str, make: Make, parts: tuple[Any, ...]) -> None:
        """Emit an event with the data ``make(*parts)``, which is built when somebody needs it.

        It may take longer than what the event is about, such as the start of a process. ``parts``
        must be small and must not change.
        """
        if self.handlers.get(event) or self.kept_handlers.get(event):
            self._emit(event, make(*parts))
        else:
            self.kept.add_late(event, make, parts)

    def _emit(self, event: str, data: dict[str, Any]) -> None:
        self.kept.add(event, data)
        for table in (self.handlers, self.kept_handlers):
            if table.get(event):
                self._call_handlers(table, event, data)

    def emit_unkept(self, event: str, data: dict[str, Any]) -> None:
        """Call the handlers of an event that is not kept, because it may happen often.

        The caller checks ``handlers`` before it gathers the data.
        """
        self._call_handlers(self.handlers, event, data)

    def _call_handlers(self, table: Table, event: str, data: dict[str, Any]) -> None:
        handlers = list(table.get(event, {}).items())
        if handlers:
            given = data if "." in event else without_secrets(data)  # users' events have a dot
            self.handler_thread.call(lambda: self._call(table, handlers, event, given))

    @uninterrupted
    def _call(
        self, table: Table, handlers: list[tuple[str, Handler]], event: str, data: dict[str, Any]
    ) -> None:
        dropped, self.handler_thread.dropped = self.handler_thread.dropped, 0
        if dropped:
            LOG.warning(
                "the handlers of %d telemetry events were not called: a handler had not returned "
                "for long",
                dropped,
            )
        for handler_id, handler in handlers:
            if handler_id not in table.get(event, {}):
                continue  # it was detached meanwhile
            try:
                handler(event, data)
            except BaseException as error:  # a broken observer must not break what it observes
                if ends_caller(error):
                    raise
                LOG.exception(
                    "telemetry handler %r raised on %r and was detached", handler_id, event
                )
                self.detach(handler_id)
                about = {"id": handler_id, "event": event, "error": error_name(error)}
                self._emit("handler_detached", about)
