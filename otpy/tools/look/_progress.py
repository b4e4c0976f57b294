"""A progress bar on the standard error output."""

import shutil
import sys

from otpy._system import clocks
from otpy._system.terminal import takes_escapes
from otpy.tools.look.text import cut, period, plural

WIDTH = 24  # columns of the bar itself


class Progress:
    """The bar for about ``total`` things, or a counter if that is unknown."""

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
            bar = "#" * (WIDTH * done // total)
            text = f"[{bar:-<{WIDTH}}] {done / total:4.0%}  {done:,} of {plural(total, self.thing)}"
            if 0 < done < total:
                text += f", {period((clocks.monotonic() - self.began) * (total / done - 1))} left"
        self._draw(cut(self.label + text, shutil.get_terminal_size().columns - 1))

    def clear(self) -> None:
        """Remove the bar, so that other output can take its line."""
        self._draw("")

    def _draw(self, text: str) -> None:
        if takes_escapes(sys.stderr):
            print(f"\r{text.ljust(self.columns)}\r", end="", file=sys.stderr, flush=True)
            self.columns = len(text)
