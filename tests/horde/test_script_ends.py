"""A script that ends delivers its casts to stored keys and saves them, or names the loss."""

import sqlite3
from contextlib import closing

import pytest

from otpy._distribution.codec import decode
from tests.horde.scripts import run_script

PRELUDE = """
import asyncio, atexit, multiprocessing, os, sys, threading, time
from otpy import GenServer, NoReply, Ok, Reply, aio, horde, node, start_node, supervisor

class Count(GenServer):
    def init(self, key):
        self.key = key
        time.sleep(0.05)  # the script ends first
        return Ok(0)

    def handle_call(self, request, from_, count):
        return Reply(None, count + 1)

    def handle_cast(self, request, count):
        if request == "hang":
            threading.Event().wait()
        if self.key:
            horde.cast("h", (type(self), self.key - 1), None)
        return NoReply(count + 1)

class Async(Count):
    async def handle_cast(self, request, count):
        await asyncio.to_thread(time.sleep, 0.05)
        return Count.handle_cast(self, request, count)

class Own(Count):
    def load_state(self, key):
        return None

    async def save_state(self, key, count, version):
        await asyncio.to_thread(print, "saved", count)
        return True

def tree(store="sqlite:///keys.db"):
    return [horde.child_spec(name="h", save_interval=60, **({"store": store} if store else {}))]

def start():
    return supervisor.start_link(tree())

def cast(cls=Count):
    horde.cast("h", (cls, 2), None)

async def main():
    await aio.supervisor.start_link(tree())
    cast(Async)
"""
ENDS = {
    "plain": "start(); cast()",
    "exit": "start(); cast(Async); sys.exit()",
    "asyncio": "asyncio.run(main())",
    "stopped tree": "top = start(); cast(); supervisor.stop(top)",
    "named node": "node.start('a@127.0.0.1', cookie='c' * 32); start(); cast()",
    "block": "with start_node('a@127.0.0.1', cookie='c' * 32) as n, n.attached(): start(); cast()",
    "exit function": "atexit.register(cast); start()",
    "thread": "start(); threading.Thread(target=lambda: (threading.main_thread().join(), cast()))"
    ".start()",
    "fork": "start(); cast(); os.fork() and os.wait()",
    "child": "multiprocessing.get_context('fork').Process(target=lambda: (start(), cast()))"
    ".start()",
}


@pytest.fixture
def run(tmp_path):
    def run(source):
        (tmp_path / "script.py").write_text(PRELUDE + source)
        return run_script(tmp_path, "-W", "ignore", "script.py", forked=False)

    return run


@pytest.mark.parametrize("end", ENDS)
def test_a_chain_of_casts_is_saved(run, tmp_path, end):
    assert run(ENDS[end]).stderr == ""
    with closing(sqlite3.connect(tmp_path / "keys.db")) as database:
        rows = database.execute("SELECT state FROM otpy_keys WHERE tag <> 'admitted'").fetchall()
    assert [decode(state) for (state,) in rows] == [1, 1, 1]


def test_save_state_runs(run):
    ended = run("start(); horde.call('h', (Own, 0), None)")
    assert (ended.stdout, ended.stderr) == ("saved 1\n", "")


CLOSING = """
class Closing(Count):
    def terminate(self, reason, count):
        os.write(1, f"{self.key} {reason} {count}\\n".encode())
"""


@pytest.mark.parametrize("store", ["'sqlite:///keys.db'", None])
def test_the_terminate_of_each_key_follows_its_casts(run, store):
    ended = run(f"{CLOSING}supervisor.start_link(tree({store})); cast(Closing)")
    assert sorted(ended.stdout.splitlines()) == [f"{key} shutdown 1" for key in range(3)]
    assert "has lost" not in ended.stderr


def test_a_child_of_a_horde_runs_terminate_and_does_not_restart(run):
    source = """
from otpy.horde import dynamic_supervisor
dynamic_supervisor.start_child(dynamic_supervisor.start_link(name="h") and "h", (Closing, 0))
"""
    ended = run(CLOSING + source)
    assert (ended.stdout, ended.stderr) == ("0 shutdown 0\n", "")


def test_ticks_do_not_hold_up_the_end(run):
    source = """
class Ticking(Count, every=0.001):
    def handle_tick(self, count):
        return NoReply(count + 1)

start()
horde.call("h", (Ticking, 0), None)
"""
    assert "lost" not in run(source).stderr


def test_keys_without_a_store_finish_their_casts(run):
    source = """
class Loud(Count):
    def handle_cast(self, request, count):
        time.sleep(0.05)
        print(self.key)
        return super().handle_cast(request, count)

supervisor.start_link(tree(store=None))
cast(Loud)
"""
    ended = run(source)
    assert (ended.stdout, ended.stderr) == ("2\n1\n0\n", "")


def test_each_kind_of_loss_is_named_once(run):
    source = """
class Away(Own):
    def save_state(self, key, count, version):
        raise OSError("the database is away")

start()
horde.call("h", (Away, 0), None)
for _ in range(3):
    horde.cast("h", (Count, 0), "hang")
"""
    (line,) = [line for line in run(source).stderr.splitlines() if "has lost" in line]
    for loss in ("unsaved changes of", "Away 0", "has not finished", "2 casts to"):
        assert loss in line
