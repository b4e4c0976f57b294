"""The long run in short, and whether its checks find mistakes."""

import sqlite3
import time
from contextlib import closing

import pytest

from otpy.testing._drill_node import LOGGED
from otpy.testing._records import append
from tests.across.endurance import promises
from tests.across.endurance.failures import KINDS
from tests.across.endurance.nodes import Nodes

PACE = 0.5  # seconds
A, B = ("a@127.0.0.1", "b@127.0.0.1")


@pytest.mark.timeout(600)  # each disturbance may take a minute on a busy machine
@pytest.mark.long
def test_every_subsystem_survives_a_kill_a_split_and_a_pause(tmp_path):
    with Nodes(tmp_path, PACE, seed=1, say=print) as nodes:
        nodes.begin()
        for harm in (nodes.kill, nodes.split, nodes.pause):
            nodes.disturb(harm, 0.5)
        nodes.wait(promises.AFTERWARDS + 2.0)
        assert nodes.wait(120.0, until=lambda: servers_that_failed(tmp_path) == set(KINDS))
        nodes.finish()
    text, held = promises.report(tmp_path)
    print(text)
    assert held


def servers_that_failed(folder):
    return {fact["server"] for fact in promises.Facts(folder)["failed"]}


def led(at, token, node=A, life=1, election="ByRaft"):
    """A record of a leader that worked."""
    return {"kind": "led", "at": at, "since": at - 0.1, "token": token, "node": node, "life": life,
            "election": election}  # fmt: skip


def fact(kind, at=100.0, **data):
    """Any other record."""
    return {"kind": kind, "at": at, "node": A, "life": 1, **data}


def write(folder, facts):
    for one in map(dict, facts):
        head = {name: one.pop(name) for name in ("kind", "at", "node")}
        append(folder / "records", {**head, "key": None, "pid": one.pop("life"), "details": one})


MISTAKES = {
    "the nodes disagree": (promises.agreement, [
        fact("disturbed", what="split", since=0.0, over=1.0, why="a sees nobody")]),
    "two leases at once": (promises.one_lease, [led(100, 1), led(101, 2, B), led(102, 1)]),
    "two leases have one token": (promises.one_lease, [led(100, 1), led(101, 1, B)]),
    "a leader changes for no reason": (promises.steady_leaders, [
        led(100, None, election="ByName"), led(101, None, B, election="ByName")]),
    "the witness misses a command": (promises.commands, [fact("tally", wrong="1 lost")]),
    "a command fails for no reason": (promises.commands, [fact("not_counted", why="timeout")]),
    "a call is handled twice": (promises.calls, [fact("miscounted", to=B, expected=1, count=2)]),
    "a call fails for no reason": (promises.calls, [fact("call_failed", to=B, why="noproc")]),
    "failed requests stay in memory": (promises.failures, [fact("kept", count=50)]),
    "a message comes twice": (promises.news, [fact("repeated", of=B, last=2, number=2)]),
    "a session forgets": (promises.sessions, [
        fact("handed_off", number=1, count=7), fact("session", 101.0, number=1, count=None)]),
    "an order is lost": (promises.pipeline, []),
    "a job runs twice": (promises.jobs, [
        fact("job", entry="at most once", slot="x@2026-01-01T00:00:00Z")] * 2),
    "a leader stands still": (promises.progress, [led(100, 1), led(200, 1)]),
    "a stop takes too long": (promises.stops, [fact("exited", text="a did not stop")]),
    "a look fails": (promises.looks, [fact("looked", command=["ls"], wrong="Traceback")]),
    "a node logs an error": (promises.errors, [fact(LOGGED, level="ERROR", text="it failed")]),
}  # fmt: skip


@pytest.mark.full_run
@pytest.mark.parametrize("mistake", MISTAKES)
def test_each_promise_finds_its_mistake(mistake, tmp_path):
    promise, facts = MISTAKES[mistake]
    write(tmp_path, facts)
    (tmp_path / "shared").mkdir()
    for name, table in (("orders", "handled (number, at)"), ("jobs", "effect (slot)")):
        with closing(sqlite3.connect(tmp_path / "shared" / f"{name}.db")) as database:
            database.execute(f"CREATE TABLE {table}")
            if name == "orders":
                database.executemany("INSERT INTO handled VALUES (?, ?)", [(1, 0.0), (3, 1.0)])
            database.commit()
    _, wrong = promise(promises.Facts(tmp_path))
    assert wrong


@pytest.mark.full_run
@pytest.mark.parametrize("what", [*promises.GROWTH])
def test_growth_is_found(what, tmp_path):
    steady = {"memory": 60_000_000, "threads": 40, "files": 30, "processes": 60, "busy": 1.0}
    uses = [
        fact(
            "uses",
            time.monotonic() + at,
            of=A,
            pid=1,
            **steady | {what: steady[what] * (1 + at / 3600)},
        )
        for at in range(0, 1200, 10)
    ]
    write(tmp_path, uses)
    _, wrong = promises.growth(promises.Facts(tmp_path))
    assert len(wrong) == 1
    assert what in wrong[0]
