"""For which term the jobs of executors and plain threads work, and for how long."""

import asyncio
import contextvars
import multiprocessing
import queue
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from multiprocessing.pool import ThreadPool

import pytest
from sqlalchemy import NullPool, create_engine

import otpy
from otpy import Ok, Supervisor, Task, election, gen_server, process, supervisor, task
from otpy._runtime._current import current
from otpy._runtime._ending.leftovers import Leftovers
from otpy._runtime._ending.origins import context_for_helper, current_terms
from otpy.election import LeaseLost
from otpy.election._messages import CheckHolder
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, Clerk, Job, inside, leads, write
from tests.helpers.waiting import until


def attempt(engine):
    try:
        write(engine)
    except LeaseLost:
        return "refused"
    return "written"


class Green(Job, green=True):
    pass


def test_a_job_keeps_its_term_but_the_thread_of_the_pool_does_not(shop, caplog):
    engine, old = shop.engine(), shop.leader()
    may_go_on = threading.Event()
    with ThreadPoolExecutor(1) as threads:
        inside(old, threads.submit, may_go_on.wait, 60)
        late = inside(old, threads.submit, contextvars.Context().run, write, engine)
        of_request = threads.submit(attempt, engine)
        shop.successor()
        may_go_on.set()
    assert isinstance(late.exception(), LeaseLost)
    assert "the fence has refused a job of an executor" in caplog.text
    assert of_request.result() == "written"


def test_a_pools_thread_does_not_belong_to_the_callback_that_caused_its_start(shop):
    engine, old = shop.engine(), shop.leader()
    shop.successor()
    has_started, is_done = threading.Event(), threading.Event()

    def tick():
        threads.submit(has_started.set)
        is_done.wait(60)

    with ThreadPoolExecutor(1) as threads, ThreadPoolExecutor() as callers:
        callers.submit(inside, old, tick)
        assert has_started.wait(60)
        outcome = threads.submit(attempt, engine).result()
        is_done.set()
    assert outcome == "written"


@pytest.mark.parametrize("end", [gen_server.stop, election.resign])
def test_a_graceful_end_keeps_the_term_for_a_job(shop, end):
    engine, old = shop.engine(), shop.leader()
    new, may_write = shop.candidate(), threading.Event()

    def bill():
        may_write.wait(60)
        write(engine)

    with ThreadPoolExecutor() as threads:
        job, (term,) = inside(old, threads.submit, bill), inside(old, current_terms)
        threads.submit(end, old)
        until(lambda: term.is_over)
        assert not leads(new)
        may_write.set()
        job.result()
    assert shop.invoices() == 1


@pytest.mark.parametrize("job", [Job, Green])
def test_a_thread_is_fenced_until_the_callback_that_started_it_returns(shop, job):
    requests, outcomes = queue.Queue(), queue.Queue()

    def serve():
        for function in iter(requests.get, None):
            outcomes.put(function())

    def ask(function):
        requests.put(function)
        return outcomes.get(timeout=60)

    def in_another_thread():
        found = []
        inner = threading.Thread(target=lambda: found.append(writer()))
        inner.start()
        inner.join()
        return found[0]

    def tick():
        shared.start()
        shop.expire()
        return ask(writer), ask(in_another_thread)

    writer = partial(attempt, shop.engine())
    shared, leader = threading.Thread(target=serve), shop.leader(job=job)
    assert inside(leader, process.blocking, tick) == ("refused", "refused")
    inside(leader, int)  # the earlier callback has now returned
    assert ask(writer) == "written"
    assert inside(leader, process.blocking, ask, writer) == "written"
    requests.put(None)
    shared.join()


@pytest.mark.parametrize(("error", "expected"), [(LeaseLost, "refused"), (KeyError, "written")])
def test_a_thread_stays_fenced_if_the_loss_of_the_term_has_ended_its_starter(shop, error, expected):
    engine, may_write, outcomes = shop.engine(), threading.Event(), queue.Queue()

    class Billing(Job):
        def handle_cast(self, request, state):
            threading.Thread(
                target=lambda: may_write.wait(60) and outcomes.put(attempt(engine))
            ).start()
            raise error("the starter ends")

    old = shop.leader(job=Billing)
    gen_server.cast(old, "bill")
    eventually(lambda: not process.alive(old))
    shop.successor()
    may_write.set()
    assert outcomes.get(timeout=60) == expected


def test_a_thread_stays_fenced_if_its_starter_is_interrupted(shop):
    engine, may_write, outcomes = shop.engine(), threading.Event(), queue.Queue()

    def listen():
        threading.Thread(
            target=lambda: may_write.wait(60) and outcomes.put(attempt(engine))
        ).start()
        outcomes.put("started")
        process.receive()

    tree = supervisor.start_link([supervisor.child_spec((Task, listen), election=shop.election())])
    assert outcomes.get(timeout=60) == "started"
    supervisor.stop(tree)
    shop.leader()
    may_write.set()
    assert outcomes.get(timeout=60) == "refused"


class Scheduler:
    """A thread that runs the functions of the test, as a scheduler runs its jobs."""

    def __init__(self):
        self.jobs, self.results = queue.Queue(), queue.Queue()
        self.thread = threading.Thread(target=self.serve, daemon=True)

    def serve(self):
        for job in iter(self.jobs.get, None):
            self.results.put(job())

    def start(self):
        if self.thread.ident is None:
            self.thread.start()

    def run(self, *call):
        self.jobs.put(partial(*call))
        return self.results.get(timeout=60)


@pytest.fixture
def scheduler():
    made = Scheduler()
    yield made
    made.jobs.put(None)
    made.thread.join(60)


def starting(start, runs_as="thread"):
    """Return a leader that calls a function in ``elected``."""

    class Starting(Job, green=runs_as == "green"):
        def elected(self, state, lease):
            process.blocking(start) if runs_as == "green" else start()
            super().elected(state, lease)

    class Async(Job):
        async def elected(self, state, lease):
            await asyncio.to_thread(start)
            super().elected(state, lease)

    return Async if runs_as == "async" else Starting


def elect_again(leader):
    earlier = inside(leader, lambda: current().term)

    def leads_again():
        process.send(earlier.elector, CheckHolder())  # the shop has turned the watches off
        return process.get("leads") and current().term is not earlier

    election.resign(leader)
    eventually(lambda: inside(leader, leads_again))


@pytest.mark.parametrize("runs_as", ["thread", "green", "async"])
def test_a_thread_of_elected_works_for_each_term_of_its_leader(shop, scheduler, runs_as):
    engine, old = shop.engine(), shop.leader(job=starting(scheduler.start, runs_as))
    assert scheduler.run(attempt, engine) == "written"
    new = shop.successor()
    assert scheduler.run(attempt, engine) == "refused"
    gen_server.stop(new)
    shop.expire()
    elect_again(old)
    assert scheduler.run(attempt, engine) == "written"
    gen_server.stop(old)
    shop.successor()
    assert scheduler.run(attempt, engine) == "refused"
    assert shop.invoices() == 2


def test_a_transaction_of_such_a_thread_does_not_pass_into_the_next_term(shop, scheduler):
    leader = shop.leader(job=starting(scheduler.start))
    connection = shop.closing(shop.engine().connect())

    def finish():
        with pytest.raises(LeaseLost, match="began in an earlier term"):
            connection.exec_driver_sql(INSERT)
        connection.rollback()
        connection.exec_driver_sql(INSERT)
        connection.commit()

    scheduler.run(connection.exec_driver_sql, "SELECT * FROM invoice")
    elect_again(leader)
    scheduler.run(finish)
    assert shop.invoices() == 1


def test_only_the_term_that_has_started_a_thread_is_blamed_for_it(shop, scheduler):
    leaders = [
        shop.leader(shop.election(name=f"beside {shop.name}")),
        shop.leader(job=starting(scheduler.start)),
    ]
    scheduler.run(int)
    terms = [inside(leader, current_terms)[0] for leader in leaders]
    other, own = (Leftovers(term, [scheduler.thread], (), 0)._living_threads() for term in terms)
    assert other == ([], [], [])
    assert own == ([f"the thread {scheduler.thread.name!r}"], [], [])


def test_a_job_that_brings_its_own_context_does_not_see_the_threads_term(shop, scheduler):
    engine = shop.engine()
    shop.leader(job=starting(scheduler.start))
    shop.successor()
    assert scheduler.run(contextvars.copy_context().run, attempt, engine) == "written"
    assert scheduler.run(attempt, engine) == "refused"


@pytest.mark.parametrize("place", ["child", "tree", "request"])
def test_a_thread_of_an_elected_childs_init_keeps_that_term(shop, scheduler, place):
    class Billing(Clerk, name="billing"):
        def init(self, arg):
            if place != "request":
                scheduler.start()
            return Ok(None)

    class Tree(Supervisor):
        def init(self, arg):
            return supervisor.init([Billing])

    child = supervisor.child_spec(Tree if place == "tree" else Billing, election=shop.election())
    engine, tree = shop.engine(), supervisor.start_link([child])
    first = eventually(lambda: process.whereis("billing"))
    inside(first, scheduler.start)
    assert scheduler.run(attempt, engine) == "written"
    election.resign(first)
    inside(eventually(lambda: (pid := process.whereis("billing")) != first and pid), int)
    assert scheduler.run(attempt, engine) == ("written" if place == "request" else "refused")
    supervisor.stop(tree)


def test_a_thread_of_an_elected_actors_on_start_keeps_that_term(shop, scheduler):
    pykka = pytest.importorskip("pykka")

    class Billing(pykka.ThreadingActor):
        def on_start(self):
            scheduler.start()

        def on_receive(self, message):
            return None

    actor = otpy.pykka_child(Billing, name="billing")
    child = supervisor.child_spec(actor, election=shop.election())
    engine, tree = shop.engine(), supervisor.start_link([child])
    first = eventually(lambda: process.whereis("billing"))
    gen_server.call(first, "started")
    assert scheduler.run(attempt, engine) == "written"
    election.resign(first)
    eventually(lambda: process.whereis("billing") not in (None, first))
    assert scheduler.run(attempt, engine) == "refused"
    supervisor.stop(tree)


def test_the_workers_of_pools_that_elected_opens_belong_to_no_term(shop):
    psycopg_pool = pytest.importorskip("psycopg_pool")
    terms_at_connect, pools = queue.Queue(), {}

    def open_pools():
        pools["threads"] = shop.cleanup.enter_context(ThreadPool(1))
        pools["executor"] = shop.cleanup.enter_context(ThreadPoolExecutor(1))
        pools["executor"].submit(int).result()
        connections = psycopg_pool.ConnectionPool(
            shop.server.url(),
            min_size=1,
            open=True,
            configure=lambda _: terms_at_connect.put(current_terms()),
        )
        shop.closing(connections)

    engine = shop.engine()
    shop.leader(job=starting(open_pools))
    shop.successor()
    assert terms_at_connect.get(timeout=60) == []
    assert pools["threads"].apply(attempt, [engine]) == "written"
    assert pools["executor"].submit(attempt, engine).result() == "written"


def test_web_requests_may_use_a_worker_that_anyio_has_started_for_a_lost_term(shop):
    to_thread = pytest.importorskip("anyio.to_thread")
    engine, context = shop.engine(), inside(shop.leader(), context_for_helper)
    shop.successor()

    async def bill():
        return await to_thread.run_sync(lambda: (threading.current_thread(), attempt(engine)))

    async def relay(outcomes):
        outcomes.put_nowait(await bill())
        await asyncio.Event().wait()

    async def serve():
        outcomes = asyncio.Queue()
        of_leader = asyncio.create_task(relay(outcomes), context=context)
        worker, outcome = await outcomes.get()
        of_leader.cancel()
        assert outcome == "refused"
        assert await bill() == (worker, "written")
        return worker

    with ThreadPoolExecutor(1) as threads:
        threads.submit(asyncio.run, serve()).result().join(60)  # anyio ends it when idle


def attempt_at(url):
    return attempt(
        create_engine(url.replace("postgresql", "postgresql+psycopg"), poolclass=NullPool)
    )


SPAWN = multiprocessing.get_context("spawn")
POOLS = {
    "ThreadPool": (partial(ThreadPool, 1), lambda pool, url: pool.map(attempt_at, [url])[0]),
    "Pool": (partial(SPAWN.Pool, 1), lambda pool, url: pool.apply(attempt_at, [url])),
    "ProcessPoolExecutor": (
        partial(ProcessPoolExecutor, 1, SPAWN),
        lambda pool, url: next(pool.map(attempt_at, [url])),
    ),
}


@pytest.mark.parametrize("kind", POOLS)
def test_other_pools_fence_the_jobs_of_a_term_and_no_others(shop, kind):
    (make, run), url = POOLS[kind], shop.server.url()
    with make() as pool:
        old = shop.leader()
        assert inside(old, run, pool, url) == "written"
        shop.successor()
        assert inside(old, run, pool, url) == "refused"
        assert run(pool, url) == "written"


def in_a_pool_of_processes(url):
    with ProcessPoolExecutor(1, SPAWN) as pool:
        return pool.submit(attempt_at, url).result()


def report_attempt(url, results):
    results.put(attempt_at(url))


def in_a_process(url, method="spawn"):
    context = multiprocessing.get_context(method)
    results = context.Queue()
    child = context.Process(target=report_attempt, args=(url, results))
    child.start()
    child.join(60)
    return results.get(timeout=60)


@pytest.mark.parametrize("run", [in_a_pool_of_processes, partial(in_a_process, method="fork")])
def test_isolated_code_passes_its_term_on_to_os_processes(shop, run):
    def in_isolated_task():
        return task.await_(task.async_(run, shop.server.url(), isolated=True), 60)

    old = shop.leader()
    assert inside(old, in_isolated_task) == "written"
    shop.successor()
    assert inside(old, in_isolated_task) == "refused"


def test_a_process_is_fenced_unless_it_is_the_worker_of_a_pool(shop):
    old, url = shop.leader(), shop.server.url()
    with inside(old, SPAWN.Pool, 1) as pool:
        shop.successor()
        assert inside(old, in_a_process, url) == "refused"
        assert pool.apply(attempt_at, [url]) == "written"
    assert shop.invoices() == 1


@pytest.mark.parametrize("backend", ["loky", "threading"])
def test_joblib_fences_the_jobs_that_it_submits_late(shop, backend):
    joblib = pytest.importorskip("joblib")
    loky = pytest.importorskip("joblib.externals.loky")
    shop.cleanup.callback(lambda: loky.get_reusable_executor(reuse=True).shutdown())

    def run():
        parallel = joblib.Parallel(2, backend, batch_size=1, pre_dispatch=1)
        return set(parallel(joblib.delayed(attempt_at)(shop.server.url()) for _ in range(6)))

    old = shop.leader()
    shop.successor()
    assert inside(old, run) == {"refused"}
    assert run() == {"written"}


def test_the_callback_of_a_job_is_fenced_and_its_refusal_ends_no_pool(shop):
    engine, old, may_finish = shop.engine(), shop.leader(), threading.Event()

    def bill(_):
        write(engine)

    with ThreadPoolExecutor(1) as threads, ThreadPool(1) as pool:
        inside(old, lambda: threads.submit(may_finish.wait, 60).add_done_callback(bill))
        inside(old, lambda: pool.apply_async(may_finish.wait, [60], callback=bill))
        inside(old, pool.apply_async, may_finish.wait, [60], {}, bill)
        shop.successor()
        may_finish.set()
        pool.apply_async(int, callback=bill).get(60)
    assert shop.invoices() == 1


def test_a_coroutine_that_a_job_hands_to_another_loop_is_fenced(shop):
    engine, old, loop = shop.engine(), shop.leader(), asyncio.new_event_loop()

    async def bill():
        return attempt(engine)

    def on_the_loop():
        return asyncio.run_coroutine_threadsafe(bill(), loop).result(60)

    with ThreadPoolExecutor(2) as threads:
        threads.submit(loop.run_forever)
        shop.successor()
        try:
            outcomes = inside(old, threads.submit, on_the_loop).result(), on_the_loop()
        finally:
            loop.call_soon_threadsafe(loop.stop)
    loop.close()
    assert outcomes == ("refused", "written")
