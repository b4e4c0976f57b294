"""``otpy top``: the processes that work most, on all nodes or on one."""

import argparse
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from otpy._inspection.merging import merged_processes
from otpy._system import clocks
from otpy._system.terminal import HAS_FULL_SCREEN
from otpy.tools.look import Cluster, Item
from otpy.tools.look.errors import PROBLEM, SUCCESS, CommandError, unanswered
from otpy.tools.look.finding import Found, Short, the_node
from otpy.tools.look.inspect import LABEL_WIDTH, described_process, details
from otpy.tools.look.output import BOLD, DIM, RED, Output
from otpy.tools.look.text import called, change, clean, count, pad, plural, rate, share, table
from otpy.tools.look.tree import doing, os_process

if TYPE_CHECKING:
    from otpy.tools.look.screen import Screen

COLUMNS = {  # the heads, and by which column the nodes sort
    "PROCESS": "pid",
    "CLASS": "class",
    "BUSY": "busy_ratio",
    "MSG/S": "messages_per_second",
    "QUEUE": "queued",
    "CHANGE": "queued_change",
    "RESTARTS": "restarts",
}
HEAD = (*COLUMNS, "DOING")
SIDES = "  >>>>>"
REFRESH_INTERVAL = 2.0  # seconds
NODE_TIMEOUT = 2.0  # seconds for a node to answer, so that one that hangs does not hold up the list
MAX_ROWS = 1_000  # rows that a pipe gets without --all
ALL_TIMEOUT = 60.0  # seconds for --all, because a node may have 100,000 processes
SELECTED = "7"  # reversed
KEYS = "/ filter   < > sort   space pause   enter inspect   q quit"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("on", nargs="?", metavar="NODE", help="only this node, such as b")
    parser.add_argument("--once", action="store_true", help="print one table")
    parser.add_argument("--all", action="store_true", help="with --once, all processes")


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    """Show the processes until ``q``, or once if this is no terminal."""
    of = None if options.on is None else [the_node(cluster, options.on)]
    if output.json:
        return _stream(cluster, of, options, output)
    is_interactive = output.terminal and sys.stdin and sys.stdin.isatty()
    if options.once or not (is_interactive and HAS_FULL_SCREEN):
        return _once(cluster, of, options.all, output)
    from otpy.tools.look.screen import Screen

    with suppress(KeyboardInterrupt), Screen() as screen:
        Top(cluster, of, screen).run()
    return SUCCESS


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The processes of all nodes at one time, the first ones of the chosen order."""

    answers: list[Item]
    rows: list[Item]

    @property
    def total(self) -> int:
        """The number of processes that fit the filter."""
        return self._sum("matching")

    @property
    def silent(self) -> list[Item]:
        return [one for one in self.answers if one["error"]]

    def _sum(self, key: str) -> int:
        return round(sum(one.get(key) or 0 for one in self.answers))

    def headline(self) -> str:
        return (
            f"{plural(len(self.answers) - len(self.silent), 'node')}  "
            f"{self._sum('processes'):,} processes  "
            f"{self._sum('messages_per_second'):,} messages/s  {self._sum('queued'):,} wait"
        )


def take(
    cluster: Cluster,
    of: Sequence[str] | None,
    most: int | None,
    sort: str = "busy_ratio",
    match: str = "",
    timeout: float | None = None,
) -> Snapshot:
    answers = cluster.ask("processes", of=of, timeout=timeout, sort=sort, most=most, match=match)
    return Snapshot(answers, merged_processes(answers, sort, most))


def cells(row: Item, short: Short) -> tuple[str, ...]:
    line = "" if row["line"] is None else f"  {row['line'].partition(' ')[0]}"
    return (
        short.pid(row["pid"]),
        called(row),
        share(row["busy_ratio"]),
        rate(row["messages_per_second"]),
        count(row["queued"]),
        change(row["queued_change"]),
        count(row["restarts"]),
        "; ".join([*os_process(row), doing(row).removeprefix("running ") + line]),
    )


def silence(snapshot: Snapshot, short: Short) -> list[str]:
    return [f"! {short.node(one['node'])} {unanswered(one['error'])}" for one in snapshot.silent]


def _take_once(cluster: Cluster, of: Sequence[str] | None, all: bool, most: int) -> Snapshot:
    return take(cluster, of, None, timeout=ALL_TIMEOUT) if all else take(cluster, of, most)


def _once(cluster: Cluster, of: Sequence[str] | None, all: bool, output: Output) -> int:
    snapshot = _take_once(cluster, of, all, output.rows or MAX_ROWS)
    short = Short(cluster.known)
    output.line(snapshot.headline())
    output.table(HEAD, [cells(row, short) for row in snapshot.rows], SIDES)
    output.rest(len(snapshot.rows), snapshot.total)
    for text in silence(snapshot, short):
        output.line(text, RED)
    return PROBLEM if snapshot.silent else SUCCESS


def _stream(
    cluster: Cluster, of: Sequence[str] | None, options: argparse.Namespace, output: Output
) -> int:
    """Print an object for each process, and for each node that does not answer, again and again."""
    while True:
        snapshot = _take_once(cluster, of, options.once and options.all, MAX_ROWS)
        at = clocks.unix_time()
        errors = [{"node": one["node"], "error": one["error"]} for one in snapshot.silent]
        for one in (*snapshot.rows, *errors):
            output.object({"at": at, **one})
        if options.once:
            return PROBLEM if snapshot.silent else SUCCESS
        time.sleep(REFRESH_INTERVAL)


class Top:
    """The live list. The main thread handles the keys, another one asks the nodes."""

    def __init__(self, cluster: Cluster, of: Sequence[str] | None, screen: "Screen") -> None:
        self.cluster = cluster
        self.of = of
        self.screen = screen
        self.sort = "busy_ratio"
        self.match = ""
        self.typing = False
        self.held = False
        self.selected = 0
        self.inspected: Item | None = None  # the process that is shown instead of the list
        self.snapshot: Snapshot | None = None
        self.parts: list[tuple[str, str]] = []  # the sections about the inspected process
        self._error: BaseException | None = None
        self._soon = threading.Event()
        self._ended = False

    def run(self) -> None:
        thread = threading.Thread(target=self._refresh, name="otpy-top", daemon=True)
        thread.start()
        try:
            while True:
                self.screen.draw(self._page())
                key = self.screen.key()
                if self._error is not None:
                    raise self._error
                if key is not None and not self._press(key):
                    return
        finally:
            self._ended = True
            self._soon.set()
            thread.join(REFRESH_INTERVAL)

    # The thread that asks.

    def _refresh(self) -> None:
        while not self._ended:
            if not self.held:
                try:
                    self._ask()
                except BaseException as error:  # noqa: BLE001 - the main thread raises it
                    self._error = error
                self.screen.wake()
            self._soon.wait(REFRESH_INTERVAL)
            self._soon.clear()

    def _ask(self) -> None:
        row = self.inspected
        if row is None:
            timeout = min(self.cluster.timeout, NODE_TIMEOUT)
            match = Short(self.cluster.known).full(self.match)
            self.snapshot = take(
                self.cluster, self.of, self._room(), self.sort, match, timeout=timeout
            )
            return
        try:
            about, _ = details(self.cluster, Found(row["node"], row["pid"], row))
            parts = list(described_process(about, Short(self.cluster.known)))
        except CommandError as error:
            parts = [("", str(error))]
        if self.inspected is row:
            self.parts = parts

    # The keys.

    def _press(self, key: str) -> bool:
        """Do what a key says; return False to quit."""
        if self.typing:
            self._type(key)
        elif key == "end" or (key in ("q", "Q") and self.inspected is None):
            return False
        elif self.inspected is not None:
            if key in ("q", "escape", "enter"):
                self.inspected, self.parts = None, []
                self._soon.set()
        elif key == "/":
            self.typing = True
        elif key in ("<", ">", ",", "."):
            names = list(COLUMNS.values())
            step = 1 if key in (">", ".") else -1
            self.sort = names[(names.index(self.sort) + step) % len(names)]
            self._again()
        elif key == " ":
            self.held = not self.held
            self._soon.set()
        elif key == "escape":
            self.match = ""
            self._again()
        elif key in ("up", "down", "page up", "page down", "j", "k"):
            step = 1 if key in ("up", "down", "j", "k") else self._room()
            step = -step if key in ("up", "page up", "k") else step
            self.selected = max(0, min(self.selected + step, len(self._rows()) - 1))
        elif key == "enter" and (rows := self._rows()):
            self.inspected = rows[min(self.selected, len(rows) - 1)]
            self.held = False
            self._soon.set()
        return True

    def _type(self, key: str) -> None:
        if key in ("enter", "end"):
            self.typing = False
            return
        if key == "escape":
            self.typing, self.match = False, ""
        elif key == "backspace":
            self.match = self.match[:-1]
        elif len(key) == 1 and key.isprintable():
            self.match += key
        self._again()

    def _again(self) -> None:
        """Ask the nodes at once, because another list is wanted."""
        self.selected, self.held = 0, False
        self._soon.set()

    # The screen.

    def _room(self) -> int:
        return max(1, self.screen.size[1] - 4)

    def _rows(self) -> list[Item]:
        if (snapshot := self.snapshot) is None:
            return []
        return snapshot.rows[: max(0, self._room() - len(snapshot.silent))]

    def _page(self) -> list[tuple[str, str]]:
        if self.inspected is not None:
            if not self.parts:
                return [(f"asks {clean(self.inspected['pid'])} ...", "")]
            head, *parts = self.parts
            lines = [(f"{pad(label, LABEL_WIDTH)} {text}", "") for label, text in parts]
            return [(head[1], BOLD), *lines, ("", ""), ("q back", DIM)]
        snapshot = self.snapshot
        if snapshot is None:
            return [("measuring for a second ...", "")]
        width, _ = self.screen.size
        short = Short(self.cluster.known)
        titles, *rows = table(HEAD, [cells(row, short) for row in self._rows()], SIDES, width)
        column = next(head for head, key in COLUMNS.items() if key == self.sort)
        order = f"sorted by {column}, {'held' if self.held else f'every {REFRESH_INTERVAL:.0f} s'}"
        styled = [(row, "") for row in rows]
        if rows:
            chosen = min(self.selected, len(rows) - 1)
            styled[chosen] = pad(rows[chosen], width), SELECTED
        return [
            (f"{snapshot.headline()}    {order}", ""),
            *((text, RED) for text in silence(snapshot, short)),
            (titles, BOLD),
            *styled,
            self._foot(snapshot, len(rows)),
        ]

    def _foot(self, snapshot: Snapshot, shown: int) -> tuple[str, str]:
        """Return the last line: the filter, what is cut off, and the keys."""
        if self.typing:
            return f"filter: {self.match}_", BOLD
        number = f"{shown:,} of {snapshot.total:,}"
        if self.match:
            number += f" with {self.match!r}, escape shows all"
        return f"{number}   {KEYS}", DIM
