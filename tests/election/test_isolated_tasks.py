"""An isolated task lasts as long as its lease, and has time to clean up before that expires."""

import threading
from pathlib import Path

import pytest

from otpy import (
    Leader,
    StoreError,
    Task,
    election,
    gen_server,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy.election._memory import MemoryServer
from otpy.testing import eventually

pytestmark = pytest.mark.otpy_leaves_processes


class Failing(MemoryServer):
    is_down = False

    def keep(self, *args):
        if self.is_down:
            raise StoreError("down")
        return super().keep(*args)


def work(folder):
    try:
        Path(folder, "began").touch()
        threading.Event().wait()
    finally:
        Path(folder, "cleaned up").touch()


class Job(Task, isolated=True, shutdown="infinity"):
    @classmethod
    def run(cls, folder):
        work(folder)


def test_it_outlasts_its_first_lease_and_cleans_up_when_the_store_is_gone(node, tmp_path):
    store = election.Memory("job", Failing())
    tree = supervisor.start_link([supervisor.child_spec((Job, tmp_path), election=store)])
    eventually((tmp_path / "began").exists)
    first = store.server.holding("job")
    eventually(lambda: store.server.holding("job").until > first.until + 1)
    store.server.is_down = True
    store.server.take = store.server.keep
    eventually((tmp_path / "cleaned up").exists)
    assert store.server.now() > first.until
    assert process.alive(tree)


def wait_for(path):
    path.with_name("began").touch()
    eventually(path.exists)
    return "done"


def test_the_tick_of_a_leader_still_gets_the_result_of_its_task(node, tmp_path):
    me, store = self_pid(), election.Memory("job", Failing(), ttl=2)

    class Report(Leader, election=store, every=3600):
        def handle_tick(self, state):
            rendering = task.async_(wait_for, tmp_path / "go", isolated=True)
            process.send(me, task.await_(rendering, None))

    gen_server.start(Report, None)
    eventually((tmp_path / "began").exists)
    store.server.is_down = True
    store.server.take = store.server.keep
    eventually(lambda: store.server.holding("job") is None)
    (tmp_path / "go").touch()
    assert process.receive(timeout=30) == "done"
