"""The base of the parsers of all commands, and the numbers that they take."""

import argparse
from collections.abc import Iterable
from typing import Any, NoReturn

from otpy.terms.secrets import without_any

YES = ("true", "yes", "on", "1")
NO = ("false", "no", "off", "0")


class BaseParser(argparse.ArgumentParser):
    """A parser whose errors quote the command line without its secrets."""

    words: tuple[str, ...] = ()

    def parse_known_args(self, args: Iterable[str] | None = None, namespace: Any = None) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        if args is not None:
            args = self.words = tuple(args)
        return super().parse_known_args(args, namespace)

    def error(self, message: str) -> NoReturn:
        """End the program with exit code 2."""
        self.fail(without_any(message, self.words))

    def fail(self, message: str) -> NoReturn:
        """Print a message that has no secrets, and end the program with exit code 2."""
        super().error(message)


def seconds(text: str) -> float:
    try:
        found = float(text)
    except ValueError:
        found = 0.0
    if not 0 < found < float("inf"):
        raise argparse.ArgumentTypeError(f"expected seconds, as in 5 or 0.5, got {text!r}")
    return found


def whole(text: str) -> int:
    text = text.strip()
    if not (text.isascii() and text.isdecimal() and int(text)):
        raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, got {text!r}")
    return int(text)
