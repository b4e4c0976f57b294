"""The options of ``otpy lead`` that decide what a signal does, and the names of signals.

A signal may arrive while the node still imports its parser. So the guardian reads these options
for itself, and leaves it to the node to report mistakes in them.
"""

import signal
from collections.abc import Mapping, Sequence
from itertools import pairwise, takewhile

from otpy._system.signals import described, existing, stop_signals
from otpy.terms.secrets import trimmed
from otpy.tools.parser import NO, YES
from otpy.tools.run.pipe import STACKS


def early_options(
    words: Sequence[str], environment: Mapping[str, str]
) -> tuple[frozenset[int], bool]:
    """Return ``--forward`` and ``--once``, as the full parser finds them in a valid line."""
    own = [trimmed(word) for word in takewhile(lambda word: word != "--", words) if word != "\r"]
    signals: list[str] = []
    once = trimmed(environment.get("OTPY_ONCE", "")).lower() in YES
    for word, after in pairwise([*own, ""]):
        flag, equals, rest = word.partition("=")
        value = trimmed(rest) if equals else after
        if flag.startswith("--f") and "--forward".startswith(flag):
            signals.append(value)
        elif flag.startswith("--on") and "--once".startswith(flag):
            once = value.lower() not in NO
        elif word == "--no-once":
            once = False
    try:
        forward = signals_to_forward(
            " ".join(signals) or trimmed(environment.get("OTPY_FORWARD", ""))
        )
    except ValueError:
        forward = frozenset[int]()
    return forward, once


def signal_of(text: str) -> int:
    """Return the signal for INT, SIGINT, int or 2. Raises ``ValueError``."""
    if text.isascii() and text.isdecimal() and int(text) in signal.valid_signals():
        return int(text)
    try:
        return signal.Signals[f"SIG{text.upper().removeprefix('SIG')}"].value
    except KeyError:
        raise ValueError("expected the name or number of a signal, as in INT or HUP") from None


def stop_signal_of(text: str) -> int:
    number = signal_of(text)
    if number not in stop_signals():
        name, _ = described(number)
        raise ValueError(f"{name} cannot ask a program to stop; expected one such as INT or QUIT")
    return number


def signals_to_forward(text: str) -> frozenset[int]:
    """Return the signals of a list with blanks or commas between them. Raises ``ValueError``."""
    names = text.replace(",", " ").split() or [""]
    numbers = frozenset(signal_of(trimmed(name)) for name in names)
    if signal.SIGTERM in numbers:
        raise ValueError("SIGTERM always stops otpy; --stop-signal chooses what the program gets")
    possible = {*stop_signals(), *existing("SIGCONT")} - {STACKS}
    if refused := numbers - possible:
        name, _ = described(min(refused))
        raise ValueError(f"{name} cannot be passed on, because the system or otpy needs it")
    return numbers
