"""An isolated server is a server like any other, and its code can use the node."""

import asyncio
import importlib
import logging
import os
import threading
from pathlib import Path
from sys import modules

import pytest

from otpy import (
    BadArgument,
    CallExit,
    GenServer,
    GenStage,
    NotSendable,
    PubSub,
    Via,
    aio,
    ets,
    gen_server,
    process,
    pubsub,
    registry,
    self_pid,
    sys,
)
from otpy._simulation.scheduler import Simulation
from otpy.testing import eventually
from tests.helpers.peer_forks import exists
from tests.peer import callers
from tests.peer.servers import (
    Async,
    Named,
    Page,
    Plain,
    Polite,
    Server,
    Ticks,
    ask,
    block,
    os_pid,
    talk,
    unsendable,
)

pytestmark = pytest.mark.usefixtures("forks")
RELEASE = """
from dataclasses import dataclass
from otpy import GenServer, Reply

@dataclass
class Scan:
    {fields}

class Ocr(GenServer, isolated=True):
    def handle_call(self, scan, from_, state):
        return Reply((scan, getattr(scan, "language", None)))
"""


@pytest.fixture
def server():
    return gen_server.start_link(Server, None)


def test_it_has_an_os_process_of_its_own_and_a_pid_of_this_node():
    pid = Named.start_link("ocr")
    assert ask("ocr", os_pid) != os.getpid()
    assert ask("ocr", self_pid) == pid == process.whereis("ocr")
    assert process.info(pid, "links") == {"links": [self_pid()]}
    assert asyncio.run(aio.call("ocr", Page(1))) == Page(1)


def test_terminate_runs_and_the_os_process_has_gone_when_stop_returns():
    pid = gen_server.start(Polite, self_pid())
    child = ask(pid, os_pid)
    gen_server.stop(pid, ("shutdown", 1))
    assert not exists(child)
    assert process.receive(timeout=0) == ("terminate", ("shutdown", 1))


def test_ticks_run_in_the_child_and_a_hidden_state_stays_hidden():
    Ticks.start_link(self_pid())
    assert process.receive(timeout=60) == process.receive(timeout=60) == ask("ticks", os_pid)
    assert sys.get_status("ticks")["state"] == "<hidden>"


def test_sys_reads_and_replaces_the_state_in_the_child(server):
    sys.replace_state(server, lambda _: Page(2))
    assert sys.get_state(server) == sys.get_status(server)["state"] == Page(2)
    gen_server.cast(server, (unsendable,))
    with pytest.raises(CallExit, match="not_sendable"):
        sys.get_state(server)
    assert "lock object" in repr(sys.get_status(server)["state"])


@pytest.mark.parametrize("send", [gen_server.call, gen_server.cast, process.send])
def test_what_cannot_be_sent_is_refused_at_the_sender(server, send):
    with pytest.raises(NotSendable, match=r"message\['a'\]"):
        send(server, {"a": threading.Lock()})
    assert gen_server.call(server, "next") == "next"


def test_a_coroutine_and_a_green_process_are_refused_too(server):
    with pytest.raises(NotSendable):
        asyncio.run(aio.call(server, threading.Lock()))
    me = self_pid()

    def green():
        with pytest.raises(NotSendable):
            gen_server.call(server, threading.Lock())
        process.send(me, gen_server.call(server, "next"))

    process.spawn_link(green, green=True)
    assert process.receive(str, timeout=30) == "next"


@pytest.mark.parametrize("send", [gen_server.cast, process.send])
def test_a_value_is_copied_when_it_is_sent(server, send):
    sys.suspend(server)
    pages = [1]
    send(server, pages)
    pages.append(2)
    sys.resume(server)
    assert sys.get_state(server) == [1]


def test_an_exit_reason_that_cannot_be_sent_arrives_as_a_text(server):
    other = process.spawn(lambda: process.receive() and process.exit(threading.Lock()))
    ask(server, process.monitor, other)
    process.send(other, "end")
    eventually(lambda: sys.get_state(server) is not None)
    assert sys.get_state(server).reason[0] == "not_sendable"


def test_a_limit_of_the_mailbox_holds():
    server = gen_server.start_link(Server, None, max_queue=1, overflow="refuse")
    gen_server.cast(server, (callers.tick,))
    eventually(lambda: sys.get_state(server) == "tick")
    sys.suspend(server)
    gen_server.cast(server, Page(1))
    with pytest.raises(CallExit, match="mailbox_full"):
        gen_server.call(server, Page(2))


def test_its_code_calls_other_servers_by_pid_and_by_any_name(server):
    registry.start_link(keys="unique", name="names")
    via = Via(registry, ("names", "other"))
    other = gen_server.start_link(Plain, None, name=via)
    process.register(other, "other")
    for dest in (other, "other", via):
        assert ask(server, gen_server.call, dest, (os_pid,)) == os.getpid()
    assert ask(server, callers.errors) == ["noproc", "not registered"]
    assert ask(server, callers.from_a_thread, "other") == ["of a thread"]
    assert ask(server, callers.several_requests, "other") == [
        (("reply", 0), "label 0"),
        (("reply", 1), "label 1"),
    ]


def test_its_code_uses_timers_tables_registries_and_topics(server):
    registry.start_link(keys="unique", name="names")
    PubSub.start_link({"name": "bus"})
    ets.insert(ets.new("prices", named_table=True), ("tea", 3))
    assert ask(server, callers.tick) == "tick"
    assert ask(server, callers.tables) == ([("pages", 2)], [("tea", 3)], True)
    ask(server, callers.join_in)
    assert registry.lookup("names", "ocr") == [(server, None)]
    pubsub.broadcast("bus", "pages", Page(3))
    assert sys.get_state(server) == Page(3)


def test_the_processes_that_it_starts_run_in_its_os_process_and_end_with_it(server):
    (child, is_same, pid), squares = ask(server, callers.helpers)
    assert (child, is_same, squares) == (ask(server, os_pid), True, [0, 1, 4])
    assert pid != server
    refs = [process.monitor(one) for one in ask(server, callers.spawn_sleeper)]
    gen_server.stop(server)
    for ref in refs:
        assert process.receive(where=lambda down, ref=ref: down.ref == ref, timeout=30)


def test_async_callbacks_run_on_a_loop_in_the_child():
    other = gen_server.start_link(Plain, None)
    server = gen_server.start_link(Async, None)
    assert ask(server, callers.with_aio, other) == ([1, 2], "note", server)
    gen_server.cast(other, (block, self_pid()))
    assert ask(server, callers.cancelled, other) is True


def test_its_records_and_output_appear_in_the_parent_before_its_reply(caplog, capsys):
    caplog.set_level(logging.INFO)
    ask(gen_server.start_link(Server, None), talk)
    info, error = [record for record in caplog.records if record.name == "shop"]
    assert (info.getMessage(), info.funcName, info.order) == ("page 7", "talk", Page(7))
    assert info.process != os.getpid()
    assert "ValueError: broken" in caplog.text
    assert error.levelname == "ERROR"
    assert capsys.readouterr() == ("to stdout\n", "to stderr")


def test_what_c_code_writes_appears_too(capfd):
    ask(gen_server.start_link(Server, None), os.write, 1, b"from C\n")
    assert capfd.readouterr().out == "from C\n"


def test_the_child_gets_the_present_environment_and_directory(monkeypatch, tmp_path):
    monkeypatch.setenv("SHOP", "open")
    monkeypatch.chdir(tmp_path)
    server = gen_server.start_link(Server, None)
    assert (ask(server, os.getenv, "SHOP"), ask(server, os.getcwd)) == ("open", str(tmp_path))


def test_a_child_that_imports_the_next_release_understands_its_parent(monkeypatch, tmp_path):
    file = tmp_path / "released_ocr.py"
    file.write_text(RELEASE.format(fields="page: int; dpi: int"))
    monkeypatch.syspath_prepend(tmp_path)
    old = importlib.import_module("released_ocr")
    try:
        before = gen_server.start_link(old.Ocr, None)
        file.write_text(RELEASE.format(fields="dpi: int; page: int; language: str = 'en'"))
        after = gen_server.start_link(old.Ocr, None)
        scan = old.Scan(page=7, dpi=300)
        assert gen_server.call(before, scan, 60) == (scan, None)
        assert gen_server.call(after, scan, 60) == (scan, "en")
    finally:
        del modules["released_ocr"]


@pytest.mark.linux
def test_nobody_can_connect_to_the_child_or_its_fork_server(server, forks):
    addressed = {
        line.split()[9 if table != "unix" else 6]
        for table in ("tcp", "tcp6", "udp", "udp6", "unix")
        if Path(f"/proc/net/{table}").exists()
        for line in Path(f"/proc/net/{table}").read_text().splitlines()[1:]
        if table != "unix" or len(line.split()) > 7
    }
    for pid in (ask(server, os_pid), forks.pid):
        links = [os.readlink(fd) for fd in Path(f"/proc/{pid}/fd").iterdir() if int(fd.name) > 2]
        sockets = {link[8:-1] for link in links if link.startswith("socket:")}
        assert sockets
        assert not sockets & addressed


def test_a_simulation_runs_the_server_as_any_other():
    assert Simulation(1).run(lambda: ask(gen_server.start(Server, None), os_pid)) == os.getpid()


@pytest.mark.parametrize(
    ("base", "options", "text"),
    [
        (GenServer, {"isolated": "yes"}, "expected True or False"),
        (GenServer, {"isolated": True, "green": True}, "remove green=True"),
        (GenServer, {"max_memory": 2**30}, "add isolated=True"),
        (GenServer, {"start_timeout": 5}, "add isolated=True"),
        (GenServer, {"isolated": True, "start_timeout": 0}, "seconds above 0, or None"),
        (GenServer, {"isolated": True, "max_memory": 500}, "whole number of bytes"),
        (GenStage, {"isolated": True}, "only a plain GenServer"),
    ],
)
def test_bad_class_options_are_refused(base, options, text):
    with pytest.raises(BadArgument, match=text):
        type("Ocr", (base,), {}, **options)
