"""The counts at the end of a drill, and the check of them. Nothing here waits or reads a clock."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Literal

from otpy.terms.values import Seconds, in_seconds
from otpy.testing._records import Key, Record, key_of

SHOWN_ITEMS = 5  # items of a list in a message
SHOWN_NOTICES = 20  # different lines of the log and of ``otpy ls`` in a message
WIDEST_TEXT = 300  # characters of such an item or line


class DrillFailed(AssertionError):
    """A drill has found a fault, or its application did not come back; the text says which."""


@dataclass(frozen=True, slots=True)
class Request:
    """A request of a client. ``answer`` is the text of the error, unless it was answered.

    The ``outcome`` "refused" promises that the request was not done; "unknown" promises nothing.
    ``host`` is None if no host took requests.
    """

    number: int
    client: int
    host: str | None
    sent: float
    ended: float
    outcome: Literal["answered", "refused", "unknown"]
    answer: Any


@dataclass(frozen=True, slots=True)
class Notice:
    """A warning or an error in the log of a host, or a problem that ``otpy ls`` has shown."""

    at: float
    source: str
    text: str

    def __str__(self) -> str:
        return f"{self.source}: {self.text}"


@dataclass(slots=True)
class Tally:
    """The result of a drill for one group of clients, or for one kind of work.

    | field           | of requests                     | of work                                |
    |-----------------|---------------------------------|----------------------------------------|
    | ``succeeded``   | the number that were answered   | the number that ended without an error |
    | ``lost``        | answered, and not done          | expected, and never succeeded          |
    | ``doubled``     | done more than once             | begun more than once                   |
    | ``failed``      | each request that got an error  | the ``Record`` of each error or kill   |
    | ``unexpected``  | done, but refused or never sent |                                        |
    | ``overlaps``    |                                 | pairs that ran at once with one key    |

    ``pauses`` are the intervals between two successes, from the beginning to the count. ``exits``
    describes the OS processes that ended by themselves, or were killed because they did not stop.
    """

    subject: str
    succeeded: int
    pauses: list[tuple[float, float]]
    lost: list[Key]
    doubled: list[Key]
    failed: list[Any]
    unexpected: list[Key] = field(default_factory=list[Key])
    overlaps: list[tuple[Record, Record]] = field(default_factory=list[tuple[Record, Record]])
    lost_since: float = float("-inf")  # no loss is older, so no earlier notice can name it
    stall: float = float("inf")  # seconds from which on a pause must be named
    exits: list[str] = field(default_factory=list[str])
    notices: list[Notice] = field(default_factory=list[Notice])

    @property
    def longest_pause(self) -> float:
        """The longest time without a success, in seconds."""
        return max(end - begin for begin, end in self.pauses)

    def __str__(self) -> str:
        return (
            f"{self.subject}: {self.succeeded} succeeded, {len(self.lost)} lost, "
            f"{len(self.doubled)} done twice, {len(self.failed)} failed, "
            f"longest pause {self.longest_pause:.2f} s"
        )

    def check(
        self,
        *,
        lost: int | None = 0,
        doubled: int | None = 0,
        failed: int | None = 0,
        overlaps: int | None = 0,
        exits: int | None = 0,
        pause: Seconds | None = None,
        named: str = "",
    ) -> None:
        """Raise ``DrillFailed`` if a count, or the longest pause, is above the limit that you give.

        For example, ``check(failed=3, pause=10)`` allows three errors, and ten seconds without a
        success. None means no limit.

        Whatever your limits are, something must have succeeded, and nothing may be ``unexpected``.
        The log or ``otpy ls`` must also have reported every loss and every stall, in a line that
        matches the regular expression ``named``.
        """
        pause = in_seconds(pause)
        counts: list[tuple[str, Sequence[Any], int | None]] = [
            ("lost", self.lost, lost),
            ("done twice", self.doubled, doubled),
            ("failed", self.failed, failed),
            ("overlapped", self.overlaps, overlaps),
            ("ended unasked", self.exits, exits),
            ("done, although refused or never sent", self.unexpected, 0),
        ]
        faults = [
            f"{len(items)} {what}, limit {limit}: {_some(items)}"
            for what, items, limit in counts
            if limit is not None and len(items) > limit
        ]
        if not self.succeeded:
            faults.append("nothing has succeeded")
        if pause is not None and self.longest_pause > pause:
            faults.append(f"a pause of {self.longest_pause:.2f} s, limit {pause} s")
        faults += self._unnamed(named)
        if faults:
            lines = list(dict.fromkeys(str(notice)[:WIDEST_TEXT] for notice in self.notices))
            said = ["The log and otpy ls said:", *lines[-SHOWN_NOTICES:]] if lines else []
            raise DrillFailed("\n".join([str(self), *(f"- {one}" for one in faults), *said]))

    def _unnamed(self, pattern: str) -> list[str]:
        """Return a string for the losses, and for each stall, that no notice has named."""
        instants = [one.at for one in self.notices if re.search(pattern, one.text)]
        how = f" with {pattern!r}" if pattern else ""
        found = [
            f"neither the log nor otpy ls named{how} a stall of {end - begin:.2f} s"
            for begin, end in self.pauses
            if end - begin > self.stall and not any(begin <= at <= end for at in instants)
        ]
        if self.lost and not any(at >= self.lost_since for at in instants):
            found.append(f"neither the log nor otpy ls named{how} the loss")
        return found


def _some(items: Sequence[Any]) -> str:
    more = " ..." if len(items) > SHOWN_ITEMS else ""
    return ", ".join(str(item)[:WIDEST_TEXT] for item in items[:SHOWN_ITEMS]) + more


def pauses_between(
    begin: float, instants: Iterable[float], end: float
) -> list[tuple[float, float]]:
    return list(pairwise([begin, *sorted(at for at in instants if begin < at < end), end]))


def tally_of_requests(
    subject: str, requests: Sequence[Request], done: Iterable[object], begin: float, end: float
) -> Tally:
    """Compare the requests with the numbers of those that took effect, one for each time."""
    times = Counter(map(key_of, done))
    answered = [one for one in requests if one.outcome == "answered"]
    lost = [one for one in answered if one.number not in times]
    possible = {one.number for one in requests if one.outcome != "refused"}
    return Tally(
        subject,
        len(answered),
        pauses_between(begin, (one.ended for one in answered), end),
        lost=[one.number for one in lost],
        doubled=[number for number, count in times.items() if count > 1],
        failed=[one for one in requests if one.outcome != "answered"],
        unexpected=[number for number in times if number not in possible],
        lost_since=min((one.sent for one in lost), default=begin),
    )


def tally_of_work(
    kind: str,
    records: Sequence[Record],
    expected: Iterable[object],
    running: Collection[int],
    begin: float,
    end: float,
) -> Tally:
    """Compare the records of a kind with the keys that were expected.

    ``running`` has the ids of the OS processes that still run. Their unfinished work is neither
    lost nor failed.
    """
    good = [one for one in records if one.ended is not None and one.error is None]
    unfinished = [one for one in records if one.ended is None]
    killed = [one for one in unfinished if one.pid not in running]
    begun = Counter(one.key for one in records if one.key is not None)
    safe = {one.key for one in good} | {one.key for one in unfinished if one.pid in running}
    return Tally(
        kind,
        len(good),
        pauses_between(begin, (one.ended for one in good if one.ended is not None), end),
        lost=[key for key in map(key_of, expected) if key not in safe],
        doubled=[key for key, count in begun.items() if count > 1],
        failed=[*(one for one in records if one.error is not None), *killed],
        overlaps=_overlaps(records, running, end),
        lost_since=begin,
    )


def _overlaps(
    records: Sequence[Record], running: Collection[int], end: float
) -> list[tuple[Record, Record]]:
    """Return the pairs with one key of which the second began before the first had ended.

    Nobody knows how long the work of a killed process went on, so it counts as an instant.
    """
    found: list[tuple[Record, Record]] = []
    latest: dict[Key, tuple[float, Record]] = {}  # the work with the latest end, by key
    for one in sorted(records, key=lambda one: one.at):
        until = one.ended if one.ended is not None else end if one.pid in running else one.at
        before = latest.get(one.key)
        if before is not None and one.at < before[0]:
            found.append((before[1], one))
        if before is None or until > before[0]:
            latest[one.key] = until, one
    return found
