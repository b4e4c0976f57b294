"""The answers to the functions of ``otpy.cron``, which read and change the ledger."""

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from difflib import get_close_matches
from functools import partial
from itertools import islice
from typing import Any, Protocol

from otpy import gen_server, process
from otpy._runtime._current import current
from otpy._runtime.delivery import may_await
from otpy._runtime.process_state import Call, From
from otpy.cron import _overview as overview
from otpy.cron._claims import Due
from otpy.cron._database import LedgerMoved, chunks
from otpy.cron._definition import Definition
from otpy.cron._entry import Entry, Planned, plan_entry, rescheduled
from otpy.cron._ledger import MAX_STEP, EntryRow, Ledger, SlotRow, Turn
from otpy.cron._machines.expressions import BadExpression
from otpy.cron._machines.intervals import Interval
from otpy.cron._overview import UNHEALTHY, EntryInfo
from otpy.cron._roster import Roster
from otpy.cron._stored import StoredRow, StoredTable
from otpy.cron._stored_entries import no_such_job
from otpy.cron._timetable import MAX_SLOTS, missed_slots, next_runs
from otpy.terms.errors import BadArgument, OtpyError, ReceiveTimeout, StoreError
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

MAX_ROWS = 1_000_000  # rows of one request
MAX_FOUND = 1000  # entries of one request


class Connection(Protocol):
    ledger: Ledger

    def enter(self) -> None:
        """Make the ledger ready for a transaction. Raises ``StoreError``."""

    def failed(self, error: StoreError) -> None:
        """Note that the ledger cannot be used."""

    def changed(self) -> None:
        """Note that a request has changed the ledger."""


class Requests:
    """Answers requests. Without a ``crontab``, it uses the crontab entries in the ledger."""

    def __init__(self, connection: Connection, crontab: Mapping[str, Planned] | None) -> None:
        self.connection = connection
        self.ledger = connection.ledger
        self.crontab = crontab
        self.roster = Roster("", {}, [])  # only reads
        self._failure: StoreError | None = None  # a failure during the present request's wait
        self._handlers: dict[str, Callable[..., Any]] = {
            "add": self.add,
            "backfill": self.backfill,
            "entries": self.entries,
            "explain": self.explain,
            "find": self.find,
            "get": self.get,
            "next": self.next_runs,
            "overview": self.overview,
            "pause": self.pause,
            "remove": self.remove,
            "request": self.run_now,
            "reschedule": self.reschedule,
            "rows": self.rows,
        }

    def answer(self, request: Any, from_: From) -> Any:
        """Return the answer to a call, or the error that the caller is to raise."""
        answer = self._answer(request, from_)
        if isinstance(answer, StoreError):
            self.fail_waiting(answer)
        return answer

    def fail_waiting(self, error: StoreError) -> None:
        """Answer the calls in the mailbox after a failure, or each would wait for it again."""
        # A full ledger answers at once, and still reads and removes.
        if self.ledger.database.is_full or isinstance(error, LedgerMoved):
            return

        def is_waiting(item: object) -> bool:
            return isinstance(item, Call) and self._is_request(item.request)

        calls: list[Call] = []
        with suppress(ReceiveTimeout):
            while True:
                calls.append(process.receive(where=is_waiting, timeout=0))
        self._failure = error
        for call in calls:
            gen_server.reply(call.from_, self._answer(call.request, call.from_))
        self._failure = None

    def _answer(self, request: Any, from_: From) -> Any:
        if not may_await(current().node, from_):
            return OtpyError("the request was not carried out, because its caller has given up")
        return self.carry_out(request)

    def carry_out(self, request: Any) -> Any:
        """Return the answer to a request, or its error. This needs no process."""
        if not self._is_request(request):
            return BadArgument(f"cron has no request {shown(request)}")
        handle = partial(self._handlers[request[0]], *request[1:])
        try:
            with suppress(LedgerMoved):  # another program has sealed the file just now
                return handle()
            return handle()
        except BadExpression as error:
            return BadArgument(str(error))
        except (StoreError, BadArgument) as error:
            return error

    def _is_request(self, request: Any) -> bool:
        match request:
            case (str(word), *values):
                handler = self._handlers.get(word)
                return handler is not None and handler.__code__.co_argcount == len(values) + 1
            case _:
                return False

    # Transactions.

    @contextmanager
    def _connected(self) -> Generator[None]:
        if self._failure is not None:
            raise type(self._failure)(*self._failure.args)
        try:
            self.connection.enter()
            yield
        except StoreError as error:
            self.connection.failed(error)
            raise

    @contextmanager
    def reading(self) -> Generator[Turn]:
        with self._connected(), self.ledger.database.reading() as made:
            yield Turn(self.ledger, made)

    def change[T](self, change: Callable[[Turn], T]) -> T:
        """Change the ledger. If the answer to the commit is lost, repeat it, which is safe."""
        results: list[T] = []
        while True:
            attempts = len(results)
            try:
                with self._connected(), self.ledger.turn() as turn:
                    results.append(change(turn))
                break
            except StoreError as error:
                if len(results) > attempts and len(results) == 1:
                    continue
                if results:
                    error.add_note("The ledger may have stored the request; see cron.runs().")
                raise
        self.connection.changed()
        return results[0]

    # Finding an entry.

    def known(self, name: Any) -> Planned:
        """Return an entry. Raises ``BadArgument``."""
        if isinstance(name, str) and self.crontab is not None and name in self.crontab:
            return self.crontab[name]
        with self.reading() as turn:
            found = self._look_up(turn, name)
        if isinstance(found, Planned):
            return found
        if found is None:
            raise self._unknown(name)
        try:
            return Definition.read(found.text).planned(name)
        except ValueError as error:
            raise BadArgument(f"entry {name!r}: {error}; replace it with cron.add") from None

    def _look_up(self, turn: Turn, name: Any, removed: bool = False) -> Planned | StoredRow | None:
        if not (isinstance(name, str) and name.isprintable()):
            return None
        if self.crontab is not None and name in self.crontab:
            return self.crontab[name]
        row = StoredTable(turn).get([name]).get(name)
        if row is not None and not row.is_removed:
            return row
        other = None if self.crontab is not None else turn.named_entries([name]).get(name)
        return _of_row(other) if other is not None and other.given else row if removed else None

    def _unknown(self, name: Any) -> BadArgument:
        known = self.crontab or {}
        names = get_close_matches(str(name), known, 3, 0.3) or [*islice(known, 3)]
        expected = f"one such as {', '.join(names)}" if names else "one that cron.find() returns"
        return BadArgument(f"no entry {shown(name)}; expected {expected}")

    def _crontab(self, turn: Turn) -> Mapping[str, Planned]:
        if self.crontab is not None:
            return self.crontab
        rows = sorted(turn.entries(), key=lambda row: row.name)
        return {row.name: _of_row(row) for row in rows if row.given}

    # Questions.

    def entries(self) -> dict[str, str]:
        crontab = self.crontab
        if crontab is None:
            with self.reading() as turn:
                crontab = self._crontab(turn)
        return {name: one.entry.expression for name, one in crontab.items()}

    def next_runs(self, name: Any, count: Any) -> Any:
        check_count("count", count, MAX_SLOTS)
        return next_runs(self.known(name), self.ledger.database.now(), count)

    def explain(self, name: Any) -> str:
        planned = self.known(name)
        if planned.expression is None:
            return "once per start of the cluster"
        text = planned.expression.explain()
        return text if isinstance(planned.expression, Interval) else f"{text}, {planned.entry.zone}"

    def rows(self, name: Any, most: Any) -> list[SlotRow]:
        """Return the latest slots of an entry, also of one that was removed, or of all."""
        check_count("most", most, MAX_ROWS)
        with self.reading() as turn:
            is_known = name is None or self._look_up(turn, name, removed=True) is not None
            found = turn.slots(name, most) if is_known else None
        if found is None:
            raise self._unknown(name)
        return found

    def get(self, name: Any) -> EntryInfo | None:
        with self.reading() as turn:
            found = self._look_up(turn, name)
            if isinstance(found, Planned):
                return overview.of_crontab(turn, {name: found})[0]
            return None if found is None else self._described(turn, [name])[0]

    def find(self, match: Any, after: Any, most: Any) -> list[EntryInfo]:
        check_count("most", most, MAX_FOUND)
        _check_text("match", match)
        _check_text("after", after)
        with self.reading() as turn:
            return self._described(turn, StoredTable(turn).names(match, after, most))

    def overview(self, match: str, most: int, most_of_crontab: int) -> tuple[list[EntryInfo], int]:
        """Describe some entries, above all those that run or have failed, and count all.

        ``most`` limits the stored ones.
        """
        _check_text("match", match)
        with self.reading() as turn:
            table, crontab = StoredTable(turn), self._crontab(turn)
            self.roster.read(turn)
            notable = [
                *(row.name for row in table.of_other_jobs(self.roster.living_jobs(turn))),
                *turn.running_entries(most),
                *turn.failed_lately(),
            ]
            names = dict.fromkeys(name for name in (*notable, *crontab) if match in name)
            stored = [name for name in names if name not in crontab][:most]
            stored = [*dict.fromkeys([*stored, *table.names(match, "", most)])][:most]
            described, total = self._described(turn, stored), len(crontab) + table.count()
        own = [name for name in names if name in crontab][:most_of_crontab]
        found: list[EntryInfo] = []
        for part in chunks(own, MAX_FOUND // 4):
            with self.reading() as turn:
                found += overview.of_crontab(turn, {name: crontab[name] for name in part})
        order = {name: number for number, name in enumerate(crontab)}
        found.sort(key=lambda one: order[one.name])
        return found + sorted(described, key=lambda one: one.health not in UNHEALTHY), total

    def missing_job(self, name: str) -> str | None:
        """Return why a stored entry cannot run, if no running node has its job."""
        with self.reading() as turn:
            self.roster.read(turn)
            row, jobs = StoredTable(turn).get([name]).get(name), self.roster.living_jobs(turn)
        return None if row is None or row.job in jobs else no_such_job(name, row.job, jobs)

    def _described(self, turn: Turn, names: Sequence[str]) -> list[EntryInfo]:
        rows = StoredTable(turn).get(names)
        self.roster.read(turn)
        wanted = [rows[name] for name in names if name in rows and not rows[name].is_removed]
        return overview.of_stored(turn, wanted, self.roster.living_jobs(turn))

    # Changes.

    def run_now(self, name: Any, slot: str) -> int:
        self.known(name)
        return self.change(partial(Turn.request, due=[Due(name, slot, None)]))

    def backfill(self, name: Any, since: Any, until: Any) -> int:
        """Ask for past slots to be run, in steps; return how many are new."""
        slots = missed_slots(self.known(name), since, until)
        return sum(self.change(partial(Turn.request, due=part)) for part in chunks(slots, MAX_STEP))

    def pause(self, name: Any, paused: bool) -> None:
        of_stored = partial(StoredTable.pause, paused=paused)
        self._change_entry(name, lambda turn: turn.pause(name, paused), of_stored)

    def reschedule(self, name: Any, expression: Any, zone: Any) -> None:
        changed = rescheduled(self.known(name).entry, str(expression), zone)

        def of_stored(table: StoredTable, row: StoredRow) -> None:
            old = Definition.read(row.text)
            options = {**old.options, "zone": changed.zone}
            new = replace(old, expression=changed.expression, options=options)
            if new.planned(name).expression is None:
                raise BadArgument("@reboot belongs in a crontab; for one run give a datetime")
            table.add([(name, row.job, new)])

        self._change_entry(name, lambda turn: turn.reschedule(name, changed.schedule), of_stored)

    def _change_entry(
        self,
        name: Any,
        of_crontab: Callable[[Turn], None],
        of_stored: Callable[[StoredTable, StoredRow], None],
    ) -> None:
        def change(turn: Turn) -> bool:
            found = self._look_up(turn, name)
            if isinstance(found, Planned):
                of_crontab(turn)
            elif found is not None:
                of_stored(StoredTable(turn), found)
            return found is not None

        if not self.change(change):
            raise self._unknown(name)

    def add(self, entries: Sequence[tuple[str, str, str]]) -> None:
        """Store entries in one transaction: the name, the job's name and the definition of each."""
        read = {name: (name, job, Definition.read(text)) for name, job, text in entries}

        def add(turn: Turn) -> None:
            if turn.number("nodes") != self.roster.version:
                self.roster.read(turn)
                self.roster.version = turn.number("nodes")
            if taken := self.roster.in_crontabs(read):
                raise BadArgument(f"entry {taken[0]!r}: a crontab has that name; choose another")
            StoredTable(turn).add([*read.values()])

        self.change(add)

    def remove(self, name: Any) -> bool:

        def remove(turn: Turn) -> bool:
            if not isinstance(name, str):
                raise BadArgument(f"name={shown(name)}; expected a str")
            if name.isprintable() and StoredTable(turn).remove(name):
                return True
            if self._look_up(turn, name) is not None:
                raise BadArgument(f"{name!r} belongs to a crontab; delete it there, or pause it")
            return False

        return self.change(remove)


def _of_row(row: EntryRow) -> Planned:
    """Return the entry of a crontab as far as the ledger knows it."""
    return plan_entry(Entry("@reboot", name=row.name)).at(row.schedule)


def _check_text(what: str, text: object) -> None:
    if not (isinstance(text, str) and text.isprintable()):
        raise BadArgument(f"{what}={shown(text)}; expected a printable str")


def check_count(what: str, count: object, most: int) -> None:
    if not is_whole(count, 0) or count > most:
        raise BadArgument(f"{what}={shown(count)}; expected an int from 0 to {most}")
