"""The timeline of a simulated run: a Mermaid Gantt chart of faults, nodes, sessions and leaders."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy._runtime.node import Node
from otpy._simulation.faults import Busy, ClockSkew, Crash, Pause
from otpy._simulation.scheduler import VirtualClock
from otpy.global_ import _GlobalNames

Open = dict[tuple[str, str, str], tuple[str, float]]  # by section, node and what it sees
Bar = tuple[str, str, float, float, str]  # section, text, from, to (seconds), marks
Undone = tuple[str, str]  # what ends, and on which node
SEEN = ("up", "down", "session", "session_end", "holder")
HELD = {"partition": "cut", "pause": "pause", "kill": "crash", "skew": "skew"}  # begun by the test
FAULTS = {Pause: "pause", Busy: "pause", Crash: "crash", ClockSkew: "skew"}  # the others are cuts
UNDOES = {"heal": "cut", "resume": "pause", "down": "pause", "up": "crash", "skew": "skew"}


@dataclass(frozen=True, slots=True)
class Event:
    """An event at ``instant`` seconds of the virtual clock.

    | ``kind``       | ``node``      | ``what``                        | ``detail``           |
    |----------------|---------------|---------------------------------|----------------------|
    | "up", "down"   | the node      |                                 |                      |
    | "session"      | the observer  | the other node                  |                      |
    | "session_end"  | the observer  | the other node                  | the reason           |
    | "holder"       | the observer  | the global name                 | the pid, or None     |
    | "fault"        |               | the fault                       | its seconds          |
    | "note"         |               | the text                        |                      |

    Events that the test causes by the function of the same name:

    | ``kind``                              | ``node`` | ``what``      | ``detail``      |
    |---------------------------------------|----------|---------------|-----------------|
    | "partition"                           |          | one side      | the other side  |
    | "heal"                                |          |               |                 |
    | "pause", "resume", "kill", "restart"  | the node |               |                 |
    | "skew"                                | the node | the rate      |                 |
    """

    instant: float
    kind: str
    node: str
    what: Any = None
    detail: Any = None

    def __str__(self) -> str:
        summary = " ".join(str(part) for part in (self.node, self.what, self.detail) if part)
        return f"{self.instant:.9f} {self.kind} {summary}".rstrip()


class History:
    def __init__(self, clock: VirtualClock) -> None:
        self._clock = clock
        self._holders: dict[tuple[str, Any], Any] = {}
        self.events: list[Event] = []

    def add(self, kind: str, node: str, what: Any = None, detail: Any = None) -> None:
        self.events.append(Event(self._clock.time, kind, node, what, detail))

    def watch(self, node: Node) -> None:
        name = node.name
        self.add("up", name)
        attach = partial(node.events.attach, "history")
        attach("node_up", lambda _, data: self.add("session", name, data["node"]))
        attach(
            "node_down", lambda _, data: self.add("session_end", name, data["node"], data["reason"])
        )

    def record_views(self, nodes: Mapping[str, Node]) -> None:
        """Record each view of a global name that has changed since the last call."""
        seen: dict[tuple[str, Any], Any] = {}
        for name, node in nodes.items():
            service = node.name_services.get("global")
            if not isinstance(service, _GlobalNames):
                continue
            for key in {**service.names.table, **service.leases.holders.table}:
                seen[name, key] = service.whereis_name(key)
        for view in {**self._holders, **seen}:
            if self._holders.get(view) != seen.get(view):
                self.add("holder", *view, seen.get(view))
        self._holders = seen

    def lines(self) -> list[str]:
        return [str(event) for event in self.events]


def timeline(events: Sequence[Event], title: str, began: float, ended: float) -> str:
    """Return Markdown with the chart, and the events as text. ``began`` is second 0."""
    sections: dict[str, list[tuple[str, int, str]]] = {}
    for section, text, start, stop, marks in _bars(events, ended):
        first = max(0, round((start - began) * 1000))
        last = max(first, round((stop - began) * 1000))
        line = f"    {_plain(text)} :{marks}{first}, {last}"
        row = "" if section in ("faults", "notes") else text  # these are sorted by time only
        sections.setdefault(section, []).append((row, first, line))
    lines = ["gantt", f"    title {_plain(title)}", "    dateFormat x", "    axisFormat %M:%S.%L"]
    for section in sorted(sections, key=_place):
        lines.append(f"    section {_plain(section)}")
        lines += [line for *_, line in sorted(sections[section])]
    log = [f"{event.instant - began:12.6f} {str(event).partition(' ')[2]}" for event in events]
    return "\n".join(
        [f"# {title}", "", "```mermaid", *lines, "```", "", "```text", *log, "```", ""]
    )


def _place(section: str) -> tuple[int, str]:
    order = ("faults", "notes", "nodes", "sessions")
    return (order.index(section) if section in order else len(order), section)


def _bars(events: Sequence[Event], ended: float) -> Iterator[Bar]:
    """Yield a bar for each state that lasted. It ends with the run if nothing ended it before."""
    yield from _faults(events, ended)
    open_: Open = {}
    for event in events:
        kind, now = event.kind, event.instant
        if kind == "note":
            yield "notes", str(event.what), now, now, "milestone, "
        elif kind in SEEN:
            section, text = _row(event)
            before = open_.pop((section, event.node, str(event.what)), None)
            if before is not None:
                yield section, before[0], before[1], now, ""
            if kind == "down":
                for key in [key for key in open_ if key[1] == event.node]:  # all that it saw
                    yield key[0], *open_.pop(key), now, ""
            if kind in ("up", "session") or (kind == "holder" and event.detail is not None):
                open_[section, event.node, str(event.what)] = (text, now)
    for (section, *_), (text, start) in open_.items():
        yield section, text, start, ended, ""


def _faults(events: Sequence[Event], ended: float) -> Iterator[Bar]:
    """Yield a bar for each fault, drawn or caused by the test, until it is over or undone."""
    open_: list[tuple[Undone, str, float, float]] = []  # and the text, from, to
    for event in events:
        now, begun = event.instant, _begun(event, ended)
        over = [(UNDOES[event.kind], event.node)] if event.kind in UNDOES else []
        if begun is not None and begun[0][0] == "skew":
            over = [begun[0]]  # a new skew replaces the last one
        for bar in [bar for bar in open_ if bar[0] in over]:
            open_.remove(bar)
            yield "faults", bar[1], bar[2], min(bar[3], now), "crit, "
        # A ``pause`` of a node that is paused already has no effect.
        if begun is not None and not (
            event.kind == "pause" and any(bar[0] == begun[0] and bar[3] > now for bar in open_)
        ):
            open_.append(begun)
    for _, text, start, stop in open_:
        yield "faults", text, start, min(stop, ended), "crit, "


def _begun(event: Event, ended: float) -> tuple[Undone, str, float, float] | None:
    """Return the fault that an event begins: the key that undoes it, its text, start and end."""
    now = event.instant
    if event.kind == "fault":
        key = (FAULTS.get(event.what.__class__, "cut"), getattr(event.what, "node", ""))
        return key, str(event.what), now, now + event.detail
    if event.kind not in HELD or (event.kind, event.what) == ("skew", 1.0):
        return None
    undone = (HELD[event.kind], event.node)
    if event.kind == "partition":
        summary = f"{', '.join(event.what)} from {', '.join(event.detail)}"
    else:
        summary = event.node if event.what is None else f"{event.node} {event.what}"
    return undone, f"{event.kind} {summary}", now, ended


def _row(event: Event) -> tuple[str, str]:
    if event.kind in ("up", "down"):
        return "nodes", event.node
    if event.kind in ("session", "session_end"):
        return "sessions", f"{event.node} sees {event.what}"
    holder = "nobody" if event.detail is None else f"{event.detail.node} {event.detail.number}"
    return f"holder of {event.what}", f"{event.node} sees {holder}"


def _plain(text: str) -> str:
    return "".join(" " if char in ":;#\n`" else char for char in text)
