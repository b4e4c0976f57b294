"""``peer``, and isolated servers in a cluster."""

import os

import pytest

from otpy import (
    BadArgument,
    Down,
    Global,
    NotSendable,
    RemoteError,
    RemoteTimeout,
    StartError,
    erpc,
    gen_server,
    horde,
    node,
    peer,
    process,
    start_node,
    supervisor,
    sys,
)
from otpy.testing import eventually
from tests.helpers.os_processes import children_of
from tests.helpers.peer_forks import exists, use
from tests.peer import servers
from tests.peer.servers import Moving, Named, Plain, ask, async_os_pid, fail, os_pid, segfault


def test_a_peer_without_a_name_has_a_node_of_its_own_and_no_mesh(forks):
    pid = peer.start_link()
    child = peer.os_pid(pid)
    assert peer.call(pid, os_pid, timeout=60) == peer.call(pid, async_os_pid, timeout=60) == child
    assert peer.call(pid, node.alive) is False
    server = peer.call(pid, gen_server.start, Plain, None)
    for number in range(5):
        peer.send(pid, server, number)
    assert peer.call(pid, sys.get_state, server) == 4
    peer.cast(pid, gen_server.cast, server, "cast")
    eventually(lambda: peer.call(pid, sys.get_state, server) == "cast")
    peer.stop(pid)
    assert not exists(child)


def test_the_errors_of_a_call(forks):
    pid = peer.start()
    ref = process.monitor(pid)
    with pytest.raises(RemoteError, match="broken"):
        peer.call(pid, fail, timeout=60)
    with pytest.raises(RemoteError, match="not_sendable"):
        peer.call(pid, servers.unsendable)
    with pytest.raises(NotSendable, match="function"):
        peer.call(pid, lambda: 1)
    with pytest.raises(RemoteTimeout):
        peer.call(pid, process.sleep, 60, timeout=0.01)
    with pytest.raises(RemoteError, match="SIGSEGV"):
        peer.call(pid, segfault, timeout=60)
    assert process.receive(Down, where=lambda down: down.ref == ref).reason.type == "SIGSEGV"


def test_a_supervisor_ends_a_peer_that_hangs(forks):
    boss = supervisor.start_link(
        [peer.child_spec(register="helper", shutdown=0)], strategy="one_for_one"
    )
    child = peer.os_pid("helper")
    with pytest.raises(RemoteTimeout):
        peer.call("helper", servers.hang, timeout=0.2)
    supervisor.stop(boss)
    assert not exists(child)


def test_bad_starts(forks):
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match="No module named 'tesseract_is_missing'"):
        peer.start_link(modules=["tesseract_is_missing"])
    with pytest.raises(BadArgument, match="give it a name"):
        peer.start_link(cookie="x")


def test_a_named_peer_is_a_member_and_an_isolated_server_is_not(tmp_path, fork_server):
    options = {"cookie": "x" * 40, "directory": str(tmp_path), "sync_nodes_timeout": 60}
    with start_node("a@127.0.0.1", **options) as here, here.attached():
        use(here, fork_server)
        name = peer.random_name()
        peer.start_link(name, modules=[servers], **options)
        pid = Named.start_link(Global("ocr"))
        eventually(lambda: erpc.call(name, gen_server.whereis, Global("ocr")) == pid)
        child = erpc.call(name, ask, Global("ocr"), os_pid)
        there = erpc.call(name, gen_server.start, Plain, None)
        assert len({os.getpid(), child, ask(pid, ask, there, os_pid)}) == 3
        assert (node.list_("connected"), erpc.call(name, node.list_, "connected")) == (
            [name],
            [here.name],
        )


def test_a_standby_gets_its_os_process_when_it_takes_over(tmp_path, fork_server):
    with start_node("a@127.0.0.1", cookie="x" * 40, directory=tmp_path) as here, here.attached():
        use(here, fork_server)
        first, _ = (supervisor.start_link([(Named, Global("ocr"))]) for _ in range(2))
        child = ask(Global("ocr"), os_pid)
        assert children_of(fork_server.pid) == [child]
        supervisor.stop(first)
        assert gen_server.call(Global("ocr"), (os_pid,), 60, wait=True) != child
        assert not exists(child)


def test_an_isolated_child_of_a_horde_hands_off_in_its_os_process(tmp_path, fork_server):
    def join(name):
        made = start_node(name, cookie="x" * 40, directory=tmp_path, sync_nodes_timeout=60)
        use(made, fork_server)
        with made.attached():
            process.unlink(horde.dynamic_supervisor.start_link(name="pages"))
        return made

    def moved():
        pids = [child.pid for child in horde.dynamic_supervisor.which_children("pages")]
        return [pid for pid in pids if getattr(pid, "node", None) == "b@127.0.0.1"]

    with join("a@127.0.0.1") as a, a.attached():
        horde.dynamic_supervisor.start_child("pages", (Moving, 1))
        with pytest.raises(BadArgument, match="cannot be isolated"):
            horde.call("pages", (Moving, "key"), "get")
        with join("b@127.0.0.1") as b:
            eventually(lambda: len(horde.dynamic_supervisor.members("pages")) == 2)
            horde.dynamic_supervisor.stop("pages")
            with b.attached():
                assert gen_server.call(eventually(moved)[0], "get", 60) == 2
