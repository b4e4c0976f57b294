"""Tracing one process: each message that it handles and each reply that it sends.

The traced process calls ``Watch.saw`` for each of them, as a debug function of ``sys.install``. It
sends what it sees to the tracer, a process on the same node, which passes it on to the process that
asked for the trace. Nothing is left behind:

- The tracer monitors the process that asked, and removes the debug function when that process ends.
- The debug function removes itself after too many events, or when the tracer is gone.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from otpy import process, sys
from otpy._inspection.finding import find
from otpy._inspection.rows import described, row
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy.terms.errors import CallExit
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import pid_text, reason_text, sendable
from otpy.terms.texts import shown

LOG = logger("otpy.node")
MAX_TEXT = 300  # characters of a message
RATE_PERIOD = 1.0  # seconds in which the rate is measured
ANSWER_TIMEOUT = 5.0  # seconds in which the process must begin to be traced
REMOVE_TIMEOUT = 1.0  # seconds in which it should have removed the debug function
DONE = "done"


@dataclass(slots=True)
class Event:
    item: dict[str, Any]
    end: str | None = None


@dataclass(slots=True)
class Watch:
    node: Node
    tracer: Pid
    most: int
    rate: int
    match: str
    seen: int = 0
    since: float = 0.0
    recent: int = 0
    calls: dict[Pid, float] = field(default_factory=dict[Pid, float])

    def saw(self, event: tuple[Any, ...]) -> "Watch | str":
        """Pass an event on; return "done" after the last one."""
        if self.tracer not in self.node.procs:
            return DONE
        now = self.node.clock.now()
        item = self._item(event, now)
        if self.match and self.match not in item["message"]:
            return self
        if now - self.since >= RATE_PERIOD:
            self.since, self.recent = now, 0
        self.seen += 1
        self.recent += 1
        end = None
        if self.recent > self.rate:
            end = "rate"
        elif self.seen >= self.most:
            end = "count"
        process.send(self.tracer, Event(item, end))
        return self if end is None else DONE

    def _item(self, event: tuple[Any, ...], now: float) -> dict[str, Any]:
        seconds: float | None = None
        peer: Any = None
        match event:
            case ("in", ("$gen_call", Pid() as peer, message)):
                kind = "call"
                self.calls[peer] = now
            case ("in", ("$gen_cast", message)):
                kind = "cast"
            case ("out", message, Pid() as peer):
                kind = "reply"
                began = self.calls.pop(peer, None)
                seconds = None if began is None else now - began
            case ("in", message):
                kind = "info"
            case _:
                kind, message = "event", event
        return {
            "at": self.node.clock.wall(),
            "kind": kind,
            "message": sendable(shown(message, MAX_TEXT)),
            "peer": None if peer is None else pid_text(peer),
            "seconds": seconds,
        }


def _saw(watch: Watch, event: tuple[Any, ...], _who: Any) -> Any:
    return watch.saw(event)


def trace(
    node: Node,
    text: str,
    asker: Pid,
    ref: Ref,
    most: int = 100,
    rate: int = 20,
    match: str = "",
    who: str = "",
) -> dict[str, Any]:
    """Trace the process that a string stands for; return why the trace has ended.

    ``asker`` receives ``("$trace", ref, item)`` for each event whose message has ``match`` in its
    text. The trace ends after ``most`` events ("count"), when more than ``rate`` come in a second
    ("rate"), when the traced process ends ("ended") or when ``asker`` does. The node logs the
    trace if ``who`` names a person.
    """
    found = find(node, text)
    if len(found) != 1:
        return {"found": [row(node, proc, None) for proc in found], "ended": None}
    (proc,) = found
    about = {"found": [row(node, proc, None)]}
    if proc.server is None:
        why = "it is a plain function; only behaviours such as a GenServer can be traced"
        return about | {"ended": None, "error": why}
    if who:
        LOG.warning("%s: %s traces %s", node.name, who, described(proc))
    gone, over = process.monitor(asker), process.monitor(proc.pid)
    watch = Watch(node, process.self_pid(), most, rate, match)
    try:
        sys.install(proc.pid, (ref, _saw, watch), ANSWER_TIMEOUT)
    except CallExit as error:
        late = isinstance(error, TimeoutError)
        why = f"it did not answer within {ANSWER_TIMEOUT:g} s" if late else "it has ended"
        return about | {"ended": None, "error": why}
    reason: str | None = None
    try:
        while True:
            message = process.receive(Event, Down)
            if isinstance(message, Down):
                if message.ref == gone:
                    return about | {"ended": "unwatched"}
                if message.ref == over:
                    reason = reason_text(message.reason)
                    return about | {"ended": "ended", "reason": reason}
                continue
            process.send(asker, ("$trace", ref, message.item))
            if message.end is not None:
                return about | {"ended": message.end}
    finally:
        if reason is None:
            # The process may have ended. If it is busy, it removes the function itself later.
            with suppress(CallExit):
                sys.remove(proc.pid, ref, REMOVE_TIMEOUT)
