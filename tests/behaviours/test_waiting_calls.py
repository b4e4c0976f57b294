"""``wait=True``: a request that was never handled goes to the successor, and no other does."""

import asyncio
from datetime import timedelta

import pytest

from otpy import (
    BadArgument,
    CallExit,
    CallTimeout,
    GenServer,
    GenStatem,
    MaybeHandled,
    NotHandled,
    Ok,
    Reply,
    aio,
    gen_server,
    gen_statem,
    process,
    self_pid,
    supervisor,
    sys,
    task,
)
from otpy.testing import eventually
from tests.across.conformance.runner import run as run
from tests.behaviours.finishing import await_shutdown


class Server(GenServer):
    @classmethod
    def start_link(cls, handled):
        return gen_server.start_link(cls, handled, name="server")

    def init(self, handled):
        return Ok(handled)

    def handle_call(self, request, from_, handled):
        handled.append(request)
        if request == "hold":
            process.receive(str)
        elif isinstance(request, tuple):
            process.exit(request[1])
        return Reply(self_pid())


class GreenServer(Server, green=True):
    pass


def tree(run, handled, **options):
    child = supervisor.child_spec((GreenServer if run.green else Server, handled), **options)
    return supervisor.start_link([child], strategy="one_for_one"), process.whereis("server")


def calling(run, request, timeout=20.0, wait=True):
    def call():
        try:
            return gen_server.call("server", request, timeout, wait=wait)
        except CallExit as error:
            return error

    return task.async_(call, green=run.green)


def queued(pid, count):
    eventually(lambda: process.info(pid, "message_queue_len")["message_queue_len"] == count)


def test_only_the_request_in_the_mailbox_goes_to_the_successor(run):
    def body():
        handled = []
        _, first = tree(run, handled, backoff=0.02)
        held = calling(run, "hold")
        eventually(lambda: handled)
        waiting, plain = calling(run, "next"), calling(run, "plain", wait=False)
        queued(first, 2)
        process.exit(first, "kill")
        assert task.await_(waiting) == process.whereis("server") != first
        errors = [task.await_(held), task.await_(plain)]
        assert [(type(one), one.reason) for one in errors] == [
            (MaybeHandled, "killed"),
            (CallExit, "killed"),
        ]
        assert "call('server', 'hold', 20.0); the request may have been" in str(errors[0])
        assert handled == ["hold", "next"]

    run(body)


@pytest.mark.parametrize("reason", ["noproc", "shutdown", ("standby", None)])
def test_no_exit_reason_passes_for_a_proof(run, reason):
    def body():
        handled = []
        tree(run, handled)
        error = task.await_(calling(run, ("exit", reason)))
        assert (type(error), error.reason, len(handled)) == (MaybeHandled, reason, 1)

    run(body)


def test_a_request_that_a_suspended_server_holds_back_goes_to_the_successor(run):
    def body():
        handled = []
        _, first = tree(run, handled)
        sys.suspend(first)
        sys.statistics(first, True)
        waiting = calling(run, "next")
        eventually(lambda: process.info(first, "message_queue_len")["message_queue_len"])
        eventually(lambda: process.info(first, "status")["status"] == "waiting")
        process.exit(first, "kill")
        assert (task.await_(waiting), handled) == (process.whereis("server"), ["next"])

    run(body)


def test_a_shutdown_lets_a_callback_finish_although_it_waits(run):
    def body():
        handled = []
        top, first = tree(run, handled)
        held = calling(run, "hold")
        eventually(lambda: handled)
        stopping = task.async_(supervisor.stop, top, green=run.green)
        await_shutdown(first)
        process.send(first, "go on")
        assert task.await_(held) == first
        task.await_(stopping)

    run(body)


def test_a_time_out_says_whether_the_request_was_sent(run):
    def body():
        nobody = task.await_(calling(run, "early", timedelta(seconds=0.02)))
        tree(run, [], shutdown="brutal_kill")
        busy = task.await_(calling(run, "hold", 0.02))
        assert [isinstance(one, CallTimeout) for one in (nobody, busy)] == [True, True]
        assert [isinstance(one, NotHandled) for one in (nobody, busy)] == [True, False]
        assert [isinstance(one, MaybeHandled) for one in (nobody, busy)] == [False, True]

    run(body)


def test_a_pid_has_no_successor(node):
    pid = gen_server.start(Server, [])
    gen_server.stop(pid)
    for server, reason in ((pid, "noproc"), (self_pid(), "calling_self")):
        with pytest.raises(NotHandled, match=reason):
            gen_server.call(server, "late", None, wait=True)
    with pytest.raises(BadArgument, match="wait"):
        gen_server.call(pid, "late", wait="yes")


class Machine(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        return gen_statem.Ok("idle", None)

    def handle_event(self, kind, content, state, data):
        return gen_statem.KeepStateAndData([gen_statem.Reply(kind.from_, content)])


def test_a_coroutine_waits_without_blocking_its_loop(node):
    async def main():
        async with aio.attached(node):
            calls = asyncio.gather(
                aio.call("server", "early", wait=True),
                aio.gen_statem.call("machine", "early", 5.0, wait=True),
            )
            await asyncio.sleep(0)
            pid = await aio.start(Server, [], name="server")
            await aio.gen_statem.start(Machine, None, name="machine")
            assert await calls == [pid, "early"]
            await aio.stop("machine")
            with pytest.raises(MaybeHandled):
                await aio.call("server", ("exit", "normal"), wait=True)

    asyncio.run(main())
