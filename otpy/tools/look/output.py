"""Print the result of a command: lines for people, or JSON for scripts.

Colour, and lines that are cut to the screen, are for terminals only. A pipe gets all rows and
everything in them.
"""

import json
import os
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

from otpy._system import clocks
from otpy._system.terminal import takes_escapes
from otpy.tools.look.text import cut

BOLD, RED, DIM = "1", "31", "2"
ASCII_BRANCHES = str.maketrans("│├└─", "||`-")
FEWEST_ROWS = 10  # rows that a list has on a terminal, however small it is
LINES_AROUND = 4  # lines of a terminal for the prompt, the head of a table and the line below it


class Output:
    """The standard output of a command."""

    def __init__(self, stream: TextIO, environment: Mapping[str, str], as_json: bool) -> None:
        self.stream = stream
        self.json = as_json
        self.terminal = takes_escapes(stream) and not as_json
        dumb = environment.get("TERM") == "dumb"
        self.colour = self.terminal and not dumb and not environment.get("NO_COLOR")
        size = shutil.get_terminal_size()
        self.width = size.columns if self.terminal else None
        self.rows = max(FEWEST_ROWS, size.lines - LINES_AROUND) if self.terminal else None

    def styled(self, text: str, style: str) -> str:
        """Return the text in a colour or style, if this is a terminal that has them."""
        return f"\x1b[{style}m{text}\x1b[0m" if self.colour and text else text

    def line(self, text: str = "", style: str | None = None, whole: bool = False) -> None:
        """Print a line, cut to the screen unless it is to be seen ``whole``."""
        text = text if whole else cut(text, self.width)
        if not (self.stream.encoding or "utf").lower().startswith("utf"):  # as a pipe on Windows
            text = text.translate(ASCII_BRANCHES)
        print(self.styled(text, style) if style else text, file=self.stream, flush=True)

    def table(self, lines: Sequence[str], marked: str = "!") -> None:
        """Print a table with a bold head. Rows that begin with ``marked`` are red."""
        for number, text in enumerate(lines):
            self.line(text, RED if text.startswith(marked) else None if number else BOLD)

    def rest(self, shown: int, total: int) -> None:
        """Print that a list was cut."""
        if shown < total:
            self.line(f"{shown:,} of {total:,}; --all shows the rest", DIM)

    def object(self, item: Mapping[str, Any]) -> None:
        """Print one JSON object in a line."""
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
    """Print a line to the standard error output."""
    print(f"otpy {command}: {text}", file=sys.stderr, flush=True)


def standard(as_json: bool) -> Output:
    """Return the standard output, which replaces characters that its encoding does not have."""
    stream: Any = sys.stdout or open(os.devnull, "w")  # noqa: SIM115 - until the program ends
    if hasattr(stream, "reconfigure"):
        stream.reconfigure(errors="backslashreplace")
    return Output(stream, os.environ, as_json)
