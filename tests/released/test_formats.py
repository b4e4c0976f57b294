"""Files that a released version wrote are opened whole, and mean what they meant.

``tests/formats`` has such files; ``write_leases.py`` and ``write_formats.py`` say how they were
written. ``test_elections.py`` tests the records of elections.
"""

import json
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from otpy import Node, global_, self_pid, start_node
from otpy import node as nodes
from otpy.distribution._machines.dialing import Entry
from otpy.distribution.directory import Directory
from otpy.distribution.file_lock import FileLock
from otpy.testing import eventually
from tests.election.fixtures import servers
from tests.released.members import Member, Start

__all__ = ["servers"]

FORMATS = Path(__file__).parents[1] / "formats"
LEASES = FORMATS / "otpy-lease-1"
VALUES: dict[str, Any] = json.loads((LEASES / "values.json").read_text())
COOKIE = "the cookie of stored formats"


def named(row: dict[str, Any]) -> Any:
    """The name that a row of ``values.json`` is about."""
    return row["name"] if isinstance(row["name"], str) else tuple(row["name"])


@pytest.fixture(scope="module")
def began() -> float:
    """The instant before the nodes start, on the monotonic clock."""
    return time.monotonic()


@pytest.fixture(scope="module")
def node(began: float, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """One of three nodes that go on with the stored leases."""
    folder = tmp_path_factory.mktemp("formats")
    with ExitStack() as stack:
        started = [
            stack.enter_context(
                start_node(
                    stored.name,
                    cookie=COOKIE,
                    directory=folder / "nodes",
                    lease_time=VALUES["lease_time"],
                    state_dir=shutil.copytree(stored, folder / stored.name),
                )
            )
            for stored in sorted(LEASES.glob("*@*"))
        ]
        assert len(started) == 3
        yield started[0]


def hold(name: Any, quorum: Any) -> global_.Lease:
    """Hold a name by a lease, as soon as the nodes grant it."""
    eventually(lambda: global_.register_name(name, self_pid(), quorum=quorum), 30.0)
    return global_.lease(name)


@pytest.mark.parametrize("row", VALUES["names"], ids=lambda row: str(row["name"]))
def test_a_stored_lease_keeps_its_promise_its_members_and_its_tokens(
    node: Node, began: float, row: dict[str, Any]
) -> None:
    with node.attached():
        lease = hold(named(row), row["quorum"])
        assert time.monotonic() - began > row["lease"]
        if row["token"] is not None:
            assert isinstance(lease.token, int)
            assert lease.token > row["token"]
            # A change that had been accepted is finished by the next holder.
            eventually(lambda: sorted(global_.members(named(row))) == row["members"])


def test_a_name_that_is_not_stored_gets_a_greater_token_than_any_that_was_dropped(
    node: Node,
) -> None:
    with node.attached():
        token = hold("new", [one.name for one in sorted(LEASES.glob("*@*"))]).token
        assert isinstance(token, int)
        assert token > VALUES["floor"]


def test_the_stored_cookie_file_is_the_cookie_of_a_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / ".otpy" / "cookie"
    file.parent.mkdir(mode=0o700)
    shutil.copy(FORMATS / "cookie", file)
    file.chmod(0o600)
    monkeypatch.setenv("HOME", str(tmp_path))
    text = (FORMATS / "cookie").read_text()
    assert len(text) == 64
    with (
        start_node("a@127.0.0.1", directory=tmp_path / "nodes"),
        start_node("b@127.0.0.1", directory=tmp_path / "nodes", cookie=text) as b,
        b.attached(),
    ):
        eventually(lambda: nodes.list_() == ["a@127.0.0.1"])


def test_a_stored_entry_of_the_directory_names_its_node_while_it_is_locked(tmp_path: Path) -> None:
    folder = shutil.copytree(FORMATS / "otpy-nodes", tmp_path / "nodes")
    (file,) = folder.iterdir()
    lock = FileLock(file)
    assert lock.take()
    assert Directory(folder).all() == [Entry("a@127.0.0.1", "127.0.0.1", 42713, 22093)]
    lock.leave()
    assert Directory(folder).all() == []


def check_ledger(member: Member, entries: list[str]) -> None:
    """Check what the ledger has about these entries, and that cron goes on from there."""
    member.ask("stored_shop:read_cron", entries)
    member.ask("stored_shop:write_cron", "later")
    member.ask("stored_shop:read_cron", [*entries, "later"])


@pytest.mark.parametrize("with_checkpoints", [True, False])
def test_stored_raft_members_have_what_was_in_snapshot_checkpoint_and_log(
    start_members: Callable[[], Start], tmp_path: Path, with_checkpoints: bool
) -> None:
    data = shutil.copytree(FORMATS / "otpy-raft-2-members", tmp_path / "data")
    if not with_checkpoints:
        shutil.rmtree(data / "checkpoints")
    places = ["snapshot", "checkpoint", "log"]
    transfers = [["mint", "bank", "config"], *(["ann", "bob", place] for place in places)]
    start = start_members()
    for entries in (
        places,
        [*places, "later"],
    ):  # the second start reads what the first one has added
        (member,) = start(a="current")
        member.ask("stored_shop:start_raft", str(data))
        assert member.ask("stored_shop:read_bank", places) == [transfers, places]
        leaders = [member.ask("mixed_shop:leader", "raft", place, "") for place in places]
        assert leaders == [member.name] * 3
        member.ask("stored_shop:start_cron", "raft")
        check_ledger(member, entries)
        member.ask("stored_shop:stop_cron")
        member.ask("stored_shop:stop_raft")
        member.stop()
        assert "checkpoint" not in member.complaints()


def test_the_stored_default_ledger_is_found_by_its_file_name(
    start_members: Callable[[], Start], tmp_path: Path
) -> None:
    shutil.copytree(FORMATS / "otpy-cron-1-default", tmp_path / ".otpy" / "cron")
    (member,) = start_members()(a="current")
    member.ask("stored_shop:start_cron", None, str(tmp_path))
    check_ledger(member, ["log"])
    member.kill()


def test_stored_tables_of_postgres_keep_the_ledger_and_the_token_of_an_election(
    start_members: Callable[[], Start], servers: Callable[[str], Any]
) -> None:
    server = servers("postgres")
    server.sql((FORMATS / "otpy-postgres-1.sql").read_text())
    (member,) = start_members()(b="current")
    member.ask("stored_shop:start_cron", server.url())
    check_ledger(member, ["log"])
    election = ("postgres", "warmer", server.url())
    ((token,),) = server.sql("UPDATE otpy_elections SET until = '2999-01-01' RETURNING token")
    assert member.ask("mixed_shop:leader", *election) == "a@127.0.0.1"
    server.sql("UPDATE otpy_elections SET until = now()")
    member.ask("mixed_shop:stand", *election)
    assert member.ask("mixed_shop:elected", "warmer") > token
    member.kill()
