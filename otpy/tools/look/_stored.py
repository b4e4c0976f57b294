"""The lines about a stored key, for ``otpy inspect`` and ``otpy keys``."""

from collections.abc import Iterator

from otpy._system import clocks
from otpy._system.dates import utc_time
from otpy.tools.look import Item
from otpy.tools.look.text import MAX_KEY_WIDTH, UNKNOWN, ago, clean, cut, period, plural, size

Part = tuple[str, str]  # a label and a text
MAX_TASKS = 10  # of one key


def moment(at: float | None) -> str:
    """Return a time in UTC, as the table has it."""
    return UNKNOWN if at is None else f"{utc_time(at):%Y-%m-%d %H:%M:%S} UTC"


def title(key: Item) -> str:
    return clean(f"{key['class']} {cut(key['key_label'], MAX_KEY_WIDTH)}")


def described_key(key: Item) -> Iterator[Part]:
    """Yield the parts of a description, the first one without a label."""
    yield "", f"{title(key)}  stored in the horde {clean(key['horde'])}"
    if key["state"] is not None:
        yield "state", clean(key["state"])
    yield from _row(key)


def row_of_process(about: Item) -> Iterator[Part]:
    """Yield what is stored of a running key. That includes the state if the process is silent."""
    stored = about.get("stored")
    if stored is None:
        return
    if not stored["items"]:
        yield "last save", f"unknown: {clean(stored['failed'])}" if stored["failed"] else "none"
    for key in stored["items"]:
        if about.get("state") is None and key["state"] is not None:
            yield "saved state", clean(key["state"])
        yield from _row(key)


def _row(key: Item) -> Iterator[Part]:
    if key["error"]:
        yield "unreadable", clean(key["error"])
    if key["failures"] is not None:
        yield "alarm", _alarm(key["alarm"])
        yield "failures", str(key["failures"])
        length = "" if key["state_bytes"] is None else f", {size(key['state_bytes'])}"
        yield "last save", f"{moment(key['saved_at'])}, {ago(key['saved_at'])}{length}"
        yield from _tasks(key)


def _tasks(key: Item) -> Iterator[Part]:
    if key["is_deleting"]:
        yield "deletion", "the key is deleted when its tasks have ended"
    for task in key["tasks"][:MAX_TASKS]:
        attempts = plural(task["attempts"], "attempt")
        yield "task", clean(f"{task['name']}: {task['status']}, {attempts}")
        yield "  id", clean(task["id"])
        if task["next_attempt"] is not None:
            yield "  next", _alarm(task["next_attempt"])
        if task["last_error"]:
            yield "  last error", clean(task["last_error"])
    if rest := key["tasks"][MAX_TASKS:]:
        yield "", f"and {plural(len(rest), 'more task')}; otpy tasks lists all"


def _alarm(at: float | None) -> str:
    if at is None:
        return "none"
    left = at - clocks.unix_time()
    return f"{moment(at)}, {'in' if left >= 0 else 'overdue by'} {period(abs(left))}"
