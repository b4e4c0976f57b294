"""Files that a released version wrote are opened whole, and mean what they meant.

``tests/formats`` has such files, and ``write_formats.py`` says how they are written. The folder
``otpy-lease-1`` has the ``state_dir`` of three nodes as a power cut would leave it, and its
``values.json`` says what they hold. ``test_formats_in_stores.py`` has the samples that need a
server.
"""

import json
import re
import shutil
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from otpy import Cron, Node, NodeNameTaken, global_, self_pid, start_node
from otpy import node as nodes
from otpy._distribution._machines.dialing import Entry
from otpy._distribution._unlisted import UnlistedNodes
from otpy._distribution.directory import Directory
from otpy._distribution.file_lock import FileLock
from otpy._system.users import user_id
from otpy.election._fence.mark import Mark
from otpy.election._fence.sweep import session_name
from otpy.horde._storage import archive
from otpy.horde._storage.sqlite import Sqlite
from otpy.horde._storage.table import table_at
from otpy.testing import eventually
from tests.across.released import mixed_keys
from tests.across.released.members import Start, ask_all, leading_with
from tests.across.released.samples import (
    check_keys,
    check_ledger,
    copied,
    each_sample,
    succeed_leader,
)
from tests.helpers.paths import FORMATS
from tests.helpers.releases import CURRENT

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
def leasing(began: float, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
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
@pytest.mark.every_case
def test_a_stored_lease_keeps_its_promise_its_members_and_its_tokens(
    leasing: Node, began: float, row: dict[str, Any]
) -> None:
    with leasing.attached():
        lease = hold(named(row), row["quorum"])
        assert time.monotonic() - began > row["lease"]
        if row["token"] is not None:
            assert isinstance(lease.token, int)
            assert lease.token > row["token"]
            # A change that had been accepted is finished by the next holder.
            eventually(lambda: sorted(global_.members(named(row))) == row["members"])


def test_a_name_that_is_not_stored_gets_a_greater_token_than_any_that_was_dropped(
    leasing: Node,
) -> None:
    with leasing.attached():
        token = hold("new", [one.name for one in sorted(LEASES.glob("*@*"))]).token
        assert isinstance(token, int)
        assert token > VALUES["floor"]


@each_sample("leases")
def test_stored_leases_with_checksums_go_on_with_a_greater_token(sample, tmp_path) -> None:
    options = {"cookie": COOKIE, "directory": tmp_path / "nodes", "lease_time": 1.0}
    state = copied(sample / "state", tmp_path / "state")
    with start_node("a@127.0.0.1", state_dir=state, **options) as a, a.attached():
        assert hold("warmer", [a.name]).token > int((sample / "token").read_text())


@each_sample("cookie", "cookie")
def test_the_stored_cookie_file_is_the_cookie_of_a_node(
    sample: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / ".otpy" / "cookie"
    file.parent.mkdir(mode=0o700)
    shutil.copy(sample, file)
    file.chmod(0o600)
    monkeypatch.setenv("HOME", str(tmp_path))
    text = sample.read_text()
    assert len(text) == 64
    with (
        start_node("a@127.0.0.1", directory=tmp_path / "nodes"),
        start_node("b@127.0.0.1", directory=tmp_path / "nodes", cookie=text) as b,
        b.attached(),
    ):
        eventually(lambda: nodes.list_() == ["a@127.0.0.1"])


@each_sample("nodes", "otpy-nodes")
def test_a_stored_entry_of_the_directory_names_its_node_while_it_is_locked(
    sample: Path, tmp_path: Path
) -> None:
    folder = shutil.copytree(sample, tmp_path / "nodes")
    (file,) = folder.iterdir()
    stored = json.loads(file.read_text())
    lock = FileLock(file)
    assert lock.take()
    assert Directory(folder).all() == [
        Entry("a@127.0.0.1", "127.0.0.1", stored["port"], stored["pid"])
    ]
    lock.leave()
    assert Directory(folder).all() == []


@pytest.fixture
def directories(sample: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The sample as this user's directories of nodes, locked as if those nodes were running."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    for folder in sample.iterdir():
        copied(folder, tmp_path / folder.name.replace("UID", str(user_id())))
    with ExitStack() as stack:
        for lock in map(FileLock, tmp_path.rglob("*.json")):
            assert lock.take()
            stack.callback(lock.leave)
        yield tmp_path


@each_sample("directories", since="0.6")
def test_a_node_of_a_named_cluster_looks_in_the_stored_directory(directories: Path) -> None:
    options = {"cookie": COOKIE, "cluster": "sqlite:///shop.db", "cluster_name": "shop"}
    with pytest.raises(NodeNameTaken):
        start_node("named@127.0.0.1", **options).stop()
    with pytest.raises(NodeNameTaken):
        start_node("below@127.0.0.1", directory=directories / "given", **options).stop()


@each_sample("directories", since="0.6")
def test_commands_find_the_stored_entry_of_a_node_with_another_discovery(directories: Path) -> None:
    assert "unlisted@127.0.0.1" in [entry.name for entry in UnlistedNodes(()).found()]


@each_sample("raft.zip", "otpy-raft-2-members")
@pytest.mark.parametrize("with_checkpoints", [True, False])
def test_stored_raft_members_have_what_was_in_snapshot_checkpoint_and_log(
    start_members: Callable[[], Start], sample: Path, tmp_path: Path, with_checkpoints: bool
) -> None:
    data = copied(sample, tmp_path / "data")
    if not with_checkpoints:
        shutil.rmtree(data / "checkpoints")
    places = ["snapshot", "checkpoint", "log"]
    transfers = [["mint", "bank", "config"], *(["ann", "bob", place] for place in places)]
    start = start_members()
    for entries in (
        places,
        [*places, "later"],
    ):  # the second start reads what the first one has added
        (member,) = start({"imports": "stored_shop"}, a="current")
        member.ask("stored_shop:start_raft", str(data))
        assert member.ask("stored_shop:read_bank", places) == [transfers, places]
        leaders = [member.ask("mixed_shop:leader", "raft", place, "") for place in places]
        assert leaders == [member.name] * 3
        member.ask("stored_shop:start_cron", "raft")
        check_ledger(member, entries, sample if entries == places else None)
        if entries != places:
            member.ask("mixed_shop:stand", "raft", "log", "")
            assert member.ask("mixed_shop:elected", "log") > 1
            member.ask("mixed_shop:withdraw", "log")
        member.ask("stored_shop:stop_cron")
        member.ask("stored_shop:stop_raft")
        member.stop()
        assert "checkpoint" not in member.complaints()


@each_sample("raft-cluster.zip")
def test_a_replaced_member_keeps_its_identity_and_one_that_differed_takes_the_state_of_the_others(
    start_members, sample, tmp_path
) -> None:
    data = copied(sample, tmp_path / "data")
    versions = dict.fromkeys("abc", "current")
    a, b, c = members = start_members()({"imports": "stored_shop"}, **versions)
    a.ask("stored_shop:start_faulty", str(data / "a"))
    c.ask("stored_shop:start_faulty", str(data / "c"))
    a.ask("stored_shop:command_faulty", "later")  # needs the vote of the replaced member
    b.ask("stored_shop:start_faulty", str(data / "b"))
    ask_all(members, "stored_shop:await_own_state", ["tricky", "later"])
    for member in members:
        member.kill()


@each_sample("raft.backup", since="0.4")
def test_a_stored_backup_is_restored_with_its_holders_and_their_tokens(reader, sample) -> None:
    holders, tokens = zip(*reader.ask("stored_shop:read_backup", str(sample)), strict=True)
    assert holders == ("ann", "bob", "eve")
    assert tokens[0] < 2**50 < tokens[1] < tokens[2]  # each is of another epoch


@each_sample("raft-epoch.zip", since="0.4")
def test_a_restored_member_goes_on_in_its_epoch(start_members, sample, tmp_path) -> None:
    folder = copied(sample, tmp_path / "sample")
    last = int((folder / "index").read_text())
    (member,) = start_members()({"imports": "stored_shop"}, a="current")
    index = member.ask("stored_auctions:read_epoch", str(folder / "data"))
    assert 2**50 < last < index < last + 100
    member.kill()


@each_sample("cron", "otpy-cron-1-default")
def test_the_stored_default_ledger_is_found_by_its_file_name(reader, sample, tmp_path) -> None:
    copied(sample, tmp_path / ".otpy" / "cron")
    reader.ask("stored_shop:start_cron", None, str(tmp_path))
    check_ledger(reader, ["log"], sample)


@each_sample("cron")
def test_the_stored_crontab_of_a_node_shows_that_entries_were_renamed(
    sample, tmp_path, start_supervised, caplog
) -> None:
    (ledger,) = copied(sample, tmp_path / "cron").glob("*.db")
    crontab = [("0 0 29 2 *", print, {"name": name}) for name in ("log", "renamed")]
    start_supervised((Cron, {"crontab": crontab, "ledger": ledger}))
    assert "'renamed' is new, but looks like" in caplog.text


@each_sample("django.db")
def test_djangos_stored_election_keeps_its_leader_and_its_token(reader, sample, tmp_path) -> None:
    file = copied(sample, tmp_path / "django.db")
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        ((token,),) = database.execute(
            "UPDATE otpy_elections SET until = until * 2 RETURNING token"
        )
        end_term = partial(database.execute, "UPDATE otpy_elections SET until = 0")
        assert succeed_leader(reader, "django", str(file), end_term) > token


@each_sample("elections.db", since="0.7")
@pytest.mark.parametrize(
    ("kind", "leader"), [("sqlite", "a@127.0.0.1"), ("sqlite with schema", "tenant@127.0.0.1")]
)
def test_a_stored_election_in_sqlite_keeps_its_leader_and_its_token(
    reader, sample, tmp_path, kind, leader
) -> None:
    file = copied(sample, tmp_path / "shop.db")
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        # Tokens follow the clock, so a successor would exceed the original without reading it.
        database.execute("UPDATE otpy_elections SET until = until * 2, token = token * 2")
        query = "SELECT token FROM otpy_elections WHERE candidate LIKE ?"
        ((token,),) = database.execute(query, [f"{leader}/%"])
        end_term = partial(database.execute, "UPDATE otpy_elections SET until = 0")
        assert succeed_leader(reader, kind, str(file), end_term, leader) > token


@each_sample("renewal", since="0.7")
def test_a_stored_renewal_beside_sqlite_prolongs_the_term_in_the_row(
    reader, sample, tmp_path
) -> None:
    file = copied(sample, tmp_path / "sample") / "shop.db"
    (renewal,) = file.parent.glob("shop.db-*")
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        ((token, until),) = database.execute("SELECT token, until FROM otpy_elections")
        database.execute("UPDATE otpy_elections SET until = 1")
    prefix, _, renewed = renewal.read_text().rpartition(" ")
    assert int(renewed) > until
    renewal.write_text(f"{prefix} {int(renewed) * 2}")
    end_term = partial(renewal.write_text, f"{prefix} 2")
    assert succeed_leader(reader, "sqlite", str(file), end_term) > token
    assert not renewal.exists()


@each_sample("values-elections", since="0.7")
def test_stored_elections_are_read_whole_and_find_their_leader(reader, sample, tmp_path) -> None:
    file = copied(sample.with_name("elections.db"), tmp_path / "shop.db")
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        database.execute("UPDATE otpy_elections SET until = until * 2")
    leader = reader.ask("stored_elections:read_values", str(sample), f"sqlite:///{file}")
    assert leader == "tenant@127.0.0.1"


@each_sample("fence.json", since="0.7")
def test_the_fence_has_the_lock_that_a_release_has_taken(sample) -> None:
    stored = json.loads(sample.read_text())
    mark = Mark(stored["election"], "anybody", 1, "shop", "public", stored["table_oid"])
    assert mark.lock == stored["lock"]


@each_sample("session.json", since="1.0")
def test_the_sessions_of_a_command_have_the_name_that_a_release_has_given_them(sample) -> None:
    stored = json.loads(sample.read_text())
    mark = Mark(stored["election"], "anybody", 1, "shop", "public", stored["table_oid"])
    assert session_name(mark) == stored["application_name"]


@each_sample("values-spread", since="1.0")
def test_stored_spread_elections_are_read_whole(reader, sample) -> None:
    stored = reader.ask("stored_leaders:read_values", str(sample))
    assert [text.endswith("spread=True)") for text in stored] == [True] * 4


@each_sample("lead.db", since="0.8")
def test_otpy_lead_goes_on_with_the_token_of_its_stored_election(sample, tmp_path) -> None:
    file = copied(sample, tmp_path / "shop.db")
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        # Tokens follow the clock, so a successor would exceed the original without reading it.
        end_term = "UPDATE otpy_elections SET until = 0, token = token * 2 RETURNING token"
        ((token,),) = database.execute(end_term)
    with leading_with(CURRENT, "b", file) as lead:
        assert int(lead.satisfies(re.compile(r"token=(\d+)").search)[1]) > token


@each_sample("values-commands", since="0.8")
def test_stored_commands_are_read_whole_and_keep_their_ids(reader, sample) -> None:
    plain, *others = reader.ask("stored_commands:read_values", str(sample))
    assert plain == "sleep 60"
    assert all(re.search(r" #[0-9a-f]{8}$", id_) for id_ in others)


@each_sample("keys.db")
def test_a_saved_key_goes_on_with_its_state_and_the_next_version(
    sample, tmp_path, start_supervised
) -> None:
    copied(sample, tmp_path / "keys.db")
    start_supervised(mixed_keys.horde_in(tmp_path))
    assert mixed_keys.append("Saved", "ann", "bread") == 3
    assert mixed_keys.saved("ann") == (["tea", "milk", "bread"], 3)


@each_sample("store.db", since="0.4")
def test_stored_keys_keep_their_states_alarms_tasks_and_receipts(reader, sample, tmp_path) -> None:
    file = copied(sample, tmp_path / "store.db")
    check_keys(reader, f"sqlite:///{file}", sample)


@each_sample("store.db", since="0.8")
def test_a_stored_receipt_lasts_a_day_from_its_saved_at(sample, tmp_path, monkeypatch) -> None:
    file = copied(sample, tmp_path / "store.db")
    receipts = "WHERE class_name = 'otpy receipt 1' AND length(identity) = 0"  # none that is held
    query = f"SELECT count(*), max(saved_at) FROM otpy_keys {receipts}"
    with (
        closing(sqlite3.connect(file, isolation_level=None)) as database,
        closing(table_at(f"sqlite:///{file}", "accounts")) as table,
    ):
        ((count, saved_at),) = database.execute(query)
        database.execute(f"UPDATE otpy_keys SET alarm = '2020-01-01' {receipts}")  # a wrong clock
        for hours, remaining in ((23, count), (25, 0)):
            now = datetime.fromisoformat(f"{saved_at}Z").timestamp() + hours * 3600
            monkeypatch.setattr(Sqlite, "unix_time", str(now))
            archive.expire(table, now, limit=100)
            assert database.execute(query).fetchall()[0][0] == remaining


@each_sample("store.db", since="0.5")
def test_the_stored_index_of_tags_is_kept_and_no_other_is_added(reader, sample, tmp_path) -> None:
    file = copied(sample, tmp_path / "store.db")
    with closing(sqlite3.connect(file)) as database:
        query = "SELECT name, sql FROM sqlite_master"
        stored = dict(database.execute(query))
        assert "otpy_keys_tag" in stored
        reader.ask("stored_script:add_note", f"sqlite:///{file}", "a change")
        assert dict(database.execute(query)) == stored


@each_sample("values-attributes", since="0.4")
def test_stored_attributes_and_typed_requests_are_read_whole(reader, sample) -> None:
    reader.ask("stored_auctions:read_values", str(sample))


@each_sample("values-fields", since="1.0")
def test_a_field_that_an_older_class_has_saved_comes_back(reader, sample) -> None:
    expected = [["tea", 19], ["jam", 19], ["gin", 19]]
    assert reader.ask("stored_fields:read_values", str(sample)) == expected * 2


@each_sample("values")
def test_stored_values_keep_their_fields_and_their_shared_objects(reader, sample) -> None:
    reader.ask("stored_shop:read_values", str(sample))
