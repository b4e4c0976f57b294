"""Print the result of a command: lines for people, or JSON for scripts.

Colour, and lines that are cut to the screen, are for terminals only. A pipe gets all rows and
everything in them.
"""

import json
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

from otpy._system import clocks
from otpy._system.terminal import takes_escapes
from otpy.tools.look.text import cut, period, plural, table

BOLD, RED, DIM = "1", "31", "2"
ASCII_BRANCHES = str.maketrans("│├└─", "||`-")
FEWEST_ROWS = 10  # rows that a list has on a terminal, however small it is
LINES_AROUND = 4  # lines of a terminal for the prompt, the head of a table and the line below it
BAR_WIDTH = 24  # columns of the bar itself


class Output:
    def __init__(self, stream: TextIO, environment: Mapping[str, str], as_json: bool) -> None:
        self.stream = stream
        self.json = as_json
        self.terminal = takes_escapes(stream) and not as_json
        dumb = environment.get("TERM") == "dumb"
        self.colour = self.terminal and not dumb and not environment.get("NO_COLOR")
        size = shutil.get_terminal_size()
        self.width = size.columns if self.terminal else None
        self.rows = max(FEWEST_ROWS, size.lines - LINES_AROUND) if self.terminal else None

    def line(self, text: str = "", style: str | None = None, whole: bool = False) -> None:
        """Print a line, cut to the screen unless it is to be seen ``whole``."""
        text = text if whole else cut(text, self.width)
        if not (self.stream.encoding or "utf").lower().startswith("utf"):  # as a pipe on Windows
            text = text.translate(ASCII_BRANCHES)
        if style and self.colour and text:
            text = f"\x1b[{style}m{text}\x1b[0m"
        print(text, file=self.stream, flush=True)

    def table(self, head: Sequence[str], rows: Iterable[Sequence[str]], right: str) -> None:
        """Print a table with a bold head. Rows that begin with "!" are red."""
        for number, text in enumerate(table(head, rows, right, self.width)):
            self.line(text, RED if text.startswith("!") else None if number else BOLD)

    def rest(self, shown: int, total: int) -> None:
        if shown < total:
            self.line(f"{shown:,} of {total:,}; --all shows the rest", DIM)

    def object(self, item: Mapping[str, Any]) -> None:
        print(json.dumps(item), file=self.stream, flush=True)

    def document(
        self, answers: Iterable[Mapping[str, Any]], items: Sequence[Any], **more: Any
    ) -> None:
        """Print the one JSON document of a command, with the nodes that were asked."""
        nodes = [{"node": one["node"], "error": one.get("error")} for one in answers]
        self.object(
            {"version": 1, "at": clocks.unix_time(), "nodes": nodes, "items": items, **more}
        )


def complain(command: str, text: str) -> None:
    print(f"otpy {command}: {text}", file=sys.stderr, flush=True)


class Progress:
    """A bar on stderr for about ``total`` things, or a counter if that is unknown."""

    def __init__(self, thing: str, total: int | None, label: str = "") -> None:
        self.label = label
        self.thing = thing
        self.total = total
        self.began = clocks.monotonic()
        self.columns = 0  # of the text on the screen

    def show(self, done: int) -> None:
        text = plural(done, self.thing)
        if self.total:
            total = max(self.total, done)
            bar = ("#" * (BAR_WIDTH * done // total)).ljust(BAR_WIDTH, "-")
            text = f"[{bar}] {done / total:4.0%}  {done:,} of {plural(total, self.thing)}"
            if 0 < done < total:
                text += f", {period((clocks.monotonic() - self.began) * (total / done - 1))} left"
        self._draw(cut(self.label + text, shutil.get_terminal_size().columns - 1))

    def clear(self) -> None:
        """Remove the bar, so that other output can take its line."""
        self._draw("")

    close = clear

    def _draw(self, text: str) -> None:
        if takes_escapes(sys.stderr):
            print(f"\r{text.ljust(self.columns)}\r", end="", file=sys.stderr, flush=True)
            self.columns = len(text)
