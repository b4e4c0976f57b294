"""Keys with and without a saved state, on a node of ``mixed_node``."""

import json
import sqlite3
import threading
import time
from collections import defaultdict
from contextlib import closing, suppress
from uuid import UUID

from otpy import GenServer, Ok, OtpyError, Reply, StoreError, horde, self_pid, supervisor
from otpy.horde import dynamic_supervisor
from otpy.testing import eventually

TIMEOUT = 30.0  # seconds
DATABASE: list[str] = []
OUTAGE = threading.Event()
# The keys that JSON cannot express, under the names by which tests ask for them.
ODD_KEYS = {"bytes": b"\xff", "uuid": UUID(int=7), "tuple": ("ann", (1, None))}
BUSY_KEYS = ["ann", 7, None, *ODD_KEYS]


def execute(statement, *values):
    with closing(sqlite3.connect(DATABASE[0], timeout=TIMEOUT)) as database, database:
        database.execute("PRAGMA synchronous = OFF")
        return database.execute(statement, values).fetchone()


class Moving(GenServer, green=True):
    """A list of items, which survives only by moving."""

    def init(self, key):
        return Ok([])

    def handle_cast(self, item, items):
        items.append(item)

    def handle_call(self, request, from_, items):
        match request:
            case "items":
                return Reply([*items])
            case "node":
                return Reply(self_pid().node)
            case ("append", item):
                items.append(item)
                return Reply(len(items))


class Saved(Moving):
    """The same, saved as the manual shows."""

    def load_state(self, key):
        if OUTAGE.is_set():
            raise ConnectionError("the database is down")
        row = execute("SELECT items, version FROM lists WHERE key = ?", repr(key))
        return None if row is None else (json.loads(row[0]), row[1])

    def save_state(self, key, items, version):
        if OUTAGE.is_set():
            raise ConnectionError("the database is down")
        statement = """
            INSERT INTO lists VALUES (?, ?, ?)
            ON CONFLICT (key) DO UPDATE SET items = excluded.items, version = excluded.version
            WHERE lists.version = excluded.version - 1
            RETURNING version"""
        return execute(statement, repr(key), json.dumps(items), version) is not None


def horde_in(folder, **options):
    """The child specification of the horde, whose database is in this folder."""
    DATABASE[:] = [f"{folder}/keys.db"]
    execute("CREATE TABLE IF NOT EXISTS lists (key TEXT PRIMARY KEY, items TEXT, version INTEGER)")
    return horde.child_spec(name="lists", **options)


def open_horde(folder, options=None):
    options = {"takeover_after": 0.5, **(options or {})}
    supervisor.start_link([horde_in(folder, **options)], name="tree")


def begin_outage():
    OUTAGE.set()


def end_outage():
    OUTAGE.clear()


def close_horde():
    supervisor.stop("tree")


def has_members(count):
    eventually(lambda: len(dynamic_supervisor.members("lists")) == count, TIMEOUT)


def homes(count):
    """The nodes of so many keys. A key that does not start within a second has none."""
    found = set()
    for key in range(count):
        with suppress(OtpyError):
            found.add(horde.call("lists", (Moving, key), "node", 1.0))
    return sorted(found)


def runs_all_keys(count):
    eventually(lambda: homes(count) == [self_pid().node], TIMEOUT)
    assert {call("Moving", key, "node") for key in range(count)} == {self_pid().node}


def has_running(count):
    eventually(lambda: dynamic_supervisor.count_children("lists").active == count, TIMEOUT)


def child(kind, key):
    return {"Moving": Moving, "Saved": Saved}[kind], ODD_KEYS.get(key, key)


def call(kind, key, request):
    return horde.call("lists", child(kind, key), request)


def append(kind, key, item):
    return call(kind, key, ("append", item))


def stop(kind, key):
    horde.stop("lists", child(kind, key))


def delete(kind, key):
    horde.delete("lists", child(kind, key))


def saved(key):
    """The items and the version that the database has."""
    return Saved().load_state(child("Saved", key)[1])


def has_saved(items):
    """Wait until the database has these items for the busy keys, without a request to them."""
    eventually(lambda: all(row and row[0] == items for row in map(saved, BUSY_KEYS)), TIMEOUT)


def has_stored():
    """Wait until the horde's own store has the busy keys."""
    keys = {child("Moving", key) for key in BUSY_KEYS}
    eventually(lambda: {*horde.stored_keys("lists", Moving)} == keys, TIMEOUT)


def stored_states(timeout=TIMEOUT):
    try:
        return [one.state for one in horde.stored_states("lists", Moving, timeout=timeout)]
    except StoreError as error:
        return str(error)


def use_keys(item):
    """Send a cast and a call to some keys; return the answers for ``check_answers``.

    The clock chooses the keys, so that all nodes use the same ones and race to start the new one.
    """
    tick, answers = int(time.monotonic() * 2), []
    for kind in ("Moving", "Saved"):
        for key in (BUSY_KEYS[tick % len(BUSY_KEYS)], f"new {tick}"):
            horde.cast("lists", child(kind, key), f"before {item}")
            answers.append([kind, key, item, append(kind, key, item)])
    return answers


def check_answers(answers):
    """Check that each key has handled exactly these requests, in the order of its answers."""
    lengths = defaultdict(dict)
    for kind, key, item, length in answers:
        lengths[kind, key][item] = length
    for (kind, key), expected in lengths.items():
        items = call(kind, key, "items")
        context = kind, key, items, expected
        assert len(items) == 2 * len(expected), context
        for item, length in expected.items():
            assert items[length - 1] == item, context
            assert f"before {item}" in items[:length], context
        assert kind != "Saved" or saved(key)[0] == items, context
