"""What ``otpy._system`` hides from the rest of the code."""

import socket
import sys
import threading
from contextlib import closing

import pytest

from otpy import (
    GenServer,
    Node,
    StartError,
    StoreRefused,
    horde,
    node,
    process,
    start_node,
    supervisor,
)
from otpy._distribution.start import start_mesh
from otpy._distribution.transport import Timings
from otpy._distribution.zeromq import Wire
from otpy._runtime.connections import NodeEnded
from otpy._runtime.threads import ThreadProcess
from otpy._stores.address import sqlite_path
from otpy._stores.server_url import needing
from otpy._system import files
from otpy._system.polling import READABLE, WRITABLE, Select, Waker, new_poll
from otpy.discovery import Static
from otpy.testing import eventually
from tests.helpers.free_threads import IS_FREE_THREADED
from tests.helpers.ports import free_port


@pytest.mark.parametrize("make", [new_poll, Select])
def test_a_poll_reports_what_is_ready_also_beside_a_closed_socket(make):
    def ready(milliseconds):
        return {fd for fd, _ in poll.poll(milliseconds)}

    poll = make()
    ours, theirs = socket.socketpair()
    with closing(Waker()) as waker, ours, theirs:
        if make is Select and waker.fd >= 1024 and sys.platform != "win32":
            pytest.skip("select takes only small descriptors here")
        poll.register(waker.fd, READABLE)
        poll.register(ours.fileno(), READABLE | WRITABLE)
        assert ready(30_000) == {ours.fileno()}
        poll.register(ours.fileno(), READABLE)
        assert ready(0) == set()
        waker.wakeup()
        assert ready(30_000) == {waker.fd}
        ours.close()
        assert waker.fd in ready(0)
        waker.quiet()
        assert waker.fd not in ready(0)
    waker.wakeup()  # harmless after the close


def test_a_file_is_replaced_although_somebody_reads_it_for_a_moment(tmp_path, monkeypatch):
    old, new = tmp_path / "old", tmp_path / "new"
    old.write_text("old")
    new.write_text("new")
    with old.open() as reader, monkeypatch.context() as patch:
        patch.setattr(files.time, "sleep", lambda _: reader.close())
        files.replace_file(new, old)
    assert old.read_text() == "new"


def test_a_node_counts_as_ended_after_the_time_that_this_system_takes_to_refuse(monkeypatch):
    failed = Wire._failed

    def after_the_usual_time(wire, link, event):  # Wine refuses at once
        link.since = wire.clock.now() - (2.1 if sys.platform == "win32" else 0.0)
        failed(wire, link, event)

    monkeypatch.setattr(Wire, "_failed", after_the_usual_time)
    absent = Static([f"b@127.0.0.1:{free_port()}"])
    with start_node("a@127.0.0.1", cookie="c" * 30, discovery=[absent]) as a, a.attached() as me:
        a.connections.end_readers[me] = None
        process.spawn(node.connect, "b@127.0.0.1")  # it goes on trying for several seconds
        assert process.receive(NodeEnded, timeout=30) == NodeEnded("b@127.0.0.1")


class Cart(GenServer):
    pass


@pytest.mark.usefixtures("node")
def test_a_key_that_gets_no_thread_names_the_remedy(monkeypatch):
    def refuse(_proc):
        raise RuntimeError("can't start new thread")

    supervisor.start_link([horde.child_spec(name="carts")])
    with monkeypatch.context() as patch:
        patch.setattr(ThreadProcess, "start", refuse)
        with pytest.raises(StartError, match=r"thread.*green=True"):
            horde.call("carts", (Cart, "ann"), "hello")
        with pytest.raises(StartError, match=r"thread.*green=True"):
            process.spawn(threading.get_ident)


@pytest.mark.linux
def test_a_restarted_node_does_not_wait_for_a_slow_refusal_at_its_old_port():
    """Otherwise it would start its children alone. Linux is silent if a backlog is full."""
    timings = Timings(connect_timeout=600)
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as old,
        socket.create_connection(old.getsockname()),
        Node("a@127.0.0.1") as a,
    ):
        absent = Static([f"b@127.0.0.1:{old.getsockname()[1]}"])
        mesh = start_mesh(a, cookie="c" * 30, discovery=[absent], timings=timings)
        eventually(lambda: any(one.link for one in list(mesh.connections.values())))
        running = Static([f"a@127.0.0.1:{mesh.port}"])
        with start_node(
            "b@127.0.0.1", cookie="c" * 30, discovery=[running], sync_nodes_timeout=30
        ) as b:
            assert list(b.peers) == [a.name]


def test_a_system_without_libpq_is_told_which_package_has_it():
    advice = "apt install libpq5" if IS_FREE_THREADED else r"pip install 'psycopg\[binary\]'"
    with (
        pytest.raises(StoreRefused, match=advice),
        needing("PostgreSQL", "psycopg", "postgres"),
    ):
        raise ImportError("no pq wrapper available.")


def test_a_backslash_that_became_a_tab_in_a_path_gets_a_warning(caplog):
    assert sqlite_path("sqlite:///data/test.db\n") == "data/test.db"
    assert not caplog.text
    assert sqlite_path("sqlite:///data\test.db") == "dataest.db"  # where earlier releases saved
    assert "write / in paths" in caplog.text


@pytest.mark.usefixtures("node")
def test_the_missing_folder_of_a_store_is_named(tmp_path):
    supervisor.start_link([horde.child_spec(name="carts", store=tmp_path / "data" / "shop.db")])
    with pytest.raises(StartError, match="create the folder"):
        horde.call("carts", (Cart, "ann"), "hello", timeout=30)
