"""When a stop returns, its files are closed. Windows cannot delete an open file."""

import shutil
import threading
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest

from otpy import GenServer, Global, Ok, gen_server, horde, ra, start_node, supervisor
from otpy._stores.sqlite import SqliteFile
from otpy.cron import Cron

NAME = "a@127.0.0.1"
HAS_RUN = threading.Event()


class Cart(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, items):
        items.append("tea")


class Counter(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + command, None


class Leased(Cart, name=Global("leased", quorum=[NAME])):
    pass


def job():
    HAS_RUN.set()


def keys(folder):
    tree = supervisor.start_link([horde.child_spec(name="carts", store=f"sqlite:///{folder}/db")])
    horde.call("carts", (Cart, "ann"), Cart.add(), timeout=30)
    assert len(list(horde.stored_states("carts", Cart))) == 1
    return tree


def cron(folder):
    HAS_RUN.clear()
    options = {"crontab": [(timedelta(seconds=1), job)], "ledger": f"sqlite:///{folder}/db"}
    tree = supervisor.start_link([(Cron, options)])
    assert HAS_RUN.wait(30)
    return tree


def raft(folder):
    spec = ra.ClusterSpec("hits", Counter, [NAME])
    tree = supervisor.start_link([ra.child_spec(folder, clusters=[spec])])
    ra.process_command("hits", 1, timeout=30)
    return tree


def delete(folder):
    """Delete a folder that has files. Fail on Linux, too, if one of them is open."""
    for descriptor in Path("/proc/self/fd").glob("*"):
        with suppress(OSError):
            assert not descriptor.readlink().is_relative_to(folder)
    assert any(folder.iterdir())
    shutil.rmtree(folder)


@pytest.fixture(autouse=True)
def _slow_disk(monkeypatch):
    """Delay each close, so that a stop which does not wait for it returns first."""
    close = SqliteFile.close

    def slow_close(self):
        if self._connection is not None:
            threading.Event().wait(0.1)
        close(self)

    monkeypatch.setattr(SqliteFile, "close", slow_close)


@pytest.mark.parametrize("start", [keys, cron, raft])
@pytest.mark.parametrize("stopped", ["tree", "node"])
def test_the_files_of_a_store_can_be_deleted(start, stopped, tmp_path):
    folder = tmp_path / "data"
    folder.mkdir()
    with start_node(NAME, cookie="c" * 30, directory=tmp_path / "nodes") as node, node.attached():
        tree = start(folder)
        if stopped == "tree":
            supervisor.stop(tree)
            delete(folder)
    delete(tmp_path)


def test_the_leases_of_a_node_can_be_deleted(tmp_path):
    folders = {"directory": tmp_path / "nodes", "state_dir": tmp_path / "state"}
    with start_node(NAME, cookie="c" * 30, lease_time=2.0, **folders) as node, node.attached():
        supervisor.start_link([Leased])
        gen_server.call(Global("leased"), Leased.add(), wait=True, timeout=30)
    delete(tmp_path)
