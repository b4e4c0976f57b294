"""A full screen in a terminal, by plain ANSI sequences, and the keys that are pressed there.

The terminal gets its former state back however the command ends, unless it is killed by SIGKILL.
"""

import codecs
import os
import select
import shutil
import signal
import sys
import termios
import tty
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Any

from otpy.tools.look.text import cut

BEGIN, END = "\x1b[?1049h\x1b[?25l\x1b[?7l", "\x1b[?7h\x1b[?25h\x1b[?1049l"
HOME, TO_END_OF_LINE, TO_END = "\x1b[H", "\x1b[K", "\x1b[J"
KEYS = {
    "\x1b[A": "up",
    "\x1b[B": "down",
    "\x1bOA": "up",
    "\x1bOB": "down",
    "\x1b[5~": "page up",
    "\x1b[6~": "page down",
    "\x1b": "escape",
    "\r": "enter",
    "\n": "enter",
    "\x7f": "backspace",
    "\b": "backspace",
    "\x04": "end",
}
ENDINGS = (signal.SIGTERM, signal.SIGHUP)


class Screen:
    def __init__(self) -> None:
        self.input = sys.stdin.fileno()
        self._read, self._write = os.pipe()
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._keys: list[str] = []
        self._after = ExitStack()

    def __enter__(self) -> "Screen":
        after = self._after
        after.callback(os.close, self._read)
        after.callback(os.close, self._write)
        os.set_blocking(self._write, False)
        before = termios.tcgetattr(self.input)
        after.callback(termios.tcsetattr, self.input, termios.TCSAFLUSH, before)
        after.callback(_send, END)
        for number in ENDINGS:
            on_end = signal.signal(number, lambda number, _frame: sys.exit(128 + number))
            after.callback(signal.signal, number, on_end)
        on_resize = signal.signal(signal.SIGWINCH, lambda _number, _frame: self.wake())
        after.callback(signal.signal, signal.SIGWINCH, on_resize)
        tty.setcbreak(self.input)  # Ctrl-C stays a signal
        mode = termios.tcgetattr(self.input)
        mode[6][termios.VSUSP] = b"\x00"  # Ctrl-Z would leave the shell in this mode
        termios.tcsetattr(self.input, termios.TCSANOW, mode)
        _send(BEGIN)
        return self

    def __exit__(self, *_: object) -> None:
        self._after.close()

    def wake(self) -> None:
        """Let ``key`` return. Any thread may call it."""
        with suppress(OSError):  # it is full, so ``key`` returns anyway, or the screen is closed
            os.write(self._write, b".")

    @property
    def size(self) -> tuple[int, int]:
        """The columns and lines that there are now."""
        return shutil.get_terminal_size()

    def draw(self, lines: Sequence[tuple[str, str]]) -> None:
        width, height = self.size
        shown = [
            f"\x1b[{style}m{cut(text, width)}\x1b[0m" if style else cut(text, width)
            for text, style in lines[:height]
        ]
        _send(HOME + f"{TO_END_OF_LINE}\r\n".join(shown) + TO_END_OF_LINE + TO_END)

    def key(self) -> str | None:
        """Wait for a key and return its name or character; return None after ``wake``."""
        if not self._keys:
            ready: list[Any] = select.select([self.input, self._read], [], [])[0]
            if self.input not in ready:
                os.read(self._read, 4096)
                return None
            data = os.read(self.input, 4096)
            if not data:
                return "end"
            self._keys = _split(self._decoder.decode(data))
        return self._keys.pop(0) if self._keys else None


def _split(text: str) -> list[str]:
    """Return the keys in what a terminal sends. Sequences of keys without a name are left out."""
    found: list[str] = []
    while text:
        size = 1
        if text[0] == "\x1b" and text[1:2] in ("[", "O"):
            size = next((at for at, one in enumerate(text) if at > 1 and "@" <= one <= "~"), 2) + 1
        one, text = text[:size], text[size:]
        if size == 1 or one in KEYS:
            found.append(KEYS.get(one, one))
    return found


def _send(text: str) -> None:
    print(text, end="", flush=True)
