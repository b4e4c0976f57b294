"""Reading and rearranging a mailbox, for the code outside the runtime.

A behaviour that is suspended or stands by moves its messages to ``Process.held``. They still count
as queued, as in OTP, where they stay in the mailbox.

A search that goes on later remembers a *position*: an index plus ``Process.dropped``. So it misses
no message if a limit drops older ones meanwhile.
"""

from collections import Counter, deque
from collections.abc import Callable
from itertools import islice
from typing import Any

from otpy._runtime.process_state import Call, Cast, Process, System, Timed, behaviour_of
from otpy.terms.messages import NOTICES
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import type_of

SAMPLED_MESSAGES = 1_000  # messages at each end of a mailbox, to find its commonest message
MAX_TAG_LENGTH = 40  # characters of a string that names a kind of message
BYPASSING = (System, *NOTICES)  # otpy's own messages, which are exempt from mailbox limits


class Sealed:
    """A request in a mailbox, as its sender has packed it for an isolated server."""

    __slots__ = ("packed", "value")

    def __init__(self, value: Any, packed: Any) -> None:
        self.value = value
        self.packed = packed

    def __repr__(self) -> str:
        return shown(self.value)


def queue_length(proc: Process) -> int:
    """Return the number of messages that the process has not handled yet, in constant time."""
    held = proc.held
    return len(proc.mailbox) + (len(held) if held else 0)


def count_messages(proc: Process | None) -> int:
    """Return how many messages a kill would drop, apart from otpy's notices, such as ``Exit``."""
    items = () if proc is None else queued(proc)
    return sum(not issubclass(type_of(item), BYPASSING) for item in items)


def count_casts(proc: Process, has_crashed: bool) -> int:
    """Return how many of the user's casts the end of a server would drop.

    A server that keeps itself going by casting to itself always has one cast waiting, like the next
    tick of a timer. So when a server is stopped, such a cast does not count if it is the only one.
    """
    casts = list(filter(behaviour_of(proc).is_cast, queued(proc)))
    is_next_step = not has_crashed and len(casts) == 1 and _is_own(casts[0])
    return 0 if is_next_step else len(casts)


def count_casts_of_others(proc: Process) -> int:
    """Return how many casts wait for a server that it has not sent to itself."""
    return sum(not _is_own(item) for item in filter(behaviour_of(proc).is_cast, queued(proc)))


def _is_own(cast: Any) -> bool:
    return getattr(cast, "is_own", False)  # Pykka's own envelopes lack the attribute


def dropped_text(count: int, what: str = "message") -> str:
    return f", dropping {count} unhandled {what}{'' if count == 1 else 's'}" if count else ""


def unread(proc: Process) -> int:
    """Return the number of messages that the process has neither handled nor held back."""
    return len(proc.mailbox)


def end_position(proc: Process) -> int:
    """Return the position at which a search finds only the messages that arrive from now on."""
    return proc.dropped + len(proc.mailbox)  # in this order a drop in between makes it too small


def queued(proc: Process, most: int | None = None) -> list[Any]:
    """Return the messages that are not handled yet, or the oldest ``most``; from any thread."""
    with proc.owned:
        return [*_read(proc.held or deque(), most), *_read(proc.mailbox, most)][:most]


def newest(items: deque[Any], most: int) -> list[Any]:
    """Return the last ``most`` items of a queue in their order, without passing over the others."""
    return _read(items, most, reversed)[::-1]


def _read(items: deque[Any], most: int | None, order: Callable[[Any], Any] = iter) -> list[Any]:
    while True:
        try:
            return list(islice(order(items), most))
        except RuntimeError:  # a green process has no lock, and its thread has changed the queue
            continue


def commonest(proc: Process, *arriving: Any) -> str | None:
    sample = [*queued(proc, SAMPLED_MESSAGES), *arriving]
    with proc.owned:
        sample += _read(proc.mailbox or proc.held or deque(), SAMPLED_MESSAGES, reversed)
    if not sample:
        return None
    kind, count = Counter(map(_kind_of, sample)).most_common(1)[0]
    return f"{kind} ({count / len(sample):.0%})"


def _kind_of(item: Any) -> str:
    """Describe a message by its class or its tag, without the data in it."""
    kind, how = type_of(item), "message"
    if issubclass(kind, (Call, Cast, System)):
        item, how = item.request, "cast" if issubclass(kind, Cast) else "call"
    elif kind is Timed:
        item = item.message
    if type_of(item) is Sealed:
        item = item.value
    if _is_tag(item):
        return f"{how} {item!r}"
    if type_of(item) is tuple and item and _is_tag(item[0]):
        return f"{how} ({item[0]!r}, ...)"
    return f"{how} of type {class_name(type_of(item))}"


def _is_tag(value: Any) -> bool:
    return type(value) is str and len(value) <= MAX_TAG_LENGTH and value.isidentifier()


# The functions below are called by the process itself.


def hold(proc: Process, item: Any) -> None:
    """Keep the item that was just taken until ``put_back``."""
    with proc.owned:
        if proc.held is None:
            proc.held = deque()
        proc.held.append(item)
        if issubclass(type_of(item), Call) and proc.handling is item.from_:
            proc.handling = None
        if proc.limit is not None:
            proc.limit.keep(item)


def put_back(proc: Process) -> None:
    with proc.owned:
        held, proc.held = proc.held, None
        if held:
            proc.put_first(held)
        if proc.limit is not None:
            proc.limit.put_back()


def take_all(proc: Process, wanted: Callable[[Any], bool], start: int = 0) -> tuple[list[Any], int]:
    """Remove the wanted messages from position ``start`` on, in one pass.

    Returns them, and the position at which to go on. ``wanted`` must not run user code.
    """
    found: list[Any] = []
    with proc.owned:
        mailbox, proc.answers = proc.mailbox, None
        newer = list(mailbox.pop() for _ in range(len(mailbox) - max(0, start - proc.dropped)))
        for item in reversed(newer):
            (found if wanted(item) else mailbox).append(item)
        proc.taken += 1
        if proc.limit is not None:
            for item in found:
                proc.limit.uncount(item, len(newer))
        end = end_position(proc)
    if proc.limit is not None:
        proc.limit.settle()
    return found, end
