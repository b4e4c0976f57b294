"""Code that knows nothing of otpy stops after its term, or is a lasting problem."""

import asyncio
import queue
import sched
import sys
import threading
from contextlib import suppress
from functools import partial

import pytest

from otpy import (
    GenServer,
    Global,
    Leader,
    Ok,
    ProcessExit,
    Stop,
    Task,
    aio,
    election,
    gen_server,
    global_,
    horde,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy.testing import eventually
from tests.election.fixtures import lose
from tests.helpers.free_threads import skip_if_tasks_have_no_stacks

pytestmark = pytest.mark.otpy_leaves_processes
LONG = 30.0  # seconds


class Job:
    """Loops that sleep in a C function after each step, until the test wakes them."""

    def __init__(self):
        self.steps = 0
        self.is_over = False
        self.lock = threading.Lock()
        self.wakeups = queue.SimpleQueue()

    def step(self):
        self.steps += 1

    def own_loop(self):
        with self.lock:
            while not self.is_over:
                self.steps += 1
                self.wakeups.get()

    def catching_loop(self):
        with self.lock:
            while True:
                try:
                    self.steps += 1
                except:  # noqa: E722 - as users write it
                    pass
                if self.wakeups.get():
                    return

    def library_loop(self):
        """No loop of the user is on the stack, and ``step`` is not either."""
        scheduler = sched.scheduler()
        for _ in range(3):
            scheduler.enter(0, 0, self.step)
            scheduler.enter(0, 0, self.wakeups.get)
        scheduler.run()

    def c_loop(self):
        """The first Python code after the sleep is the beginning of the user's function."""
        self.step()
        list(map(lambda _: setattr(self, "steps", 2), iter(self.wakeups.get, True)))  # noqa: C417

    def wake(self):
        self.wakeups.put(False)

    def end(self):
        self.is_over = True
        for _ in range(3):
            self.wakeups.put(True)


@pytest.fixture
def job(node):
    node.orphan_grace = 0.05
    made = Job()
    yield made
    made.end()
    eventually(lambda: not node.orphans)


def problems(node):
    return [one for one in node.problems.current() if one["kind"] == "orphan_running"]


def pending_exits(node):
    watched = list(node.interruptions._watched.values())
    return [one for one in watched if node.interruptions.has_armed(one.proc.pid)]


def elect_and_lose(job, child):
    store = election.Memory("job", ttl=LONG)
    supervisor.start_link([supervisor.child_spec(child, election=store, shutdown=0.01)])
    eventually(lambda: job.steps)
    lose(store)


def check_interrupted(node, *jobs):
    [problem] = eventually(lambda: problems(node))
    assert problem["level"] == "error"
    assert "test_orphans_of_terms.py" in problem["text"]
    eventually(lambda: len(pending_exits(node)) == len(jobs))
    for job in jobs:
        job.wake()
    eventually(lambda: not problems(node) or any(job.steps > 1 for job in jobs))
    assert [(job.steps, job.lock.locked()) for job in jobs] == [(1, False)] * len(jobs)


def check_goes_on(job):
    job.wake()
    eventually(lambda: job.steps == 2)


@pytest.mark.parametrize(
    "loop",
    [
        "own_loop",
        "catching_loop",
        "library_loop",
        "c_loop",
    ],
)
def test_a_loop_that_sleeps_takes_no_further_step(node, job, loop):
    elect_and_lose(job, (Task, getattr(job, loop)))
    check_interrupted(node, job)


def test_more_orphans_than_there_are_tool_ids_are_interrupted_and_the_id_is_given_back(node, job):
    jobs = [job, *(Job() for _ in range(5))]
    bystander = Job()  # it runs the same code, as a successor on this node would
    process.spawn(bystander.own_loop)
    for one in jobs:
        elect_and_lose(one, (Task, one.own_loop))
    eventually(lambda: any("6 such copies" in one["text"] for one in problems(node)))
    check_goes_on(bystander)
    bystander.end()
    check_interrupted(node, *jobs)
    eventually(lambda: sys.monitoring.get_tool(4) is None)


class Starter(GenServer):
    def handle_cast(self, fn, state):
        return fn()


def with_loop(job, pid):
    gen_server.cast(pid, lambda: task.start_link(job.own_loop) and None)
    eventually(lambda: job.steps)
    return pid


def key():
    supervisor.start_link([horde.child_spec(name="keys")])
    return horde.call("keys", (Key, 1), Key.where())


class Key(Starter, restart="temporary"):
    @gen_server.request
    def where(self, state):
        return self_pid()


def leader():
    me = self_pid()

    class Leading(Starter, Leader, election=election.Memory("job", ttl=LONG)):
        def elected(self, state, lease):
            process.send(me, "elected")

    pid = gen_server.start(Leading, None)
    process.receive(str, timeout=LONG)
    return pid


def registered():
    pid = gen_server.start(Starter, None)
    assert global_.register_name("job", pid)
    return pid


def named():
    return gen_server.start(Starter, None, name=Global("job"))


@pytest.mark.parametrize("holder", [named, registered, leader, key])
def test_the_task_of_any_holder_is_interrupted(node, job, holder):
    pid = with_loop(job, holder())
    election.resign(pid) if holder is leader else process.exit(pid, "kill")
    check_interrupted(node, job)


def test_a_task_that_outlasts_a_normal_stop_goes_on_with_a_warning(node, job):
    gen_server.cast(with_loop(job, named()), lambda: Stop("normal"))
    [problem] = eventually(lambda: problems(node))
    assert problem["level"] == "warning"
    check_goes_on(job)


def test_an_orphan_without_a_term_and_one_whose_successor_waits_are_left_alone(node, job):
    plain, awaited = Job(), Job()
    process.exit(with_loop(plain, gen_server.start(Starter, None)), "kill")
    tree = supervisor.start_link([type("Patient", (Starter,), {}, name=Global("x"), shutdown=LONG)])
    with_loop(awaited, Global("x"))
    stopping = task.async_(supervisor.stop, tree)
    eventually(lambda: len(node.orphans) == 2)
    elect_and_lose(job, (Task, job.library_loop))
    check_interrupted(node, job)
    for one in (plain, awaited):
        check_goes_on(one)
        one.end()
    task.await_(stopping, LONG)


def test_a_class_that_forbids_it_is_reported_but_not_interrupted(node, job):
    class Exempt(GenServer, interrupt="never"):
        def init(self, arg):
            return Ok(None, continue_="work")

        def handle_continue(self, arg, state):
            job.own_loop()

    elect_and_lose(job, Exempt)
    eventually(lambda: problems(node))
    check_goes_on(job)


def test_an_orphan_that_catches_the_exit_stays_a_problem(node, job):
    def stubborn():
        with suppress(ProcessExit):
            job.own_loop()
        job.own_loop()

    elect_and_lose(job, (Task, stubborn))
    eventually(lambda: pending_exits(node))
    check_goes_on(job)
    eventually(lambda: problems(node) and pending_exits(node)[0].is_reported)
    job.wake()
    eventually(lambda: job.steps == 3)


def test_an_orphan_is_a_problem_where_it_cannot_be_interrupted(node, job, monkeypatch):
    monkeypatch.setattr(node.interruptions.exits, "watch_thread", lambda *_: False)
    elect_and_lose(job, (Task, job.own_loop))
    assert "own_loop" in eventually(lambda: problems(node))[0]["text"]


async def to_thread(fn):
    await asyncio.to_thread(fn)


async def in_executor(fn):
    await asyncio.gather(asyncio.get_running_loop().run_in_executor(None, fn))


async def blocking(fn):
    await aio.blocking(fn)


def green(fn):
    task.await_(task.async_(process.blocking, fn, green=True), None)


@pytest.mark.parametrize("through", [to_thread, in_executor, blocking, green])
def test_a_borrowed_thread_is_a_problem_with_its_stack_until_it_returns(node, job, through):
    elect_and_lose(job, (Task, partial(through, job.own_loop)))
    [problem] = eventually(lambda: problems(node))
    assert "own_loop" in problem["text"].partition("It is at")[2]
    check_goes_on(job)
    job.end()
    eventually(lambda: not problems(node))


def test_a_coroutine_that_ignores_its_cancellation_is_a_problem(node, job):
    skip_if_tasks_have_no_stacks()

    async def deaf():
        job.step()
        while not job.is_over:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0.01)

    elect_and_lose(job, (Task, deaf))
    assert "deaf" in eventually(lambda: problems(node))[0]["text"].partition("It is at")[2]


def test_the_tick_of_a_leader_is_a_problem_and_finishes(node, job):
    store, finished = election.Memory("job", ttl=LONG), threading.Event()

    class Billing(Leader, election=store, every=3600):
        def handle_tick(self, state):
            job.own_loop()
            finished.set()

    gen_server.start(Billing, None)
    eventually(lambda: job.steps)
    lose(store)
    assert "handle_tick" in eventually(lambda: problems(node))[0]["text"]
    check_goes_on(job)
    job.end()
    assert finished.wait(LONG)
    eventually(lambda: not problems(node))


def test_threads_and_timers_that_a_library_leaves_behind_get_a_warning(node, job, caplog):
    async def schedule():
        threading.Thread(target=job.own_loop, name="Scheduler").start()
        task.start(process.receive)
        asyncio.get_running_loop().call_later(3600, print)
        await asyncio.Event().wait()

    async def tidy():
        other.step()
        await asyncio.sleep(3600)

    other = Job()
    elect_and_lose(other, (Task, tidy))
    eventually(lambda: not any(proc.is_task and proc.fn for proc in list(node.procs.values())))
    elect_and_lose(job, (Task, schedule))
    eventually(lambda: "it: the thread 'Scheduler', a task or timer of asyncio." in caplog.text)
    assert caplog.text.count("cannot stop") == 1
