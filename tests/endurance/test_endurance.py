"""The long run in short, and whether its checks find mistakes."""

import json
import sqlite3
from contextlib import closing

import pytest

from tests.endurance import promises
from tests.endurance.nodes import Nodes
from tests.endurance.records import now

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
        nodes.finish()
    text, held = promises.report(tmp_path)
    print(text)
    assert held


def led(at, token, node=A, life=1, election="ByRaft"):
    """A record of a leader that worked."""
    return {"kind": "led", "at": at, "since": at - 0.1, "token": token, "node": node, "life": life,
            "election": election}  # fmt: skip


def fact(kind, at=100.0, **data):
    """Any other record."""
    return {"kind": kind, "at": at, "node": A, "life": 1, **data}


MISTAKES = {
    "the nodes disagree": (promises.agreement, [
        fact("disturbed", what="split", since=0.0, over=1.0, why="a sees nobody")]),
    "two leases at once": (promises.one_lease, [led(100, 1), led(101, 2, B), led(102, 1)]),
    "two leases have one token": (promises.one_lease, [led(100, 1), led(101, 1, B)]),
    "a leader changes for no reason": (promises.steady_leaders, [
        led(100, None, election="ByName"), led(101, None, B, election="ByName")]),
    "a command counts twice": (promises.commands, [fact("tally", state={A: [4, 3]})]),
    "a command is lost": (promises.commands, [
        fact("counted", number=3), fact("tally", 101.0, state={A: [2, 2]})]),
    "a call is handled twice": (promises.calls, [fact("miscounted", to=B, expected=1, count=2)]),
    "a call fails for no reason": (promises.calls, [fact("call_failed", to=B, why="noproc")]),
    "a message comes twice": (promises.news, [fact("repeated", of=B, last=2, number=2)]),
    "a session forgets": (promises.sessions, [
        fact("handed_off", number=1, count=7), fact("session", 101.0, number=1, count=None)]),
    "an order is lost": (promises.pipeline, []),
    "a job runs twice": (promises.jobs, [
        fact("job", entry="at most once", slot="x@2026-01-01T00:00:00Z")] * 2),
    "a leader stands still": (promises.progress, [led(100, 1), led(200, 1)]),
    "a stop takes too long": (promises.stops, [fact("stopped", of=A, code=4)]),
    "a look fails": (promises.looks, [fact("looked", command=["ls"], wrong="Traceback")]),
    "a node logs an error": (promises.errors, []),
}  # fmt: skip


@pytest.mark.parametrize("mistake", MISTAKES)
def test_each_promise_finds_its_mistake(mistake, tmp_path):
    promise, facts = MISTAKES[mistake]
    (tmp_path / "a.records").write_text("".join(json.dumps(one) + "\n" for one in facts))
    (tmp_path / "a.log").write_text("2026-01-01 00:00:00,000 ERROR otpy: it has failed\n")
    for name, table in (("orders", "handled (number, at)"), ("jobs", "effect (slot)")):
        with closing(sqlite3.connect(tmp_path / f"{name}.db")) as database:
            database.execute(f"CREATE TABLE {table}")
            if name == "orders":
                database.executemany("INSERT INTO handled VALUES (?, ?)", [(1, 0.0), (3, 1.0)])
            database.commit()
    _, wrong = promise(promises.Facts(tmp_path))
    assert wrong


@pytest.mark.parametrize("what", [*promises.GROWTH])
def test_growth_is_found(what, tmp_path):
    steady = {"memory": 60_000_000, "threads": 40, "files": 30, "processes": 60, "busy": 1.0}
    uses = [
        fact("uses", now() + at, of=A, pid=1, **steady | {what: steady[what] * (1 + at / 3600)})
        for at in range(0, 1200, 10)
    ]
    (tmp_path / "a.records").write_text("".join(json.dumps(one) + "\n" for one in uses))
    _, wrong = promises.growth(promises.Facts(tmp_path))
    assert len(wrong) == 1
    assert what in wrong[0]
