"""A pool of servers under one name."""

import asyncio
import os
import threading

import pytest

from otpy import (
    BadArgument,
    CallExit,
    CallTimeout,
    ChildSpec,
    NotHandled,
    NotSendable,
    RemoteError,
    StartError,
    aio,
    erpc,
    gen_server,
    pool,
    process,
    self_pid,
    start_node,
    supervisor,
    task,
)
from otpy.testing import eventually
from tests.helpers.os_processes import children_of
from tests.helpers.peer_forks import exists
from tests.peer.servers import Plain, Polite, Server, ask, block, fail, hang, os_pid, segfault


def occupy(name):
    """Give a worker a request that lasts until it gets "go"; return the caller and the worker."""
    caller = task.async_(ask, name, block, self_pid())
    return caller, process.receive(tuple, where=lambda one: one[0] == "blocks", timeout=60)[1]


def await_status(name, **wanted):
    eventually(lambda: wanted.items() <= pool.status(name).items())


def test_a_request_goes_to_a_free_worker(node):
    pool.start_link(Plain, name="ocr", size=2)
    caller, busy = occupy("ocr")
    (free,) = {ask("ocr", self_pid) for _ in range(3)}
    assert {busy, free} == set(pool.status("ocr")["workers"])
    process.send(busy, "go")
    assert task.await_(caller) == "went"


def test_a_cast_occupies_a_worker_too(node):
    pool.start_link(Plain, name="ocr", size=1)
    gen_server.cast("ocr", (block, self_pid()))
    gen_server.cast("ocr", (process.send, self_pid(), "second"))
    _, worker = process.receive(tuple, timeout=60)
    await_status("ocr", busy=1, waiting=1)
    process.send(worker, "go")
    assert process.receive(timeout=60) == "second"


def test_an_unexpected_message_is_logged_and_the_pool_goes_on(node, caplog):
    process.send(pool.start_link(Plain, name="ocr", size=1), "stray")
    assert gen_server.call("ocr", "next", 60) == "next"
    assert "Pool 'ocr' received unexpected message: 'stray'" in caplog.text


def test_waiting_requests_are_bounded(node):
    pool.start_link(Plain, name="ocr", size=1, max_waiting=1)
    first, worker = occupy("ocr")
    second = task.async_(gen_server.call, "ocr", "second", 60)
    await_status("ocr", waiting=1)
    with pytest.raises(NotHandled) as refused:
        gen_server.call("ocr", "third", wait=True)
    assert refused.value.reason == ("pool_full", 1)
    assert [problem["kind"] for problem in node.problems.current()] == ["pool_full"]
    process.send(worker, "go")
    assert task.await_many([first, second]) == ["went", "second"]
    eventually(lambda: not node.problems.current())


@pytest.mark.parametrize(("max_waiting", "kept"), [(None, 1001), (1000, 1000)])
def test_only_an_explicit_limit_drops_casts(node, max_waiting, kept):
    pool.start_link(Plain, name="ocr", size=1, max_waiting=max_waiting)
    first, worker = occupy("ocr")
    for _ in range(1001):
        gen_server.cast("ocr", (self_pid,))
    assert pool.status("ocr")["waiting"] == kept
    assert [problem["kind"] for problem in node.problems.current()] == ["pool_full"]
    with pytest.raises(CallExit) as refused:
        gen_server.call("ocr", "call")
    assert refused.value.reason == ("pool_full", 1000)
    process.send(worker, "go")
    assert task.await_(first) == "went"
    await_status("ocr", waiting=0)


def test_a_request_whose_caller_gave_up_is_never_handled_and_takes_no_place(node):
    pool.start_link(Plain, name="ocr", size=1, max_waiting=1)
    first, worker = occupy("ocr")
    for _ in range(2):
        with pytest.raises(CallTimeout):
            gen_server.call("ocr", (fail,), 0.01)
    process.send(worker, "go")
    assert (task.await_(first), ask("ocr", self_pid)) == ("went", worker)


@pytest.mark.parametrize("end", ["gives up", "loses its node"])
def test_the_waiting_request_of_a_caller_on_another_node_is_dropped(tmp_path, end):
    options = {"cookie": "x" * 40, "directory": tmp_path, "sync_nodes_timeout": 60}
    with start_node("a@127.0.0.1", **options) as here, here.attached():
        pid = pool.start_link(Plain, size=1)
        first, worker = occupy(pid)
        with start_node("b@127.0.0.1", **options) as there:
            if end == "gives up":
                with pytest.raises(RemoteError, match="timeout"):
                    erpc.call(there.name, gen_server.call, pid, (fail,), 0.1, timeout=60)
            else:
                erpc.cast(there.name, ask, pid, fail)
                await_status(pid, waiting=1)
                there.stop()
            await_status(pid, waiting=0)
        process.send(worker, "go")
        assert (task.await_(first), ask(pid, self_pid)) == ("went", worker)
        eventually(lambda: not here.procs[pid].deferred)


@pytest.mark.parametrize("caller", ["a@127.0.0.1", "b@127.0.0.1"])
def test_a_call_that_is_given_up_while_the_workers_start_is_never_handled(tmp_path, caller):
    options = {"cookie": "x" * 40, "directory": tmp_path, "sync_nodes_timeout": 60}

    def serve(test):
        pool.start_link(Plain, (block, test), name="ocr", size=1)
        process.receive()

    with start_node("a@127.0.0.1", **options) as here, here.attached():
        process.spawn(serve, self_pid())
        _, worker = process.receive(tuple, timeout=60)
        pid, request = process.whereis("ocr"), (process.send, self_pid(), "handled")
        with start_node("b@127.0.0.1", **options):
            for _ in range(2):  # dropping the first call must not forget about the second
                with pytest.raises(RemoteError, match="timeout"):
                    erpc.call(caller, gen_server.call, pid, request, 0.1, timeout=60)
            process.send(worker, "go")
            assert ask(pid, self_pid) == worker
        assert process.info(self_pid(), "messages") == {"messages": []}


@pytest.mark.parametrize("kind", [Plain, Server])
def test_a_walk_down_the_tree_lists_the_workers_and_asks_none_of_them(forks, kind):
    boss = supervisor.start_link([pool.child_spec(kind, size=2)])
    (child,) = supervisor.which_children(boss)
    assert child.type == "supervisor"
    first, second = pool.status(child.pid)["workers"]
    rows = supervisor.which_children(child.pid)
    assert [row[:3] for row in rows] == [(2, second, "worker"), (1, first, "worker")]
    assert supervisor.count_children(child.pid) == (2, 2, 0, 2)


def test_a_worker_is_replaced_after_so_many_requests(forks):
    pool.start_link(Polite, self_pid(), name="ocr", size=1, max_requests=2)
    first, second, third = (ask("ocr", os_pid) for _ in range(3))
    assert first == second != third
    assert process.receive(timeout=0) == ("terminate", "normal")


@pytest.mark.always
def test_crashes_fail_only_their_own_requests_however_many_they_are(forks):
    boss = supervisor.start_link(
        [pool.child_spec(Server, name="ocr", size=1)], strategy="one_for_one", max_restarts=0
    )

    def attempt(request):
        try:
            return gen_server.call("ocr", request, 60)
        except CallExit as error:
            return error.reason.type

    requests = [(segfault,), "a", (fail,), "b", (segfault,), (segfault,), (segfault,), "c"]
    answers = task.await_many([task.async_(attempt, one) for one in requests], 120)
    assert answers == ["SIGSEGV", "a", "ValueError", "b", "SIGSEGV", "SIGSEGV", "SIGSEGV", "c"]
    supervisor.stop(boss)
    assert children_of(forks.pid) == []


def test_a_request_that_a_dying_worker_has_not_seen_goes_to_the_next(node):
    pool.start_link(Plain, name="ocr", size=1)
    worker = ask("ocr", self_pid)
    gen_server.cast(worker, (block, self_pid()))  # behind the pool's back, so it counts as free
    process.receive(tuple, timeout=60)
    caller = task.async_(ask, "ocr", self_pid)
    await_status("ocr", busy=1)
    process.exit(worker, "kill")
    assert task.await_(caller, 60) != worker


def test_a_cast_that_a_dying_worker_has_not_seen_goes_to_the_next(node):
    pool.start_link(Plain, name="ocr", size=1)
    worker = ask("ocr", self_pid)
    gen_server.cast(worker, (block, self_pid()))  # behind the pool's back, so it counts as free
    process.receive(tuple, timeout=60)
    gen_server.cast("ocr", (process.send, self_pid(), "handled"))
    await_status("ocr", busy=1)
    process.exit(worker, "kill")
    assert process.receive(str, timeout=30) == "handled"


def test_a_cast_that_crashes_its_worker_is_handled_once(node):
    def crash(to):
        process.send(to, "handled")
        fail()

    pool.start_link(Plain, name="ocr", size=1)
    gen_server.cast("ocr", (crash, self_pid()))
    ask("ocr", process.send, self_pid(), "next")
    assert [process.receive(str, timeout=60) for _ in range(2)] == ["handled", "next"]


@pytest.mark.parametrize("green", [False, True])
def test_the_log_shows_where_a_worker_was_at_its_timeout(node, caplog, green):
    pool.start_link(type("Worker", (Plain,), {}, green=green), name="ocr", size=1, timeout=0.5)
    with pytest.raises(CallExit, match="worker_timeout"):
        ask("ocr", block, self_pid())
    eventually(lambda: "in block\n" in caplog.text)


def test_a_worker_that_hangs_is_killed_after_the_timeout(forks, caplog):
    pool.start_link(Server, name="ocr", size=1, timeout=0.5)
    (worker,) = pool.status("ocr")["workers"]
    child = ask(worker, os_pid)
    with pytest.raises(CallExit) as failed:
        ask("ocr", hang)
    assert failed.value.reason == ("worker_timeout", 0.5)
    await_status("ocr", free=1)
    assert not exists(child)
    eventually(lambda: "WorkerTimeout" in caplog.text and "in hang\n" in caplog.text)


def test_isolated_workers_are_one_for_each_core_and_get_only_what_can_be_sent(forks, monkeypatch):
    monkeypatch.setenv("PYTHON_CPU_COUNT", "3")
    pid = pool.start_link(Server)
    assert len({ask(pid, os_pid) for _ in range(3)}) == 3
    with pytest.raises(NotSendable):
        gen_server.call(pid, threading.Lock())


@pytest.mark.parametrize("start", [pool.start_link, gen_server.start_link], ids=["pool", "server"])
def test_a_request_that_no_sender_has_checked_and_that_cannot_be_sent_harms_nobody(forks, start):
    pid = start(Server, None, **({"size": 1} if start is pool.start_link else {}))
    child, me = ask(pid, os_pid), self_pid()

    def start_child():  # it runs in the supervisor, whose messages are never refused when sent
        gen_server.cast(pid, threading.Lock())
        process.send(
            me, gen_server.receive_response(gen_server.send_request(pid, threading.Lock()))
        )
        return gen_server.start_link(Plain, None)

    supervisor.start_link([ChildSpec("child", (start_child, ()))], strategy="one_for_one")
    assert process.receive(tuple, timeout=60)[1][0][0] == "not_sendable"
    assert ask(pid, os_pid) == child


def test_the_request_of_a_coroutine_is_copied_when_it_is_sent_and_keeps_its_order(forks):
    pid = pool.start_link(Server, size=1)
    first, worker = occupy(pid)

    async def main(test):
        with pytest.raises(NotSendable):
            await aio.call(pid, threading.Lock())
        items = ["call"]
        asyncio.get_running_loop().call_soon(items.clear)
        asyncio.get_running_loop().call_soon(process.send, worker, "go")
        gen_server.cast(pid, (process.send, test, ["cast"]))
        await aio.call(pid, (process.send, test, items), 60)

    task.await_many([task.async_(main, self_pid()), first], 60)
    assert [process.receive(list, timeout=60) for _ in range(2)] == [["cast"], ["call"]]


def test_the_request_of_a_coroutine_may_call_a_server_while_it_is_pickled(forks):
    source = gen_server.start_link(Plain, None)

    class Lazy:
        def __reduce__(self):
            return str, (gen_server.call(source, "loaded", 60),)

    assert asyncio.run(aio.call(pool.start_link(Server, size=1), Lazy(), 60)) == "loaded"


def test_a_worker_that_cannot_restart_is_a_problem_until_it_can(node, tmp_path):
    model = tmp_path / "model"
    model.touch()
    pool.start_link(Plain, (os.stat, str(model)), name="ocr", size=1)
    model.unlink()
    with pytest.raises(CallExit):
        ask("ocr", fail)
    eventually(lambda: any("FileNotFound" in one["text"] for one in node.problems.current()))
    model.touch()
    assert gen_server.call("ocr", "again", 60) == "again"
    assert not node.problems.current()


def test_a_stop_lets_a_request_finish_and_refuses_those_that_wait(node):
    pid = pool.start_link(Plain, size=1)
    first, worker = occupy(pid)
    second = gen_server.send_request(pid, "second")
    await_status(pid, waiting=1)
    stopping = task.async_(pool.stop, pid)
    assert gen_server.receive_response(second, 60) == ("error", ("normal", pid))
    process.send(worker, "go")
    assert task.await_many([first, stopping], 60) == ["went", None]


def test_the_start_fails_as_that_of_a_worker_and_leaves_none(forks):
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match="broken"):
        pool.start_link(Server, (fail,), size=2)
    assert children_of(forks.pid) == []
    with pytest.raises(StartError, match="cannot be sent"):
        pool.start_link(Server, threading.Lock())


@pytest.mark.parametrize(
    "options", [{"size": 0}, {"max_waiting": -1}, {"max_requests": 0}, {"timeout": "soon"}]
)
def test_bad_options(options):
    with pytest.raises(BadArgument, match=next(iter(options))):
        pool.child_spec(Plain, **options)
