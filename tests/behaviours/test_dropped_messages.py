"""The report of a killed child says how many messages were dropped with it."""

import asyncio

import pytest

from otpy import (
    GenServer,
    Ok,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy._host import WebHost
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy.testing import Simulation
from tests.behaviours.trees import as_key, dynamic, elected, in_horde, static

DROPPED = ", dropping 5 unhandled messages"


class Mailer(GenServer, shutdown=1):
    def init(self, arg):
        process.flag(trap_exit=arg != "untrapped")
        process.register(self_pid(), "mailer")
        return Ok(None)

    def handle_cast(self, mail, state):
        process.sleep(3600)


class GreenMailer(Mailer, green=True, restart="permanent"):
    pass


class AsyncMailer(Mailer):
    async def handle_cast(self, mail, state):
        await asyncio.sleep(3600)


def kill(_tree, reason="kill"):
    process.exit(process.whereis("mailer"), reason)


def end_with_backlog(start, child, end, backlog=5):
    def body():
        process.flag(trap_exit=True)
        tree = start(child)
        process.sleep(1)
        if start is not as_key:
            gen_server.cast("mailer", "first")
        for mail in range(backlog):
            gen_server.cast("mailer", mail)
        process.sleep(0.1)
        end(tree)
        process.sleep(10)

    Simulation(seed=1).run(body)


@pytest.mark.parametrize("cls", [Mailer, GreenMailer, AsyncMailer])
@pytest.mark.parametrize("start", [static, elected, dynamic, in_horde, as_key])
@pytest.mark.parametrize("end", [kill, supervisor.stop])
def test_every_supervisor_counts_the_messages(caplog, start, cls, end):
    end_with_backlog(start, cls, end)
    assert caplog.text.count(DROPPED) == 1, caplog.text


def test_any_exit_signal_counts_and_the_record_has_the_number(caplog):
    end_with_backlog(static, (Mailer, "untrapped"), lambda tree: kill(tree, "broken"))
    assert [one.otpy_report["dropped_messages"] for one in caplog.records] == [5]


@pytest.mark.parametrize(("seconds", "text"), [(8, "its own limit"), (0.5, "and is killed")])
def test_the_stop_of_a_program_counts_them(caplog, seconds, text):
    def stop(tree):
        host = WebHost(seconds, logger("otpy.asgi"))
        host.note_start(tree)
        host.stop_tree(current().node, lambda: None, with_node=False)

    end_with_backlog(static, Mailer, stop)
    assert text + DROPPED in caplog.text


def test_the_request_to_shut_down_is_no_dropped_message(caplog):
    end_with_backlog(static, Mailer, supervisor.stop, backlog=0)
    assert "shut down abnormally\n" in caplog.text
