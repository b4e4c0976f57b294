"""otpy 0.4 knows neither saved tasks nor request ids. It refuses them, and damages nothing."""

import sqlite3
from contextlib import closing

import pytest

from otpy.testing import eventually
from tests.across.released.members import ask_all
from tests.helpers.releases import FOURTH

pytestmark = pytest.mark.long

PATIENT = 60.0  # seconds


@pytest.fixture
def both(start_members):
    members = start_members()({"imports": "mixed_tasks"}, a=FOURTH, b="current")
    ask_all(members, "sees", [one.name for one in members])
    yield members
    for member in members:
        member.kill()


def open_horde(*members):
    for one in members:
        one.ask("mixed_keys:open_horde", str(one.folder), {"store": f"sqlite:///{path(one)}"})


def path(member):
    return member.folder / "store.db"


def connected(member):
    return closing(sqlite3.connect(path(member), timeout=PATIENT, isolation_level=None))


def rows(member):
    with connected(member) as database:
        return database.execute("SELECT * FROM otpy_keys WHERE key_text = 'ann'").fetchall()


def ask(member, method, *args, key="ann", **options):
    return member.ask("mixed_tasks:ask", key, method, args, options)


def test_04_refuses_a_row_with_a_task_and_reads_it_when_the_task_is_done(both):
    old, new = both
    open_horde(new)
    assert ask(old, "place") is None
    assert ask(old, "log") == ["placed"]  # only the server knows that this is a read
    open_horde(old)
    ask_all(both, "mixed_keys:has_members", 2)
    new.ask("mixed_keys:close_horde")
    (before,) = rows(new)
    for caller in both:
        assert ask(caller, "note", "lost").startswith("StartError")
    eventually(lambda: "cannot be read: otpy.horde:saved tasks" in old.complaints(), PATIENT)
    old.ask("mixed_keys:close_horde")
    assert rows(new) == [before]

    new.ask("mixed_tasks:let_charges_pass")
    open_horde(new)
    eventually(lambda: ask(new, "log") == ["placed", "paid"], PATIENT)
    new.ask("mixed_keys:close_horde")
    open_horde(old)
    assert ask(old, "note", "sent") is None
    assert ask(old, "log") == ["placed", "paid", "sent"]


def test_04_leaves_a_hand_off_with_an_unsaved_task_to_a_newer_node(both):
    old, new = both
    open_horde(new)
    assert ask(new, "note", "first") is None
    open_horde(old)
    ask_all(both, "mixed_keys:has_members", 2)
    (before,) = rows(new)
    with connected(new) as database:
        database.execute("BEGIN EXCLUSIVE")
        new.ask("mixed_tasks:place_without_waiting", "ann")
        new.ask("mixed_keys:close_horde")
    eventually(lambda: "no node can read them" in old.complaints(), PATIENT)
    assert ask(old, "note", "lost", timeout=0.5).startswith("NotHandled")
    assert rows(new) == [before]

    new.ask("mixed_tasks:let_charges_pass")
    open_horde(new)
    eventually(lambda: ask(new, "log") == ["first", "placed", "paid"], PATIENT)


def test_a_key_on_04_refuses_a_call_with_an_id_and_goes_on(both):
    old, new = both
    open_horde(old)
    assert ask(new, "note", "first") is None
    refusal = ask(new, "note", "lost", request_id=1)
    assert refusal.startswith("BadArgument")
    assert "otpy 0.5 on all its nodes" in refusal
    assert ask(new, "log") == ["first"]
    assert "terminating" not in old.complaints()


def test_a_saved_request_to_a_key_on_04_arrives_after_the_upgrade(both):
    old, new = both
    open_horde(old)
    assert ask(old, "note", "first") is None
    open_horde(new)
    ask_all(both, "mixed_keys:has_members", 2)
    sender = next(key for key in range(1000) if ask(new, "node", key=key) == new.name)
    assert ask(new, "tell", "ann", key=sender) is None
    eventually(lambda: "its receiver needs otpy 0.5" in new.complaints(), PATIENT)
    assert ask(new, "log") == ["first"]
    old.ask("mixed_keys:close_horde")
    eventually(lambda: ask(new, "log") == ["first", "told"], PATIENT)
