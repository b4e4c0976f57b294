"""The servers of a term begin no callback after its lease, even before an exit signal tells them.

A suspended holder stands for one that has not run yet after a freeze.
"""

import threading
import time

import pytest

from otpy import (
    Down,
    GenServer,
    Leader,
    NoReply,
    Ok,
    Reply,
    election,
    gen_server,
    process,
    self_pid,
    supervisor,
    sys,
    task,
)
from otpy.testing import eventually

TTL = 3.0  # seconds


class Mailer(GenServer, name="mailer"):
    def init(self, log):
        self.lease = election.lease()
        return Ok(log)

    def handle_call(self, request, from_, log):
        log.append(request)
        return Reply(self.lease)

    def handle_cast(self, job, log):
        log.append(job)
        if callable(job):
            job()
            return NoReply(continue_="next step")
        return None

    handle_info = handle_continue = handle_cast


@pytest.fixture
def store():
    return election.MemoryServer()


def lose(store, lease):
    store.delete("mail")
    eventually(lambda: not lease.valid())


def test_an_elected_server_leaves_its_backlog_and_its_next_step(store, start_supervised):
    log, go_on = [], threading.Event()
    leads = election.Memory("mail", store, ttl=TTL)
    candidate = start_supervised(supervisor.child_spec((Mailer, log), election=leads))
    mailer = eventually(lambda: process.whereis("mailer"))
    lease = gen_server.call(mailer, "call")
    gen_server.cast(mailer, go_on.wait)
    gen_server.cast(mailer, "cast")
    process.send(mailer, "message")
    eventually(lambda: log[1:])
    sys.suspend(candidate)
    lose(store, lease)
    go_on.set()

    sys.get_state(mailer, timeout=30)
    assert log == ["call", go_on.wait]
    sys.resume(candidate)
    eventually(lambda: process.whereis("mailer") not in (None, mailer))


def test_a_former_leader_can_call_its_server_and_take_it_out_of_the_term(store, start_supervised):
    log = []

    class Post(Leader, election=election.Memory("mail", store, ttl=TTL)):
        def elected(self, state, lease):
            if process.whereis("mailer") is None:
                gen_server.start_link(Mailer, log)

        def surrendered(self, state):
            if "flush" not in log:
                gen_server.cast("mailer", "cast")
                gen_server.call("mailer", "flush", timeout=30)
                process.unlink(process.whereis("mailer"))

    start_supervised(Post)
    lose(store, gen_server.call(eventually(lambda: process.whereis("mailer")), "call"))
    eventually(lambda: log == ["call", "flush", "cast"])
    gen_server.stop("mailer")


def test_a_blocking_task_of_a_server_that_hangs_is_interrupted_before_any_kill(
    store, start_supervised
):
    go_on, tasks = threading.Event(), []

    def listen():
        tasks.append(self_pid())
        while True:
            time.sleep(0.01)

    def hang():
        task.start_link(listen)
        go_on.wait()

    leads = election.Memory("mail", store, ttl=TTL)
    start_supervised(supervisor.child_spec((Mailer, []), election=leads, shutdown="infinity"))
    gen_server.cast(eventually(lambda: process.whereis("mailer")), hang)
    ref = process.monitor(eventually(lambda: tasks)[0])
    store.delete("mail")
    try:
        assert (
            process.receive(Down, where=lambda one: one.ref == ref, timeout=30).reason == "shutdown"
        )
    finally:
        go_on.set()
