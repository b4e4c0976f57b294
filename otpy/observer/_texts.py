"""Short forms of names, times and numbers for sentences about a cluster."""

NUMBERS = ("No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine")
UNITS = ((2 * 86400, 86400, "days"), (2 * 3600, 3600, "h"), (2 * 60, 60, "min"))  # seconds


def short_node(name: str) -> str:
    """Return ``b`` for ``b@10.0.0.2``."""
    return name.partition("@")[0]


def short_pid(pid: str) -> str:
    """Return ``b.40`` for ``b@10.0.0.2.40``."""
    return f"{short_node(pid)}.{pid.rpartition('.')[2]}"


def node_of(pid: str) -> str:
    return pid.rpartition(".")[0]


def listed(words: list[str]) -> str:
    """Return "a, b and c"."""
    return " and ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)


def number(count: int) -> str:
    """Return a small number as a word, for the beginning of a sentence."""
    return NUMBERS[count] if count < len(NUMBERS) else f"{count:,}"


def duration(seconds: float) -> str:
    """Return "0.8 s", "12 s", "41 min", "3 h" or "3 days"."""
    for least, length, unit in UNITS:
        if seconds >= least:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.1f} s".replace(".0 ", " ") if seconds < 10 else f"{seconds:.0f} s"
