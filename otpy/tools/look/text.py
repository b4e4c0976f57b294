"""Texts for a terminal: names and states of any origin, times, sizes and tables.

A name may hold control characters, which would move the cursor or change its colour, and characters
that take two columns or none. So everything that comes from a node goes through ``clean``, and
widths are counted in columns.
"""

import time
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from otpy._system import clocks

MINUTE, HOUR, DAY = 60, 3600, 86400  # seconds
UNITS = ("B", "kB", "MB", "GB", "TB")
UNKNOWN = "-"
HIDDEN = ("Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp")  # categories without a sign of their own
MAX_KEY_WIDTH = 48  # columns of a key beside its class, also in a pipe
MAX_CELL_WIDTH = 60  # columns of a cell that is not the last one, on a terminal


def clean(text: str, keep: str = "") -> str:
    """Return a text whose control characters are escaped, except those in ``keep``."""
    if text.isascii() and text.isprintable():
        return text
    return "".join(
        one.encode("unicode_escape").decode()
        if unicodedata.category(one) in HIDDEN and one not in keep
        else one
        for one in text
    )


def columns(text: str) -> int:
    return len(text) if text.isascii() else sum(map(_columns, text))


def _columns(one: str) -> int:
    if unicodedata.combining(one) or unicodedata.category(one) in ("Mn", "Me"):
        return 0
    return 2 if unicodedata.east_asian_width(one) in "WF" else 1


def cut(text: str, most: int | None) -> str:
    """Return the text in at most that many columns. One that is cut ends with an ellipsis."""
    if most is None or columns(text) <= most:
        return text
    kept, left = 0, most - 1
    for one in text:
        left -= _columns(one)
        if left < 0:
            break
        kept += 1
    return text[:kept] + "…"[:most]


def pad(text: str, width: int, right: bool = False) -> str:
    """Return the text with blanks up to a width, in front of it if it stands on the right."""
    blanks = " " * (width - columns(text))
    return blanks + text if right else text + blanks


def table(
    head: Sequence[str], rows: Iterable[Sequence[str]], right: str = "", most: int | None = None
) -> list[str]:
    """Return the lines of a table, in at most ``most`` columns.

    ``right`` has a ``>`` for each column whose cells stand on the right, and a blank for others.
    """
    cells = [list(head), *([clean(cell) for cell in row] for row in rows)]
    if most is not None:
        cells = [[cut(cell, MAX_CELL_WIDTH) for cell in row[:-1]] + row[-1:] for row in cells]
    widths = [max(columns(row[number]) for row in cells) for number in range(len(head))]
    sides = [side == ">" for side in right.ljust(len(head))]
    widths[-1] = widths[-1] if sides[-1] else 0
    lines = ("  ".join(map(pad, row, widths, sides, strict=True)) for row in cells)
    return [cut(line.rstrip(), most) for line in lines]


def joined(parts: Iterable[str]) -> str:
    """Return words in a sentence: ``a, b and c``."""
    words = list(parts)
    return " and ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)


def called(row: Mapping[str, Any]) -> str:
    """Return the class and key of a process, or the name of one of otpy's own."""
    kind = row["class"]
    if row.get("key") is not None:
        return f"{kind} {cut(clean(row['key_label']), MAX_KEY_WIDTH)}"
    return str(kind if kind and "." in kind else row["name"] or kind or UNKNOWN)


# Figures. None is unknown.


def count(number: int | None) -> str:
    return UNKNOWN if number is None else str(number)


def plural(number: int, thing: str) -> str:
    """Return ``1 event`` or ``2,000 events``."""
    return f"{number:,} {thing}{'' if number == 1 else 's'}"


def rate(number: float | None) -> str:
    """Return a number for a second, exact if it is small."""
    if number is None:
        return UNKNOWN
    return f"{number:.1f}" if 0 < number < 9.95 else f"{number:.0f}"


def change(number: int | None) -> str:
    return UNKNOWN if number is None else f"{number:+d}" if number else "0"


def share(ratio: float | None) -> str:
    return UNKNOWN if ratio is None else f"{ratio:.0%}"


def size(number: float | None) -> str:
    if number is None:
        return UNKNOWN
    unit = 0
    while number >= 999.5 and unit < len(UNITS) - 1:
        number, unit = number / 1000, unit + 1
    decimals = 1 if unit > 2 and number < 10 else 0
    return f"{number:.{decimals}f} {UNITS[unit]}"


def period(seconds: float | None) -> str:
    """Return a time in one unit: ``12 s``, ``41 min``, ``3 h``, ``9 d``."""
    if seconds is None:
        return UNKNOWN
    for unit, length in (("d", DAY), ("h", HOUR), ("min", MINUTE)):
        if seconds >= 2 * length or (length < HOUR and seconds >= length):
            return f"{int(seconds // length)} {unit}"
    return f"{max(0.0, seconds):.0f} s"


def duration(seconds: float) -> str:
    """Return a short time: ``3.1 ms``, ``1.2 s``, ``41 min``."""
    if seconds < 1:
        return f"{seconds * 1000:.1f} ms"
    return f"{seconds:.1f} s" if seconds < MINUTE else period(seconds)


def uptime(seconds: float | None) -> str:
    """Return a time in two units: ``3d 4h``, ``5m 12s``."""
    if seconds is None:
        return UNKNOWN
    whole = int(seconds)
    if whole >= DAY:
        return f"{whole // DAY}d {whole % DAY // HOUR}h"
    if whole >= HOUR:
        return f"{whole // HOUR}h {whole % HOUR // MINUTE}m"
    return f"{whole // MINUTE}m {whole % MINUTE}s" if whole >= MINUTE else f"{whole}s"


def ago(at: float | None) -> str:
    return UNKNOWN if at is None else f"{period(clocks.unix_time() - at)} ago"


def clock(at: float) -> str:
    """Return a time as this host's clock shows it, and with its date if it is not today."""
    then, now = time.localtime(at), time.localtime()
    date = "" if then[:3] == now[:3] else time.strftime("%Y-%m-%d ", then)
    return f"{date}{time.strftime('%H:%M:%S', then)}.{int(at % 1 * 1000):03d}"
