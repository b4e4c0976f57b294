"""Numbers on the command line. A wrong one is an error of ``argparse``."""

import argparse


def seconds(text: str) -> float:
    """Return a number of seconds above 0."""
    try:
        found = float(text)
    except ValueError:
        found = 0.0
    if not 0 < found < float("inf"):
        raise argparse.ArgumentTypeError(f"expected seconds, as in 5 or 0.5, got {text!r}")
    return found


def whole(text: str) -> int:
    """Return a whole number above 0."""
    text = text.strip()
    if not (text.isascii() and text.isdecimal() and int(text)):
        raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, got {text!r}")
    return int(text)
