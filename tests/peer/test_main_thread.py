"""Each report of a signal handler outside the main thread names the remedy, which works."""

import asyncio
import logging
import signal
from contextlib import suppress
from functools import partial

import pytest

from otpy import (
    CallExit,
    Cron,
    Down,
    GenServer,
    Leader,
    Ok,
    Reply,
    StartError,
    Task,
    election,
    gen_server,
    process,
    supervisor,
    task,
)
from otpy.testing import eventually
from tests.across.docs.output import shows

pytestmark = [pytest.mark.otpy_leaves_processes, pytest.mark.usefixtures("node")]
ERROR = "only works in main thread"


def install(done=None):
    signal.signal(signal.SIGTERM, print)
    if done is not None:
        done.touch()


async def install_on_loop():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print)


class Server(GenServer):
    def init(self, function):
        return Ok(function())

    def handle_call(self, function, from_, state):
        return Reply(function())


class IsolatedServer(Server, isolated=True):
    pass


class IsolatedTask(Task, isolated=True):
    @classmethod
    def run(cls, done):
        asyncio.run(install_on_loop())
        install(done)


class IsolatedCoroutine(Task, isolated=True):
    @classmethod
    async def run(cls, arg):
        install()


class GreenTask(Task, green=True):
    @classmethod
    def run(cls, arg):
        install()


def cron(tmp_path, job, **options):
    entry = ("@reboot", job, {"name": "job", **options})
    return Cron, {"crontab": [entry], "ledger": f"sqlite:///{tmp_path}/ledger"}


def check_advice(caplog, *loggers):
    def reports():
        return [one for one in caplog.records if ERROR in one.getMessage()]

    eventually(lambda: {one.name for one in reports()} >= set(loggers), timeout=30)
    assert {one.getMessage().count("isolated=True") for one in reports()} == {1}


@pytest.mark.parametrize(
    "child",
    [(Task, install), GreenTask, (Task, install_on_loop), IsolatedCoroutine],
    ids=["plain", "green", "async", "isolated async"],
)
def test_the_reports_of_a_task_name_the_remedy(caplog, child):
    supervisor.start_link([child])
    check_advice(caplog, "otpy.task", "otpy.supervisor")


def test_the_report_of_a_callback_names_the_remedy(caplog):
    with suppress(CallExit):
        gen_server.call(gen_server.start(Server, int), install)
    check_advice(caplog, "otpy.gen_server")


def test_the_reports_of_a_failed_init_name_the_remedy(caplog):
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match=ERROR) as caught:
        supervisor.start_link([(Server, install)])
    assert "isolated" not in str(caught.value)
    check_advice(caplog, "otpy.gen_server", "otpy.supervisor")


def test_the_reports_of_a_cron_job_name_the_remedy(caplog, tmp_path):
    supervisor.start_link([cron(tmp_path, install)])
    check_advice(caplog, "otpy.process", "otpy.cron")


def test_the_exit_reason_has_no_advice():
    process.spawn_monitor(install)
    assert process.receive(Down).reason.message == f"signal {ERROR} of the main interpreter"


def test_another_error_gets_no_advice(caplog):
    task.start(int, "one")
    eventually(lambda: "ValueError" in caplog.text)
    assert "isolated" not in caplog.text


def test_the_manual_shows_the_report(caplog):
    task.start(install)
    [record] = eventually(lambda: caplog.records)
    shows("main-thread", logging.Formatter("%(levelname)s %(name)s: %(message)s").format(record))


def test_the_remedy_works_for_a_server():
    server = gen_server.start(IsolatedServer, install)
    assert gen_server.call(server, install) is None


def test_the_remedy_works_for_a_task_that_a_leader_starts(tmp_path):
    class Starter(Leader, election=election.Memory("job")):
        def elected(self, state, lease):
            IsolatedTask.start_link(tmp_path / "done")

    supervisor.start_link([Starter])
    eventually((tmp_path / "done").exists, timeout=30)


def test_the_remedy_works_for_a_cron_job(tmp_path):
    job = partial(install, tmp_path / "done")
    supervisor.start_link([cron(tmp_path, job, isolated=True)])
    eventually((tmp_path / "done").exists, timeout=30)
