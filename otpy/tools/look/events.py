"""``otpy events``: what has happened on the nodes, with the reasons."""

import argparse
import difflib
import queue
import re
import threading
import time
from collections.abc import Iterator, Mapping
from typing import Any

from otpy._system import clocks
from otpy.terms.values import is_list
from otpy.tools.look import Cluster, Item
from otpy.tools.look.errors import PROBLEM, SUCCESS, CommandError, unanswered
from otpy.tools.look.finding import Short
from otpy.tools.look.output import Output, complain
from otpy.tools.look.text import clean, clock, columns, pad

EVENT_WAIT = 2.0  # seconds for which a node waits for its next event
RETRY_PAUSE = 1.0  # seconds until a node that does not answer is asked again
FIRST = ("pid", "name", "class", "supervisor", "child", "reason", "error", "text")
LEFT_OUT = ("label",)  # keys that repeat the name of the event
LINE = re.compile(r'\s*File "(.*?)", line (\d+), in (\S+)(?:\n.*)?', re.DOTALL)  # one stack frame


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("event", nargs="?", metavar="NAME", help="only events of this name")
    add("-f", "--follow", action="store_true", help="follow new events as they happen")
    add("--all", action="store_true", help="show all events, even if they do not fit the screen")


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    event: str | None = options.event
    if event is not None and "." not in event:  # otpy's own events are in lower case
        event = event.lower()
    answers = cluster.ask("events", event=event)
    found = sorted(_items(answers), key=lambda one: (one["at"], one["node"], one["number"]))
    if not found:
        _check(event)
        if not options.follow:
            complain("events", "none was kept")
    short = Short(cluster.known)
    if output.json and not options.follow:
        output.document(answers, found)
        return PROBLEM if any(one["error"] for one in answers) else SUCCESS
    shown = found if options.all or output.rows is None else found[-output.rows :]
    width = max([columns(one["event"]) for one in shown], default=0)
    for one in shown:
        _print(one, short, output, width)
    if not output.json:
        output.rest(len(shown), len(found))
    for one in answers:
        if one["error"]:
            complain("events", f"{short.node(one['node'])} {unanswered(one['error'])}")
    if options.follow:
        try:
            for one in Following(cluster, event, answers).events():
                _print(one, Short(cluster.known), output, width)
        except KeyboardInterrupt:
            return SUCCESS
    return PROBLEM if any(one["error"] for one in answers) else SUCCESS


def _check(event: str | None) -> None:
    """Raise ``CommandError`` if otpy has no event of this name. Names with a dot are the user's."""
    from otpy.telemetry import EVENTS

    if event is not None and event not in EVENTS and "." not in event:
        close = difflib.get_close_matches(event, EVENTS, 3)
        like = f"; did you mean {' or '.join(close)}?" if close else ""
        raise CommandError(f"there is no event {clean(event)}{like}")


def _items(answers: list[Item]) -> Iterator[Item]:
    for one in answers:
        for item in one.get("items", ()):
            yield {"node": one["node"], **item}


def _print(one: Item, short: Short, output: Output, width: int) -> None:
    if output.json:
        output.object(one)
        return
    head = f"{clock(one['at'])}  {short.node(one['node'])}  {pad(clean(one['event']), width)}"
    output.line(f"{head}  {described(one['data'], short)}".rstrip(), whole=True)


def described(data: Mapping[str, Any], short: Short) -> str:
    """Return the data of an event as ``key=value``, the reason among the first ones."""
    keys = [key for key in FIRST if key in data] + [key for key in data if key not in FIRST]
    return " ".join(
        f"{clean(key)}={_value(places(data[key]) if key == 'stack' else data[key], short)}"
        for key in keys
        if data[key] not in (None, []) and key not in LEFT_OUT
    )


def places(stack: Any) -> str:
    """Return the places of a stack as ``otpy inspect`` shows them, the innermost first.

    An event has them in the order of a traceback, some as the lines of one.
    """
    lines: list[Any] = stack if is_list(stack) else [stack]
    return " < ".join(reversed([LINE.sub(r"\1:\2 \3", str(one)).strip() for one in lines]))


def _value(value: Any, short: Short) -> str:
    if isinstance(value, float):
        return f"{value:.3g}" if value < 1000 else f"{value:.0f}"
    if is_list(value):
        return _value(", ".join(map(str, value)), short)
    text = short.pid(value) if isinstance(value, str) else clean(str(value))
    return f'"{text}"' if " " in text or not text else text


class Following:
    """The events that come, from all nodes at once. Each node has a thread that asks it."""

    def __init__(self, cluster: Cluster, event: str | None, answers: list[Item]) -> None:
        self.cluster = cluster
        self.event = event
        self._news: queue.SimpleQueue[Item] = queue.SimpleQueue()
        self._followed: set[str] = set()
        for one in answers:
            self._follow(one["node"], one.get("latest"), one.get("os_pid"))

    def events(self) -> Iterator[Item]:
        from otpy.tools.look.connecting import members

        polled_at = clocks.monotonic()
        while True:
            try:
                yield self._news.get(timeout=EVENT_WAIT)
            except queue.Empty:
                pass
            if clocks.monotonic() - polled_at >= EVENT_WAIT:
                polled_at = clocks.monotonic()
                for node in members(self.cluster):
                    self._follow(node, 0, None)

    def _follow(self, node: str, latest: int | None, program: int | None) -> None:
        if node not in self._followed:
            self._followed.add(node)
            threading.Thread(target=self._read, args=(node, latest, program), daemon=True).start()

    def _read(self, node: str, latest: int | None, program: int | None) -> None:
        """Ask one node again and again. One that was started again has new numbers."""
        timeout = EVENT_WAIT + self.cluster.timeout
        try:
            while True:
                options = {"since": latest or 0, "event": self.event, "wait": EVENT_WAIT}
                (one,) = self.cluster.ask("events", [node], timeout, **options)
                if one["error"]:
                    time.sleep(RETRY_PAUSE)
                elif program not in (None, one["os_pid"]):
                    latest, program = 0, one["os_pid"]
                else:
                    latest, program = one["latest"], one["os_pid"]
                    for item in _items([one]):
                        self._news.put(item)
        except BaseException:
            if self.cluster.node.state == "running":
                raise  # otherwise the command ends
