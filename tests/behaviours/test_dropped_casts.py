"""The log counts the casts that a server drops when it crashes, or when a supervisor stops it."""

import asyncio
import logging
import re
import signal
import sys
import threading

import pykka
import pytest

from otpy import (
    Agent,
    GenServer,
    GenStage,
    GenStatem,
    Ok,
    StartError,
    agent,
    dynamic_supervisor,
    gen_server,
    gen_stage,
    gen_statem,
    horde,
    pool,
    process,
    pykka_child,
    self_pid,
    supervisor,
)
from otpy.election._memory import Memory, MemoryServer
from otpy.testing import Simulation, eventually
from tests.behaviours.trees import as_key, dynamic, elected, in_horde, static
from tests.helpers.logs import warnings_in
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.terminal import Terminal

pytestmark = pytest.mark.usefixtures("as_in_production")
SUPERVISORS = [static, elected, dynamic, in_horde]


class Mailer(GenServer, terminate_on_shutdown=False):
    """Takes a second for each mail, and leaves the waiting mails when it is stopped."""

    def init(self, name):
        process.register(self_pid(), name if isinstance(name, str) else "mailer")
        return Ok(None)

    def handle_cast(self, mail, state):
        gen_server.call(gen_server.start(Supplier, None), "wait")
        assert mail != "bad"


class GreenMailer(Mailer, green=True):
    pass


class AsyncMailer(Mailer):
    async def handle_cast(self, mail, state):
        await asyncio.sleep(1)
        assert mail != "bad"


class TrappingMailer(Mailer, shutdown=60):
    def init(self, name):
        process.flag(trap_exit=True)
        return super().init(name)


class Supplier(GenServer):
    def handle_call(self, request, from_, state):
        process.sleep(1)
        return gen_server.Stop("normal", reply=None)


def fill(name="mailer", first="good", casts=5):
    """Keep a server busy, and put casts and messages of other kinds into its mailbox."""
    gen_server.cast(name, first)
    process.sleep(0.1)
    for mail in range(casts):
        gen_server.cast(name, mail)
    process.send(name, "a leftover timer")


def simulate(start, child, *steps):
    def body():
        process.flag(trap_exit=True)
        tree = start(child)
        process.sleep(1)
        for step in steps:
            step(tree)
        process.sleep(20)

    Simulation(seed=1).run(body)


def counts_in(caplog):
    return [int(count) for count in re.findall(r"dropping (\d+) unhandled cast", caplog.text)]


def unsupervised(cls):
    return gen_server.start(cls, None)


@pytest.mark.parametrize("cls", [Mailer, GreenMailer, AsyncMailer])
@pytest.mark.parametrize("start", [*SUPERVISORS, as_key, unsupervised])
def test_the_count_joins_a_report_of_the_crash(caplog, start, cls):
    simulate(start, cls, lambda _: process.sleep(1), lambda _: fill(first="bad"))
    assert counts_in(caplog) == [5]
    (record,) = [one for one in caplog.records if "dropping" in one.getMessage()]
    assert (record.levelno, record.otpy_report["dropped_messages"]) == (logging.ERROR, 5)
    assert len(caplog.records) == (1 if start is unsupervised else 2)


def test_a_failed_start_counts_the_casts_that_came_during_init(caplog):
    class Failing(GenServer):
        def init(self, arg):
            for mail in range(2):
                gen_server.cast(self_pid(), mail)
            raise ConnectionError

    def start(child):
        with pytest.raises(StartError):
            static(child)

    simulate(start, Failing)
    assert counts_in(caplog) == [2]


@pytest.mark.parametrize("cls", [Mailer, GreenMailer, AsyncMailer])
@pytest.mark.parametrize("start", SUPERVISORS)
def test_every_supervisor_counts_the_casts_of_an_orderly_stop(caplog, start, cls):
    simulate(start, cls, lambda _: fill(), supervisor.stop)
    (text,) = warnings_in(caplog)
    assert f"has stopped a child, dropping 5 unhandled casts to {__name__}.{cls.__name__}. " in text
    assert "shutdown=" in text
    assert len(caplog.records) == 1


def several(kind):
    def start(cls):
        specs = [supervisor.child_spec((cls, name), id=name) for name in "abc"]
        if kind == "elected":
            server = MemoryServer(process.monotonic_time)
            specs = [
                supervisor.child_spec(one, election=Memory(one.id, server=server)) for one in specs
            ]
        if kind in ("static", "elected"):
            return supervisor.start_link(specs)
        if kind == "dynamic":
            tree, module = dynamic_supervisor.start_link(name="mail"), dynamic_supervisor
        else:
            tree, module = static(horde.child_spec(name="mail")), horde.dynamic_supervisor
        for spec in specs:
            module.start_child("mail", spec)
        return tree

    return start


@pytest.mark.parametrize("kind", ["static", "elected", "dynamic", "horde"])
def test_a_supervisor_logs_one_line_for_all_its_children(caplog, kind):
    class Sleepy(Mailer):
        def handle_cast(self, mail, state):
            process.sleep(3600)

    cls = Sleepy if kind != "horde" else Mailer
    simulate(several(kind), cls, lambda _: [fill(name) for name in "abc"], supervisor.stop)
    (text,) = warnings_in(caplog)
    assert "has stopped 3 children, dropping 15 unhandled casts to " in text


def test_the_line_says_how_many_casts_each_class_has_dropped(caplog):
    def start(_):
        return supervisor.start_link([(Mailer, "a"), (AsyncMailer, "b")])

    simulate(start, None, lambda _: (fill("a", casts=9), fill("b", casts=2)), supervisor.stop)
    (text,) = warnings_in(caplog)
    assert re.search(r"casts to \S+\.Mailer \([89]\), \S+\.AsyncMailer \(2\)\. ", text)


@pytest.mark.parametrize(
    ("start", "stop"),
    [
        (static, lambda tree: supervisor.terminate_child(tree, Mailer)),
        (elected, lambda tree: supervisor.terminate_child(tree, Mailer)),
        (dynamic, lambda _: dynamic_supervisor.terminate_child("mail", process.whereis("mailer"))),
        (
            in_horde,
            lambda _: horde.dynamic_supervisor.terminate_child("mail", process.whereis("mailer")),
        ),
        (lambda cls: static(supervisor.child_spec(cls, shutdown="brutal_kill")), supervisor.stop),
    ],
)
def test_other_ways_to_stop_a_child_count_too(caplog, start, stop):
    simulate(start, Mailer, lambda _: fill(), stop)
    assert counts_in(caplog) == [5]
    assert len(caplog.records) == 1


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_a_supervisor_that_is_killed_in_its_stop_still_logs_its_line(caplog, is_dynamic):
    def start(_):
        children = [(TrappingMailer, "slow"), Mailer]
        if not is_dynamic:
            return supervisor.start_link(children)
        tree = dynamic_supervisor.start_link()
        for child in children:
            dynamic_supervisor.start_child(tree, child)
        return tree

    def stop_and_kill(tree):
        process.exit(tree, "shutdown")
        process.sleep(3)
        process.exit(tree, "kill")

    simulate(start, None, lambda _: (fill("slow", casts=10), fill()), stop_and_kill)
    assert counts_in(caplog) == [5]


def test_the_restart_of_a_sibling_counts_the_casts(caplog):
    def start(cls):
        return supervisor.start_link([cls, (GreenMailer, "other")], strategy="one_for_all")

    simulate(start, Mailer, lambda _: fill(), lambda _: process.exit(process.whereis("other"), "x"))
    assert counts_in(caplog) == [5]


class Door(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        process.register(self_pid(), "mailer")
        return gen_statem.Ok("open", None)

    def handle_event(self, event, content, state, data):
        process.sleep(3600)


class Source(GenStage):
    def init(self, arg):
        process.register(self_pid(), "mailer")
        return gen_stage.Producer(None)

    def handle_cast(self, mail, state):
        gen_stage.async_info(self_pid(), "a request that otpy itself handles")
        process.sleep(0.5)
        raise ConnectionError


@pytest.mark.parametrize("cls", [Door, Source])
def test_other_behaviours_count_only_the_casts_of_the_user(caplog, cls):
    simulate(static, cls, lambda _: fill(), lambda _: process.sleep(1), supervisor.stop)
    assert counts_in(caplog) == [5]


def test_the_casts_to_an_agent_count(caplog):
    def cast(tree):
        (row,) = supervisor.which_children(tree)
        for _ in range(6):
            agent.cast(row.pid, lambda _: process.sleep(3600))
        process.sleep(1)

    simulate(static, (Agent, list), cast, supervisor.stop)
    assert counts_in(caplog) == [5]


def test_what_was_told_to_a_pykka_actor_counts(start_supervised, caplog):
    class Printer(pykka.ThreadingActor):
        def on_receive(self, all_told):
            all_told.wait(60)
            raise ConnectionError

    printer, all_told = process.actor_ref(start_supervised(pykka_child(Printer))), threading.Event()
    for _ in range(6):
        printer.tell(all_told)
    all_told.set()
    assert eventually(lambda: counts_in(caplog), 60) == [5]


# Programs that lose nothing.


@pytest.mark.parametrize("start", SUPERVISORS)
def test_calls_and_plain_messages_are_not_counted(caplog, start):
    def call(_):
        gen_server.send_request("mailer", "a call")

    simulate(start, Mailer, lambda _: fill(casts=0), call, supervisor.stop)
    assert caplog.text == ""


class Poller(GenServer):
    def init(self, arg):
        process.register(self_pid(), "mailer")
        gen_server.cast(self_pid(), "poll")
        return Ok(None)

    def handle_cast(self, request, state):
        gen_server.cast("mailer", "poll")
        process.sleep(3600)


class IsolatedPoller(Poller, isolated=True):
    pass


@pytest.mark.parametrize(("others", "counts"), [(0, []), (2, [3])])
def test_the_next_step_of_a_loop_is_no_loss_by_itself(caplog, others, counts):
    def cast(_):
        for mail in range(others):
            gen_server.cast("mailer", mail)

    simulate(static, Poller, cast, supervisor.stop)
    assert counts_in(caplog) == counts


@pytest.mark.parametrize("start", [static, unsupervised])
def test_a_crash_counts_even_a_single_cast_to_itself(caplog, start):
    class Failing(Mailer):
        def handle_cast(self, mail, state):
            gen_server.cast(self_pid(), "send the mail")
            raise ConnectionError

    simulate(start, Failing, lambda _: gen_server.cast("mailer", "first"))
    assert counts_in(caplog) == [1]


@pytest.mark.parametrize("own", ["warm up", 0])  # the other process casts the same object 0
def test_one_cast_of_another_process_counts(caplog, own):
    class Starting(Mailer):
        def init(self, name):
            gen_server.cast(self_pid(), own)
            return super().init(name)

    simulate(static, Starting, lambda _: fill(casts=1), supervisor.stop)
    assert counts_in(caplog) == [1]


class Ticking(pykka.ThreadingActor):
    def on_start(self):
        self.actor_ref.tell("tick")

    def on_receive(self, message):
        self.actor_ref.tell("tick")


@pytest.mark.parametrize("child", [pykka_child(Ticking), IsolatedPoller])
def test_nor_is_that_of_a_pykka_actor_or_an_isolated_server(node, caplog, child):
    tree = supervisor.start_link([child])
    (row,) = supervisor.which_children(tree)
    proc = node.procs[row.pid]
    eventually(lambda: proc.handled and proc.mailbox, 60)
    supervisor.stop(tree)
    assert "dropping" not in caplog.text


class Cart(GenServer):
    def init(self, key):
        return Ok([])

    def handle_cast(self, item, items):
        process.sleep(0.1)
        assert item != "bad"
        items.append(item)

    @gen_server.request
    def items(self, items):
        return items


def test_the_casts_that_a_horde_sends_again_are_not_counted(caplog):
    def shop(_):
        for item in ["bad", *range(5)]:
            horde.cast("shop", (Cart, "ann"), item)
        assert horde.call("shop", (Cart, "ann"), Cart.items()) == [0, 1, 2, 3, 4]

    simulate(static, horde.child_spec(name="shop"), shop, supervisor.stop)
    assert "AssertionError" in caplog.text
    assert "dropping" not in caplog.text


def test_a_pool_keeps_its_own_count_of_waiting_casts(caplog):
    class Worker(GenServer):
        def handle_cast(self, mail, state):
            process.sleep(1)

    def cast(_):
        for mail in range(6):
            gen_server.cast("mail", mail)
        process.sleep(0.1)

    simulate(static, pool.child_spec(Worker, size=1, name="mail"), cast, supervisor.stop)
    assert caplog.text.count("drops its waiting casts: 2") == 1  # three more fit into the stop
    assert "dropping" not in caplog.text


def test_pool_stop_lets_the_workers_handle_the_waiting_casts():
    handled = []

    class Worker(GenServer):
        def handle_cast(self, mail, state):
            process.sleep(1)
            handled.append(mail)

    def cast_and_stop():
        pool.start_link(Worker, size=1, name="mail")
        for mail in range(3):
            gen_server.cast("mail", mail)
        pool.stop("mail")

    Simulation(1).run(cast_and_stop)
    assert handled == [0, 1, 2]


def test_the_line_is_no_warning_in_a_test_program(caplog, monkeypatch):
    monkeypatch.undo()
    with caplog.at_level(logging.INFO, "otpy.supervisor"):
        simulate(static, Mailer, lambda _: fill(), supervisor.stop)
    assert counts_in(caplog) == [5]
    assert warnings_in(caplog) == []


SERVICE = """
import otpy
from otpy import GenServer, Task, gen_server, process

class Mailer(GenServer, name="mailer", isolated={isolated}):
    def handle_cast(self, mail, state):
        print("busy", flush=True)
        process.sleep(3600)

def send():
    for mail in range(38):
        gen_server.cast("mailer", mail)
    print("sent", flush=True)

if __name__ == "__main__":
    otpy.run([Mailer, (Task, send)])
"""


@pytest.mark.skipif(sys.platform == "win32", reason="sends SIGTERM")
@pytest.mark.parametrize("isolated", [False, True])
def test_a_deploy_logs_the_count_and_exits_with_4(tmp_path, isolated):
    (tmp_path / "service.py").write_text(SERVICE.format(isolated=isolated))
    with Terminal([PYTHON, "service.py"], cwd=tmp_path, env=own_home(tmp_path)) as service:
        service.prints("busy", "sent")
        service.process.send_signal(signal.SIGTERM)
        service.ends(4)
    assert re.search(r"WARNING.*dropping 37 unhandled casts to __main__\.Mailer", service.text)
