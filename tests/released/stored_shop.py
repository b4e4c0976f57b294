"""What the shop keeps in Raft and in cron's ledgers, on a node of ``mixed_node``.

``write_formats.py`` has a release run the functions that write. ``test_formats.py`` has the current
version run those that read.
"""

import os
import sys
import types
from typing import Any

import mixed_shop
import pytest
from mixed_shop import TIMEOUT, Item, Transfer, books, origin_of

from otpy import cron, gen_server, node, process, ra, supervisor
from otpy.testing import eventually

# Each entry runs once and is paused, because cron keeps the last row of an entry for ever.
ENTRIES = ("snapshot", "checkpoint", "log", "later")


def start_raft(folder: str, clusters: bool = False, snapshot_entries: int = 20_000) -> None:
    timings = ra.Timings(snapshot_entries=snapshot_entries)
    process.put("ra", ra.start_link(folder, timings=timings))
    if clusters:
        mixed_shop.start_clusters([node.self_()])
        ra.start_cluster("elections", ra.Elections, [node.self_()])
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
    with pytest.raises(ra.CommandFailed) as caught:
        ra.process_command("bank", command, once=(client, 2))
    return str(caught.value)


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


def start_cron(ledger: str | None, home: str | None = None) -> None:
    """Start cron with jobs that seem to be imported from ``/srv/shop``."""
    jobs = sys.modules["jobs"] = types.ModuleType("jobs")
    jobs.__file__ = "/srv/shop/jobs.py"
    exec("def report(): pass", vars(jobs))
    if home is not None:
        os.environ["HOME"] = home
    crontab = [("0 0 29 2 *", jobs.report, {"name": name}) for name in ENTRIES]
    options = {"crontab": crontab} | ({} if ledger is None else {"ledger": ledger})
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


def stop_cron() -> None:
    supervisor.stop("jobs")
