"""A shutdown lets a callback finish that waits for an answer."""

import logging
import threading
from functools import partial

import pytest

from otpy import (
    GenServer,
    GenStage,
    Global,
    NoReply,
    Ok,
    Pid,
    gen_server,
    gen_stage,
    horde,
    process,
    supervisor,
    task,
)
from otpy.testing import capture_log, eventually
from tests.behaviours.finishing import (
    BASES,
    FOR_ANSWERS,
    KINDS,
    LONG,
    WAITS,
    await_shutdown,
    await_waiting,
    begin,
    ending,
    run_as,
    stop_during,
)

WITHOUT_TERMINATE = ("abrupt", "machine", "agent", "pykka")
CHILDREN = [
    *((behaviour, kind) for behaviour in (*BASES, "pool", "key") for kind in KINDS),
    *(("agent", kind) for kind in KINDS if "async" not in kind),
    ("pykka", "thread"),
]


def cells():
    """Yield all waits for a plain server; the others need only one of each mechanism."""
    for behaviour, kind in CHILDREN:
        for wait in FOR_ANSWERS:
            is_usual = behaviour == "server" or wait in ("call", "await_")
            yield pytest.param(behaviour, kind, wait, marks=() if is_usual else pytest.mark.long)
    for behaviour in ("server", "pool"):
        yield pytest.param(behaviour, "isolated", "call")


def check_finishes(behaviour, job, kind):
    if "horde.call" in job:
        supervisor.start_link([horde.child_spec(name="relays")])
    if job == "lock":
        gen_server.call("gate", "lock")
    pid = begin(behaviour, kind, job)
    if job != "gather":
        await_waiting(pid)
    last = [] if behaviour in WITHOUT_TERMINATE else ["terminate"]
    assert stop_during(pid, job) == ["finished", *last, "shutdown"]


@pytest.mark.parametrize(("behaviour", "kind", "wait"), list(cells()))
def test_a_callback_that_waits_for_an_answer_finishes(request, behaviour, kind, wait):
    run_as(kind, request, partial(check_finishes, behaviour, wait))


@pytest.mark.parametrize("kind", KINDS)
def test_a_callback_may_begin_further_waits_after_the_shutdown(request, kind):
    run_as(kind, request, partial(check_finishes, "server", ", ".join(FOR_ANSWERS)))


@pytest.mark.parametrize("kind", ["async", "simulated async"])
def test_a_callback_that_awaits_something_of_asyncio_finishes(request, kind):
    run_as(kind, request, partial(check_finishes, "server", "gather"))


@pytest.mark.parametrize("kind", KINDS)
def test_an_abrupt_server_handles_no_further_message(request, kind):
    def body(kind):
        pid = begin("abrupt", kind, "call")
        gen_server.cast(pid, "call")
        assert stop_during(pid) == ["finished", "shutdown"]

    run_as(kind, request, body)


@pytest.mark.parametrize("job", ["sleep", "receive", "call, sleep", "await_, receive"])
@pytest.mark.parametrize("kind", KINDS)
def test_an_abrupt_server_ends_at_once_in_sleep_and_receive(request, kind, job):
    def body(kind):
        pid = begin("abrupt", kind, job)
        await_waiting(pid)
        assert stop_during(pid) == ["shutdown"]

    run_as(kind, request, body)


def test_a_green_callback_that_only_yields_ends_at_once(request):
    def body(kind):
        assert stop_during(begin("abrupt", kind, "sleep(0)")) == ["shutdown"]

    run_as("green", request, body)


@pytest.mark.parametrize("shutdown", [0.01, "brutal_kill"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_callback_is_killed_when_its_time_is_over(request, kind, shutdown):
    def body(kind):
        pid = begin("server", kind, "call", shutdown=shutdown)
        supervisor.stop("top")
        assert ending(pid) == ["killed"]

    run_as(kind, request, body)


@pytest.mark.parametrize("kind", KINDS)
def test_a_callback_whose_server_has_stopped_ends_with_a_warning(request, kind):
    def body(kind):
        pid = begin("server", kind, "call")
        stopping = task.async_(supervisor.stop, "top")
        await_shutdown(pid)
        process.unlink(process.whereis("gate"))
        gen_server.stop("gate", "shutdown")
        assert ending(pid) == ["terminate", "shutdown"]
        task.await_(stopping, LONG)

    with capture_log(logging.WARNING) as log:
        run_as(kind, request, body)
    assert "could not finish its callback" in log.text


@pytest.mark.parametrize("kind", ["thread", "green", "simulated green"])
def test_a_call_with_wait_is_answered_by_a_continuation_that_sleeps(request, kind):
    class Later(GenServer, name="later", green=kind != "thread"):
        def handle_call(self, request, from_, state):
            process.send("test", process.self_pid())
            WAITS["call"]()
            return NoReply(continue_=from_)

        def handle_continue(self, from_, state):
            process.sleep(0.001)
            gen_server.reply(from_, "answer")

    def body(kind):
        supervisor.start_link([Later], name="top")
        asking = task.async_(lambda: gen_server.call("later", None, LONG, wait=True))
        process.monitor(pid := process.receive(timeout=LONG))
        assert stop_during(pid) == ["shutdown"]
        assert task.await_(asking) == "answer"

    run_as(kind, request, body)


@pytest.mark.parametrize("kind", ["thread", "simulated green"])
def test_a_producer_without_events_ends_in_its_next_sleep(request, kind):
    def body(kind):
        await_waiting(pid := begin("stage", kind, "call, sleep"))
        assert stop_during(pid) == ["terminate", "shutdown"]

    run_as(kind, request, body)


@pytest.mark.parametrize("kind", ["thread", "simulated green"])
def test_a_producer_delivers_the_events_that_its_last_callback_has_waited_for(request, kind):
    class Source(GenStage, name="source", green=kind != "thread"):
        def init(self, arg):
            return gen_stage.Producer(None)

        def handle_demand(self, demand, state):
            process.send("test", process.self_pid())
            WAITS["call"]()
            return gen_stage.Emit([*range(10)])

    def body(kind):
        supervisor.start_link([Source], name="top")
        source = ("source", {"max_demand": 2, "cancel": "temporary"})
        reading = task.async_(lambda: list(gen_stage.stream([source])))
        process.monitor(pid := process.receive(Pid, timeout=LONG))
        await_waiting(pid)
        assert stop_during(pid) == ["shutdown"]
        assert task.await_(reading, LONG) == [*range(10)]

    run_as(kind, request, body)


def test_a_green_holder_of_a_name_ends_when_the_thread_of_its_task_does(node):
    began, may_end = threading.Event(), threading.Event()

    class Holder(GenServer, name=Global("holder"), green=True, shutdown="infinity"):
        def init(self, arg):
            return Ok(task.start_link(lambda: (began.set(), may_end.wait(LONG))))

    node.orphan_grace = 2 * LONG
    top = supervisor.start_link([Holder])
    holder = node.procs[gen_server.whereis(Global("holder"))]
    assert began.wait(LONG)
    stopping = task.async_(supervisor.stop, top)
    eventually(lambda: holder.ending.work is not None)
    may_end.set()
    task.await_(stopping, LONG)


@pytest.mark.parametrize(
    ("job", "words"),
    [("await_, multi_call, retries", ["finished"]), ("call, sleep", []), ("call, top", [])],
)
@pytest.mark.parametrize(("behaviour", "last"), [("server", ["terminate"]), ("abrupt", [])])
def test_an_isolated_server_follows_the_same_rule(request, job, words, behaviour, last):
    def body(kind):
        assert stop_during(begin(behaviour, kind, job)) == [*words, *last, "shutdown"]

    run_as("isolated", request, body)
