"""Keep a node's backlog up to date with the waiting slots of the ledger.

A poll reads all waiting entries while they fit on one page. Beyond that it would cost more with
each entry, so it reads the next page, the front of each line, and the slots that programs have
just requested.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING

from otpy.cron._database import select_all
from otpy.cron._machines.backlog import Backlog
from otpy.cron._machines.slots import Terms, own_key, split_key
from otpy.cron._tables import REPLACED, Row

if TYPE_CHECKING:
    from otpy.cron._ledger import Turn

# Reads the terms of the named stored entries. With True, it also rereads those that are known.
Load = Callable[["Turn", Iterable[str], bool], None]

PAGE = 900  # entries
FRONT = 100  # entries of a line that each poll checks, because other nodes start them too
LONG = 16  # waiting slots of an entry beyond which only the first ones are read
NEWS = ("nodes", "requests", "stored")  # the counters that change when slots are handed over
WAITING = "FROM otpy_cron_slot WHERE state = 'waiting'"
SUMMARY = (
    "SELECT name, MIN(COALESCE(until, 0)), COUNT(*), MIN(COALESCE(at, 0)), "
    f"CASE WHEN kept = {REPLACED} THEN slot END AS own {WAITING} {{}} GROUP BY name, own"
)


class Survey:
    def __init__(self, terms: Mapping[str, Terms], load: Load) -> None:
        self.backlog = Backlog(terms)
        self.is_complete = False  # whether every page has been read once
        self.load = load  # a node keeps the terms of stored entries only while it uses them
        self._after: str | None = None  # the latest page's last name; None if one page is enough
        self._news: list[int] = []

    def poll(self, turn: "Turn") -> None:
        """Look for the waiting slots that others have written, or have started."""
        if self._after is None:
            rows = turn.made.rows(f"{SUMMARY.format('')} LIMIT ?", PAGE + 1)
            if len(rows) <= PAGE:
                self._take(turn, rows, self.backlog.names())
                self.is_complete = True
                return
        after, news = self._after or "", [*map(turn.number, NEWS)]
        sql = f"SELECT DISTINCT name {WAITING} AND name > ? ORDER BY name LIMIT ?"
        page = [name for (name,) in turn.made.rows(sql, after, PAGE)]
        latest = [] if news == self._news else self._latest(turn)
        self.read(turn, [*page, *latest, *islice(self.backlog.heads(FRONT), PAGE)])
        self._news = news
        if len(page) == PAGE:
            self._after = page[-1]
        else:
            self._after = "" if after else None  # None if one page has held all entries
            self.is_complete = True

    def _latest(self, turn: "Turn") -> list[str]:
        """Return the entries of the slots that have become ready last."""
        sql = f"SELECT name {WAITING} AND until <= ? ORDER BY until DESC LIMIT ?"
        return [name for (name,) in turn.made.rows(sql, turn.now, FRONT)]

    def read(self, turn: "Turn", keys: Sequence[str]) -> None:
        names = [*dict.fromkeys(split_key(key)[0] for key in keys)]
        self._take(turn, select_all(turn.made, SUMMARY.format("AND name IN ({})"), names), keys)

    def _take(self, turn: "Turn", found: list[Row], asked: Iterable[str]) -> None:
        """Put the entries of summary rows into the backlog, and remove the others of ``asked``."""
        backlog = self.backlog
        rows: list[Row] = [
            (own_key(name, own) if own else name, *rest) for name, *rest, own in found
        ]
        self.load(turn, [row[0] for row in rows if row[0] not in backlog], True)
        gone = set(asked)
        backlog.long -= gone
        for name, ready_at, count, _ in sorted(rows, key=lambda row: (row[3], row[0])):
            if name in backlog or name in backlog.terms:
                gone.discard(name)
                backlog.put(name, ready_at, turn.now)
                if count > LONG:
                    backlog.long.add(name)
        for name in gone:
            backlog.remove(name)
