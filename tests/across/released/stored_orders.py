"""The formats that otpy 0.5 has added to the table of keys, and the lock of ``election.once``.

It is used like ``stored_shop``. Receipts expire after a day, so the writer's clock shows a fixed
date, and the reader's clock begins two hours after it.
"""

import re
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any
from unittest.mock import patch
from uuid import UUID

import mixed_shop
from mixed_auctions import Bid, Repeated, bid_of, origin_of
from mixed_orders import STEPS, Order, Till, place, states_of
from mixed_shop import TIMEOUT, Item
from tenacity import stop_after_attempt

from otpy import GenServer, Node, Ok, election, gen_server, horde, process, supervisor, task
from otpy._runtime._current import current
from otpy.horde._storage.sql import CREATED
from otpy.horde._storage.table import table_at
from otpy.testing import eventually

WRITTEN = datetime(2020, 1, 1, tzinfo=UTC)
AN_HOUR = timedelta(hours=1)
# One id of each type, and then enough to move those from the key's row to the archive.
IDS = ["tëxt", b"\xff", 2**70, UUID(int=7), *range(14)]
HOLDS_BACK = threading.Event()  # while it is set, receivers and tasks do not return
HELD_BACK: list[str] = []
MIGRATION_RUNS = threading.Event()
MIGRATION_MAY_END = threading.Event()


def hold_back(what: str) -> None:
    HELD_BACK.append(what)
    while HOLDS_BACK.is_set():
        process.sleep(0.01)


def pack(bid: Bid, *, wrapping: str) -> str:
    hold_back("task")
    return f"packed {origin_of(bid)} in {wrapping}"


@horde.task_options(stop=stop_after_attempt(1))
def decline() -> None:
    raise LookupError("no such card")


class Clerk(GenServer, green=True):
    """Saves each kind of task. Its state lists their outcomes."""

    def init(self, name):
        return Ok([])

    @gen_server.request
    def start_tasks(self, notes):
        horde.start_task(partial(pack, wrapping="paper"), bid_of("ann"), then=Clerk.note)
        horde.start_task(decline, after=AN_HOUR, on_error=partial(Clerk.note_error, "declined"))

    @gen_server.request
    def start_failing_task(self, notes):
        horde.start_task(decline)
        horde.start_task(Clerk.note("timer"), after=AN_HOUR)

    @gen_server.request
    def send(self, notes, account):
        horde.tell("accounts", (Account, account), Account.book(bid_of("sent")), then=Clerk.note)

    @gen_server.request
    def send_and_leave(self, notes, name, account):
        horde.tell("accounts", (Account, account), Account.book(bid_of("last")))
        horde.delete("checkout", (Clerk, name))

    @gen_server.request
    def note(self, notes, outcome):
        notes.append(outcome)

    @gen_server.request
    def note_error(self, notes, word, error):
        notes.append(f"{word}: {error!r}")


class Account(GenServer, green=True):
    """Its state lists what it has booked, and each reply is the length of that list."""

    def init(self, name):
        return Ok([])

    @gen_server.request(raises=Repeated)
    def book(self, booked, bid, item=None):
        hold_back("request")
        if bid.origin in booked:
            raise Repeated(bid)
        booked.append(origin_of(bid))
        return len(booked)


@contextmanager
def hordes_in(store: str, moment: datetime, *names: str) -> Iterator[None]:
    """Run these hordes with a clock that begins at ``moment``."""
    offset = moment.timestamp() - time.time()
    with patch.object(type(current().node.clock), "wall", lambda _: time.time() + offset):
        tree = supervisor.start_link([horde.child_spec(name=name, store=store) for name in names])
        try:
            yield
        finally:
            supervisor.stop(tree)


def book(account: str, origin: str, request_id: Any) -> int:
    request = Account.book(bid_of(origin), item=Item(origin))
    return horde.call("accounts", (Account, account), request, request_id=request_id)


def book_with_each_id(account: str) -> list[int]:
    return [book(account, f"call {number}", id_) for number, id_ in enumerate(IDS)]


def raises(kind: type[Exception], function: Any, *args: Any) -> Exception:
    try:
        function(*args)
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__} was raised")


def ask_clerk(name: str, request: Any) -> None:
    horde.call("checkout", (Clerk, name), request)


def statuses_of_tasks() -> dict[str, list[str]]:
    clerks = horde.stored_states("checkout", Clerk)
    return {one.key: [saved.status for saved in one.tasks] for one in clerks if one.tasks}


def write_keys(store: str) -> None:
    """Leave tasks, saved requests and receipts in each condition that a reader can meet."""
    HOLDS_BACK.set()
    with hordes_in(store, WRITTEN, "accounts"):
        senders = supervisor.start_link([horde.child_spec(name="checkout", store=store)])
        ask_clerk("troubled", Clerk.start_failing_task())
        eventually(lambda: statuses_of_tasks() == {"troubled": ["failed", "pending"]}, TIMEOUT)
        ask_clerk("busy", Clerk.start_tasks())
        # The senders stop before these two are answered, so only receipts prevent a second booking.
        ask_clerk("first sender", Clerk.send("with an archive"))
        ask_clerk("second sender", Clerk.send("without an archive"))
        eventually(lambda: sorted(HELD_BACK) == ["request", "request", "task"], TIMEOUT)
        supervisor.stop(senders)
        HOLDS_BACK.clear()
        book_with_each_id("with an archive")
        raises(Repeated, book, "without an archive", "sent", "refused")
    HOLDS_BACK.set()
    with hordes_in(store, WRITTEN, "checkout"):  # no request reaches an account now
        ask_clerk("third sender", Clerk.send("new"))
        ask_clerk("leaving", Clerk.send_and_leave("leaving", "other new"))
        place("ann", 0)
    HOLDS_BACK.clear()


def read_keys(store: str) -> None:
    """Check what ``write_keys`` has left. A second start must have what the first has changed."""
    with Node() as alone, alone.attached():  # in a cluster, tasks would wait for other nodes
        for _ in range(2):
            with hordes_in(store, WRITTEN + 2 * AN_HOUR, "accounts", "checkout"):
                check_tasks()
                check_receipts()
        backdate_receipts(store)
        with hordes_in(store, WRITTEN + 48 * AN_HOUR, "accounts"):
            eventually(is_first_id_free, TIMEOUT)  # the archive's receipts expire


def backdate_receipts(store: str) -> None:
    """Move the times that the real clock has given to the archive's receipts to ``WRITTEN``."""
    receipts = "WHERE class_name = 'otpy receipt 1'"
    with closing(table_at(store, "accounts")) as table, table._request() as sql:
        sql.ask(f"UPDATE otpy_keys SET saved_at = '2020-01-01' {receipts}")
        sql.ask(f"UPDATE otpy_keys SET alarm = '2020-01-02' {receipts} AND alarm > '2021-01-01'")


def is_first_id_free() -> bool:
    try:
        book("with an archive", "two days later", IDS[0])
    except horde.RequestIdReused:
        return False
    return True


def check_tasks() -> None:
    """Check that the tasks end without a request to their keys, and that the failed one is kept."""
    eventually(lambda: statuses_of_tasks() == {"troubled": ["failed"]}, TIMEOUT)
    eventually(lambda: "leaving" not in states_of("checkout", Clerk), TIMEOUT)
    eventually(lambda: states_of("checkout", Order) == {"ann": STEPS}, TIMEOUT)
    assert states_of("checkout", Till) == {0: ["ann"]}
    assert {name: sorted(notes) for name, notes in states_of("checkout", Clerk).items()} == {
        "troubled": ["timer"],
        "busy": ["declined: LookupError('no such card')", "packed ann in paper"],
        "first sender": [1],
        "second sender": [1],
        "third sender": [1],
    }
    (problem,) = [one for one in current().node.problems.current() if one["kind"] == "horde_tasks"]
    assert "no such card" in str(problem)


def check_receipts() -> None:
    """Check that each stored id marks a repeat, which gets the stored reply and changes nothing."""
    assert book_with_each_id("with an archive") == [*range(2, len(IDS) + 2)]
    for id_ in (IDS[0], IDS[-1]):  # one is in the archive, and one in the row
        raises(horde.RequestIdReused, book, "with an archive", "another request", id_)
    HELD_BACK.clear()
    (refused,) = raises(Repeated, book, "without an archive", "sent", "refused").args
    assert origin_of(refused) == "sent"
    assert not HELD_BACK  # the exception is the stored one, because the method has not run
    place("ann", 0)
    assert states_of("checkout", Order) == {"ann": STEPS}
    assert states_of("accounts", Account) == {
        "with an archive": ["sent", *(f"call {number}" for number in range(len(IDS)))],
        "without an archive": ["sent"],
        "new": ["sent"],
        "other new": ["last"],
    }


def creation_of_table(store: str) -> str | None:
    """Return the text by which a node tells the table of keys from one that has replaced it."""
    with closing(table_at(store, "checkout")) as table, table._request() as sql:
        # Releases run this code too, and their method for the creation time has another name.
        found = re.search(rf"{CREATED} \d+", str(sql.ask(sql.comment)))
    return None if found is None else found[0]


# The lock of ``election.once``.


def migrate() -> None:
    MIGRATION_RUNS.set()
    assert MIGRATION_MAY_END.wait(TIMEOUT)


def begin_migration(kind: str, where: str) -> None:
    """Return while the function of ``election.once`` runs, and so while its lock is held."""
    MIGRATION_RUNS.clear()
    MIGRATION_MAY_END.clear()
    child = election.once(mixed_shop.chosen(kind, "migration", where), migrate)
    process.put("migration", task.async_(start_and_stop, child))
    assert MIGRATION_RUNS.wait(TIMEOUT)


def start_and_stop(child: Any) -> None:
    supervisor.stop(supervisor.start_link([child]))


def finish_migration() -> None:
    MIGRATION_MAY_END.set()
    task.await_(process.get("migration"), TIMEOUT)
