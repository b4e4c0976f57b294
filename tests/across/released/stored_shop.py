"""What the shop stores, on a node of ``mixed_node``.

``write_formats.py`` has a release run the functions that write. The tests of formats have the
current version run those that read.
"""

import os
import sys
import types
from collections import Counter, deque
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import mixed_shop
import mixed_values
from mixed_shop import TIMEOUT, Item, Transfer, books, origin_of

from otpy import cron, gen_server, node, process, ra, supervisor
from otpy._distribution.codec import decode_exact, encode_stored
from otpy.testing import eventually

# Each entry runs once and is paused, because cron keeps the last row of an entry for ever.
ENTRIES = ("snapshot", "checkpoint", "log", "later")
ARGS, KWARGS = (7, b"x", date(2026, 1, 5), {1: (Decimal("9.90"),)}), {"text": "ü"}
REMINDED: list[tuple[str, Any, Any]] = []


def start_raft(folder: str, clusters: bool = False, snapshot_entries: int = 20_000) -> None:
    timings = ra.Timings(snapshot_entries=snapshot_entries)
    process.put("ra", ra.start_link(folder, timings=timings))
    if clusters:
        mixed_shop.start_clusters([node.self_()])
    for cluster in ("bank", "cron", "elections"):
        ra.consistent_query(cluster, bool, timeout=TIMEOUT)


def stop_raft() -> None:
    gen_server.stop(process.get("ra"))


def write_bank(place: str) -> None:
    """Make a transfer, a command that fails, and one that has a ``Failure`` in it."""
    ra.process_command("bank", Transfer("ann", "bob", Item(place)), once=(place, 1))
    ra.process_command("bank", ra.Failure(place, unknown=True))
    assert "no such command" in failure_of("nonsense", place)


def failure_of(command: Any, client: str) -> str:
    try:
        ra.process_command("bank", command, once=(client, 2))
    except ra.CommandFailed as error:
        return str(error)
    raise AssertionError(f"{command!r} has not failed")


def read_bank(places: list[str]) -> list[Any]:
    """Repeat the commands of ``write_bank``, which must not count again; return the state."""
    for place in places:
        reply = ra.process_command("bank", "nonsense", once=(place, 1)).reply
        assert reply == Transfer("ann", "bob", Item(place))
        assert "no such command" in failure_of(Transfer("bob", "ann", Item("again")), place)
    state = ra.consistent_query("bank", books).value
    assert all(one == ra.Failure(one.error, unknown=True) for one in state.failures)
    transfers = [[one.payer, one.payee, origin_of(one.item)] for one in state.transfers]
    return [transfers, [one.error for one in state.failures]]


def start_cron(ledger: str | None, home: str | None = None, job: str | None = "remind") -> None:
    """Start cron with jobs that seem to be imported from ``/srv/shop``.

    ``job`` is the name under which it runs stored entries, if it does.
    """
    jobs = sys.modules["jobs"] = types.ModuleType("jobs")
    jobs.__file__ = "/srv/shop/jobs.py"
    exec("def report(): pass", vars(jobs))
    REMINDED.clear()
    if home is not None:
        os.environ["HOME"] = home
    crontab = [("0 0 29 2 *", jobs.report, {"name": name}) for name in ENTRIES]
    jobs.remind = lambda *args, slot, **kwargs: REMINDED.append((slot.name, args, kwargs))
    jobs.remind.__module__ = "jobs"
    options: dict[str, Any] = {"crontab": crontab}
    if job is not None:
        options["jobs"] = {job: jobs.remind}
    if ledger is not None:
        options["ledger"] = ledger
    supervisor.start_link([(cron.Cron, options)], strategy="one_for_one", name="jobs")


def write_cron(name: str) -> None:
    """Pause an entry, give it another time, and run it."""
    cron.pause(name)
    cron.reschedule(name, "30 9 29 2 *", "Europe/Berlin")
    slot = cron.run_now(name).partition("!")[2]
    eventually(
        lambda: (slot, "done") in [(row.slot, row.state) for row in cron.runs(name)], TIMEOUT
    )


def read_cron(names: list[str]) -> None:
    """Check that the ledger has what ``write_cron`` has left for these entries."""
    for name in names:
        assert [(row.state, row.attempt) for row in cron.runs(name)][:1] == [("done", 1)]
        eventually(lambda name=name: cron.entries()[name] == "30 9 29 2 *", TIMEOUT)
        assert "Europe/Berlin" in cron.explain(name)


def write_entries(place: str, ledger: str) -> None:
    """Store an entry in each condition, for a job that no running node declares."""
    given = {"args": ARGS, "kwargs": KWARGS, "ledger": ledger}
    past, future = (datetime(year, 1, 1, tzinfo=UTC) for year in (2020, 2100))
    cron.add(f"{place}/due", "remind", at=past, **given)
    cron.add(f"{place}/interval", "remind", at=future, every=timedelta(30), **given)
    cron.add(f"{place}/paused", "remind", "0 9 * * *", zone="Asia/Tokyo", **given)
    cron.pause(f"{place}/paused", ledger=ledger)
    cron.add(f"{place}/removed", "remind", every=1, **given)
    cron.remove(f"{place}/removed", ledger=ledger)


def read_entries(place: str) -> None:
    """Check what ``write_entries`` has left, and that the entries run with their arguments."""
    due, interval, paused = found = cron.find(f"{place}/")
    for one in found:
        assert (one.job, tuple(one.args), one.kwargs) == ("remind", ARGS, KWARGS), one
    assert [one.paused for one in found] == [False, False, True]
    assert (paused.expression, paused.zone) == ("0 9 * * *", "Asia/Tokyo")
    assert cron.next_runs(interval.name, 2) == [datetime(2100, 1, d, tzinfo=UTC) for d in (1, 31)]
    cron.run_now(interval.name)
    eventually(lambda: (interval.name, ARGS, KWARGS) in REMINDED, TIMEOUT)
    eventually(lambda: cron.runs(due.name), TIMEOUT)  # cron finds it, though years too late


def write_replaced(place: str, ledger: str) -> None:
    """Replace an entry while one of its slots waits, so that the slot keeps the old definition."""
    name = f"replaced in {place}"
    cron.add(name, "remind", "0 0 29 2 *", args=ARGS, kwargs=KWARGS, ledger=ledger)
    times = [datetime(year, 1, 1, tzinfo=UTC) for year in (2024, 2025)]
    assert cron.backfill(name, *times, ledger=ledger) == 1
    cron.add(name, "remind", "0 0 29 2 *", args=["new"], ledger=ledger)


def read_replaced(place: str) -> None:
    """Check that the slot runs with the old arguments, and that the entry has the new ones."""
    name = f"replaced in {place}"
    eventually(lambda: (name, ARGS, KWARGS) in REMINDED, TIMEOUT)
    assert [*cron.get(name).args] == ["new"]


def fail() -> None:
    raise LookupError("no such customer")


def write_history(ledger: str) -> None:
    """Leave an entry that is over, with two failed slots."""
    supervisor.start_link([(cron.Cron, {"jobs": {"fail": fail}, "ledger": ledger})], name="jobs")
    cron.add("failing", "fail", at=datetime.now(UTC))
    eventually(lambda: read_history(ledger) == ["failed"], TIMEOUT)
    cron.run_now("failing")
    eventually(lambda: read_history(ledger) == ["failed", "failed"], TIMEOUT)
    stop_cron()


def read_history(ledger: str) -> list[str]:
    """The states of those slots. It needs no ``Cron``, which would prune them when they are old."""
    (entry,) = cron.find("failing", ledger=ledger)
    return [row.state for row in cron.runs(entry.name, ledger=ledger)]


def stop_cron() -> None:
    supervisor.stop("jobs")


def stop_reading() -> None:
    """Stop the cron, the candidate and the Raft members that a test has started."""
    for name in ("jobs", "warmer", "ra"):
        if process.whereis(name):
            gen_server.stop(name)
    mixed_shop.HEARD.clear()


# A Raft cluster of three members, of which one differs.


class Faulty(ra.Machine):
    """Keeps its commands, but the member on the node b gets one of them wrong."""

    def init(self, config):
        return ()

    def apply(self, meta, command, state):
        is_wrong = command == "tricky" and sys.argv[1].startswith("b@")
        return (*state, "wrong" if is_wrong else command), None


def start_faulty(folder: str, founders: list[str] | None = None) -> None:
    process.put("ra", ra.start_link(folder))
    if founders:
        ra.start_cluster("faulty", Faulty, founders, timeout=TIMEOUT)


def command_faulty(command: str) -> None:
    def is_done() -> Any:
        with suppress(ra.RaftError):
            return ra.process_command("faulty", command, once=(command, 1))

    eventually(is_done, TIMEOUT)


def await_own_state(commands: list[str]) -> None:
    def has_them() -> Any:
        with suppress(ra.RaftError):
            return ra.local_query("faulty", list).value == commands

    eventually(has_them, TIMEOUT)


# Values.


def values() -> list[Any]:
    """Values with named fields and shared objects."""
    shared = mixed_shop.Basket("ann", [Item("tea")])
    small = [one for one in mixed_values.VALUES if len(repr(one)) < 1000]
    return [shared, shared, deque([1], 5), Counter("aab"), *small]


def write_values(file: str) -> None:
    Path(file).write_bytes(encode_stored(values()))


def read_values(file: str) -> None:
    stored = decode_exact(Path(file).read_bytes())
    for found in (stored, decode_exact(encode_stored(stored))):
        assert found == values()
        assert found[0] is found[1]


# A backup of Raft.


def write_backup(first: str, target: str) -> None:
    ra.start(ra.MemoryStore())
    ra.start_cluster("elections", ra.Elections, [node.self_()])
    ra.process_command("elections", ("take", "before", "ann", None), once=("ann", 1))
    ra.backup("elections", first)
    gen_server.stop("ra")
    ra.restore(first, store := ra.MemoryStore(), node.self_())
    ra.start(store)
    ra.process_command("elections", ("take", "after", "bob", None))
    ra.backup("elections", target)


def read_backup(file: str) -> list[Any]:
    """Restore the backup; return the holder and the token of its elections and of a new one."""
    store = ra.MemoryStore()
    ra.restore(file, store, node.self_())
    ra.start(store)

    def take(name: str, **options: Any) -> Any:
        command = ("take", name, "eve", None)
        return ra.process_command("elections", command, timeout=TIMEOUT, **options).reply[:2]

    assert take("free", once=("ann", 1)) == take("before")  # the stored answer
    return [take(name) for name in ("before", "after", "free")]
