"""``otpy run`` with code that outlives a lost term and cannot be interrupted."""

import signal

import pytest

STUCK = """
import asyncio, threading
from otpy import Task, election, supervisor
from shop import Worker

leads = election.Memory("feed")

def listen():
    leads.server.delete("feed")
    leads.server.take("feed", "another", 3600)
    threading.Event().wait()

async def listen_in_thread():
    await asyncio.to_thread(listen)

def tree(fn):
    return [(Worker, "web"), supervisor.child_spec((Task, fn), election=leads, shutdown=0.1)]

plain, in_thread = tree(listen), tree(listen_in_thread)
"""
QUICK = ("--orphan-grace", "0.1", "--shutdown", "3")


@pytest.mark.parametrize("tree", ["plain", "in_thread"])
def test_with_the_option_it_stops_gracefully_and_names_the_code(run, tmp_path, tree):
    (tmp_path / "stuck.py").write_text(STUCK)
    program = run("--exit-on-orphan", f"stuck:{tree}", *QUICK, fresh=True)
    assert program.end() == 5, program.text
    assert "ends web" in program.lines
    assert program.lines[-1].startswith("otpy run: stopped by --exit-on-orphan: stuck.listen")
    assert "stuck.py:11" in program.lines[-1]


def test_without_it_the_program_goes_on(run, tmp_path):
    (tmp_path / "stuck.py").write_text(STUCK)
    program = run("stuck:plain", *QUICK)
    program.until("still runs after the end of its term in 'feed'")
    assert program.end(signal.SIGTERM) == 4
    assert "SIGTERM: stopping" in program.text
