"""The ledger says of a job what the job did, and the hook ``around`` surrounds all of that."""

import asyncio
import contextvars
import functools
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager

import pytest

from otpy import BadArgument, GenServer, Ok, Stop, Task, aio, cron, process, task
from otpy.cron import Call, Cron, MemoryLedger
from otpy.testing import assert_receive, eventually
from tests.cron.virtual import World

pytestmark = pytest.mark.usefixtures("node")
RARELY = "0 0 29 2 *"
INSIDE = contextvars.ContextVar("inside", default=None)


@pytest.fixture
def start(start_supervised):
    """Start ``Cron`` with one entry, and request a run."""

    def begin(job, around=None, **options):
        crontab = [(RARELY, job, {"name": "job", "backoff": 0, **options})]
        start_supervised((Cron, {"crontab": crontab, "ledger": MemoryLedger(), "around": around}))
        cron.run_now("job")

    return begin


def ended():
    return eventually(lambda: (row := cron.last_run("job")).finished and row, 30.0)


def decorated(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


def on_a_pool(function):
    pool = ThreadPoolExecutor(1)
    try:
        return pool.submit(function)
    finally:
        pool.shutdown(wait=False)


def shapes(work):
    """Return the ways in which a job may call ``work()``, by name."""

    async def send(kind="daily"):
        await aio.sleep(0.01)  # only a process can
        work()

    async def forgets_await():
        return send()

    async def returns_task():
        return asyncio.create_task(send())

    async def returns_future():
        return on_a_pool(work)

    class Sender:
        async def __call__(self, slot):
            await send()

    class Awaitable:
        def __await__(self):
            return send().__await__()

    class Plain(Task):
        @classmethod
        def run(cls, slot):
            work()

    class Disguised(Task):
        @classmethod
        def run(cls, slot):
            return send()

    return {
        "function": work,
        "coroutine function": send,
        "lambda": lambda: send("weekly"),
        "decorator": decorated(send),
        "partial of a decorator": functools.partial(decorated(send), "weekly"),
        "object": Sender(),
        "partial of an object": functools.partial(Sender(), None),
        "awaitable": lambda: Awaitable(),
        "coroutine of a coroutine": forgets_await,
        "asyncio task": returns_task,
        "future": lambda: on_a_pool(work),
        "future of a coroutine": returns_future,
        "subclass of Task": Plain,
        "subclass of Task with a coroutine": Disguised,
    }


SHAPES = list(shapes(print))


@pytest.mark.parametrize("shape", SHAPES)
def test_a_job_is_done_when_its_work_is(start, shape):
    done = []
    start(shapes(lambda: done.append(True))[shape])
    assert (ended().state, done) == ("done", [True])


@pytest.mark.parametrize("shape", SHAPES)
def test_a_job_fails_with_its_work(start, shape):
    start(shapes(lambda: {}["price"])[shape])
    row = ended()
    assert (row.state, row.reason) == ("failed", "(KeyError) 'price'")


def test_a_returned_coroutine_is_awaited_and_killed_in_a_simulation():
    def job(slot):
        return asyncio.sleep(slot.at.minute * 10.0)

    world = World()
    world.start([("1,2 0 * * *", job, {"name": "job", "timeout": 15.0})])
    world.let_pass(180.0)
    assert [row.state for row in world.rows().values()] == ["failed", "done"]


def test_the_transaction_of_a_job_that_exits_with_0_is_committed(start):
    def job(slot):
        with slot.transaction() as connection:
            connection.execute("CREATE TABLE invoice (slot TEXT)")
            sys.exit(0)

    def reads(slot):
        with slot.transaction() as connection:
            connection.execute("SELECT * FROM invoice")

    jobs = iter([job, reads])
    start(lambda slot: next(jobs)(slot))
    assert ended().state == "done"
    cron.run_now("job")
    assert ended().state == "done"


def test_a_slot_is_done_with_its_commit_whatever_follows(caplog):
    def twice(slot):
        for _ in range(2):
            with slot.transaction():
                pass

    world = World()
    world.start([("1,2 0 * * *", twice, {"name": "job", "max_attempts": 2})])
    world.let_pass(180.0)
    assert [event[0] for event in world.events] == ["done", "done"]
    assert not world.problems()
    assert "but then it failed" in caplog.text
    assert "put all statements into one block" in caplog.text


def test_async_with_is_refused_with_the_remedy(start):
    async def job(slot):
        async with slot.transaction():
            pass

    start(job)
    assert "asyncio.to_thread" in ended().reason


def test_a_task_of_otpy_that_a_job_returns_is_awaited(start):
    done = []
    start(lambda: task.async_(lambda: process.sleep(0.05) or done.append(True)))
    assert (ended().state, done) == ("done", [True])


@pytest.mark.parametrize("shape", ["function", "coroutine function", "lambda", "subclass of Task"])
@pytest.mark.parametrize(
    ("code", "state", "attempts"),
    [(0, "done", 1), (None, "done", 1), (2, "failed", 3), ("no data", "failed", 3)],
)
def test_the_exit_code_of_a_job_decides(start, shape, code, state, attempts):
    start(shapes(lambda: sys.exit(code))[shape], max_attempts=3)
    row = ended()
    assert (row.state, row.attempt) == (state, attempts)


def lines():
    yield "line"


async def chunks():
    yield "chunk"


@pytest.mark.parametrize(
    ("job", "why"),
    [
        (lambda: lines(), "returned a generator"),
        (decorated(chunks), "returned a generator"),
        (lambda: [asyncio.sleep(0) for _ in range(2)], "returned several coroutines"),
    ],
)
def test_a_job_that_returns_code_which_nobody_runs_has_failed(start, job, why):
    start(job)
    row = ended()
    assert row.state == "failed"
    assert why in row.reason


def test_a_job_that_is_shut_down_from_outside_has_failed(start):
    me = process.self_pid()
    start(lambda: process.send(me, ("job", process.self_pid())) and process.sleep(60.0))
    process.exit(assert_receive(tuple, timeout=30.0)[1], "shutdown")
    assert ended().state == "failed"


def test_a_job_may_end_itself_with_shutdown(start):
    start(lambda: process.exit("shutdown"))
    assert ended().state == "done"


def test_a_call_whose_server_shuts_down_without_an_answer_has_failed(start, start_supervised):
    class Quitter(GenServer, restart="temporary"):
        def init(self, arg):
            return Ok(None)

        def handle_call(self, request, from_, state):
            return Stop("shutdown")

    start(Call(start_supervised((Quitter, None)), "make"))
    assert ended().state == "failed"


@pytest.mark.parametrize(("code", "state"), [(0, "done"), (1, "failed")])
def test_any_class_with_start_link_is_started(start, code, state):
    class Script:
        @staticmethod
        def start_link(slot):
            return process.spawn_link(sys.exit, code)

    start(Script)
    assert ended().state == state


@pytest.mark.parametrize("wrap", [lambda job: job, functools.partial])
def test_the_crash_of_a_job_names_the_job(start, node, wrap):
    crashes = []
    node.events.attach("test", "process_crashed", lambda event, data: crashes.append(data))

    def sync_prices():
        raise ConnectionError("the supplier answered 502")

    start(wrap(sync_prices))
    (crash,) = eventually(lambda: crashes, 30.0)
    assert crash["callback"] == "sync_prices"
    assert crash["class"].endswith("sync_prices")


class Command:
    def handle(self):
        pass


class Feed:
    def __call__(self):
        yield


@pytest.mark.parametrize(
    ("job", "why"),
    [
        ("shop.tasks.send_report", "expected a function, not its name"),
        (None, r"Give the function without \(\)"),
        (42, "expected a function"),
        (sys, "expected a function"),
        (lines, "is a generator function"),
        (chunks, "is a generator function"),
        (functools.partial(lines), "is a generator function"),
        (Feed(), "is a generator function"),
        (Command, "is a class without start_link"),
        (lambda *, kind: None, "needs the argument kind="),
    ],
)
def test_what_cannot_be_a_job_is_refused_at_the_start(job, why):
    with pytest.raises(BadArgument, match=f"entry 'report': .*{why}"):
        Cron.start_link({"crontab": [(RARELY, job, {"name": "report"})], "ledger": MemoryLedger()})


# The hook.


def hooks(steps):
    """Return a hook of each kind, which notes its steps and sets ``INSIDE``."""

    @contextmanager
    def plain(slot):
        token = INSIDE.set(slot.attempt)
        steps.append("enter")
        try:
            yield
        except LookupError:
            steps.append("error")  # and suppresses it
        else:
            steps.append("exit")
        INSIDE.reset(token)

    @asynccontextmanager
    async def asynchronous(slot):
        await asyncio.sleep(0)
        with plain(slot):
            yield

    return {"plain": plain, "async": asynchronous}


@pytest.mark.parametrize("kind", ["plain", "async"])
@pytest.mark.parametrize("shape", ["function", "coroutine function", "lambda", "subclass of Task"])
def test_the_hook_surrounds_each_attempt_and_cannot_hide_a_failure(start, kind, shape):
    steps = []

    def work():
        steps.append(INSIDE.get())
        if INSIDE.get() == 1:
            raise LookupError
        sys.exit(0)

    start(shapes(work)[shape], hooks(steps)[kind], max_attempts=3)
    assert ended().state == "done"
    assert steps == ["enter", 1, "error", "enter", 2, "exit"]


@pytest.mark.parametrize("shape", ["function", "coroutine function", "subclass of Task"])
def test_the_hook_runs_on_the_thread_and_in_the_process_of_the_job(start, shape):
    places = []

    def note():
        places.append((threading.get_ident(), process.self_pid()))

    @contextmanager
    def hook():
        note()
        yield
        note()

    start(shapes(note)[shape], hook)
    assert ended().state == "done"
    assert places == places[:1] * 3


@pytest.mark.parametrize("kind", ["plain", "async"])
@pytest.mark.parametrize("is_async", [False, True])
def test_the_hook_is_left_when_a_job_is_killed(start, kind, is_async):
    steps = []

    @contextmanager
    def plain():
        try:
            steps.append("enter")
            yield
        finally:
            steps.append("exit")

    @asynccontextmanager
    async def asynchronous():
        with plain():
            yield

    job = functools.partial(asyncio.sleep if is_async else process.sleep, 60.0)
    start(job, plain if kind == "plain" else asynchronous, timeout=0.5)
    assert ended().state == "failed"
    assert steps == ["enter", "exit"]


def test_a_context_manager_that_can_be_reused_is_a_hook(start):
    lock, held = threading.Lock(), []
    start(lambda: held.append(lock.locked()), lock)
    assert (ended().state, held, lock.locked()) == ("done", [True], False)


def test_an_attempt_fails_with_its_hook(start):
    @contextmanager
    def commits():
        yield
        raise ConnectionError("no commit")

    start(lambda: None, commits)
    assert ended().reason == "(ConnectionError) no commit"


def test_a_job_does_not_run_if_the_hook_gives_no_context_manager(start):
    done = []
    start(lambda: done.append(True), lambda: None)
    assert "around= returned None" in ended().reason
    assert not done


@asynccontextmanager
async def async_hook():
    yield


@pytest.mark.parametrize(
    ("around", "why"),
    [
        ("shop.hooks.closing", "expected a function that returns a context manager"),
        (lines, "@contextlib.contextmanager"),
        (contextmanager(lines)(), "works only once"),
        (async_hook(), "works only once"),
        (divmod, "has 2 parameters"),
    ],
)
def test_what_cannot_be_a_hook_is_refused_at_the_start(around, why):
    with pytest.raises(BadArgument, match=why):
        Cron.child_spec({"crontab": [], "around": around})
