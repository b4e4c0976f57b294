"""Isolated code that uses the worker processes of a library, and the jobs of those workers.

This module does not import otpy, because each spawned worker imports it. So a journal is a path.
"""

import functools
import multiprocessing
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.managers import SyncManager
from multiprocessing.pool import Pool, ThreadPool

WORKERS = 2
KEPT = []  # keeps objects open until the exit


def write(journal, line):
    with open(journal, "a") as file:
        file.write(f"{line}\n")


def ready(journal):
    write(journal, f"ready {os.getpid()}")


def await_allowance(journal):
    while not os.path.exists(f"{journal}.go"):
        time.sleep(0.01)


def main(use, method, journal, job):
    try:
        use(multiprocessing.get_context(method), journal, job)
    finally:
        write(journal, "finally")


# The jobs. Each reports once that it is ready for the stop.


def idle(journal):
    ready(journal)


def busy(journal):
    ready(journal)
    await_allowance(journal)


def runs_program(journal):
    subprocess.run(["sh", "-c", 'echo "ready $$" >> "$0"; exec sleep 600', journal], check=False)


def runs_script(script, journal):
    subprocess.run(["sh", "-c", script, journal], check=False)


def starts_a_tracker(journal):
    KEPT.append(multiprocessing.get_context("spawn").Lock())
    busy(journal)


def finishes(journal):
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGUSR1):
        signal.signal(number, lambda got, _: write(journal, signal.Signals(got).name))
    busy(journal)
    write(journal, "clean")


def finishes_and_exits(journal):
    finishes(journal)
    os._exit(0)


def cleans_up(journal):
    try:
        busy(journal)
    except KeyboardInterrupt:
        write(journal, "SIGINT")
        await_allowance(journal)
        write(journal, "clean")
        raise


# The uses of a library. Each reports once that it is ready for the stop, too.


def code_is_ready(journal):
    write(journal, f"ready {os.getpid()} code")


def waits(journal):
    code_is_ready(journal)
    time.sleep(600)


def feeds(pool, journal, job, jobs=WORKERS):
    result = pool.map_async(job, [journal] * jobs, chunksize=1)
    if job is idle:
        result.get()
    waits(journal)


def pool_in_with(context, journal, job):
    with context.Pool(WORKERS + 1) as pool:  # an idle worker holds the lock of the queue
        feeds(pool, journal, job)


def pool_with_queue(context, journal, job):
    with context.Pool(WORKERS) as pool:
        feeds(pool, journal, job, jobs=10)


def pool_left_open(context, journal, job):
    KEPT.append(context.Pool(WORKERS + 1))
    feeds(KEPT[-1], journal, job)


def pool_joined(context, journal, job):
    pool = context.Pool(WORKERS + 1)
    try:
        feeds(pool, journal, job)
    finally:
        open(f"{journal}.go", "w").close()  # ``join`` waits for the jobs
        pool.close()
        pool.join()


def pool_recycled(context, journal, job):
    with context.Pool(WORKERS + 1, maxtasksperchild=1) as pool:
        pool.map_async(job, [journal] * WORKERS, chunksize=1)
        pool.map_async(abs, range(10_000), chunksize=1)
        waits(journal)


def pool_with_unrecorded_worker(context, journal, job):
    """The pool records its second worker only when the stop has had to wait for something."""

    def stop_is_waiting(seconds):
        if threading.current_thread() is threading.main_thread():
            waiting.set()
        sleep(seconds)

    class Slow(context.Process):
        def start(self):
            super().start()
            if threading.current_thread() is not threading.main_thread():
                waiting.wait()

    class SlowPool(Pool):
        Process = staticmethod(lambda _, **options: Slow(**options))

    waiting = threading.Event()
    sleep, time.sleep = time.sleep, stop_is_waiting
    with SlowPool(1, maxtasksperchild=1, context=context) as pool:
        pool.apply(abs, [1])
        result = pool.apply_async(job, [journal])
        try:
            code_is_ready(journal)
            sleep(600)
        finally:
            open(f"{journal}.go", "w").close()
            result.get()


def pause_until_signal(journal):
    """Return a function whose first call reports that the code is ready, and awaits a signal."""
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)

    @functools.cache
    def pause():
        code_is_ready(journal)
        os.read(signals, 1)

    return pause


def pool_stopped_in_a_fork(context, journal, job):
    """A hook of a fork cannot raise, so the code would go on with a pool that has lost a worker."""
    os.register_at_fork(after_in_parent=pause_until_signal(journal))
    with context.Pool(1, job, [journal]):
        time.sleep(600)


def manager_that_never_starts(context, journal, job):
    code_is_ready(journal)
    SyncManager(ctx=context).start(job, [journal])


def one_pool_worker(context, journal, job):
    with context.Pool(1) as pool:
        feeds(pool, journal, job, jobs=1)


def submits(workers, journal, job, jobs):
    futures = [workers.submit(job, journal) for _ in range(jobs)]
    if job is idle:
        for future in futures:
            future.result()
    waits(journal)


def executor(context, journal, job, jobs=WORKERS):
    with ProcessPoolExecutor(WORKERS, context) as workers:
        submits(workers, journal, job, jobs)


def executor_with_queue(context, journal, job):
    executor(context, journal, job, jobs=10)


def executor_recycled(context, journal, job):
    with ProcessPoolExecutor(WORKERS, context, max_tasks_per_child=1) as workers:
        submits(workers, journal, job, jobs=10)


def executor_left_open(context, journal, job):
    KEPT.append(ProcessPoolExecutor(WORKERS, context))
    submits(KEPT[-1], journal, job, jobs=10)


def executor_stopped_in_submit(context, journal, job):
    with ProcessPoolExecutor(WORKERS, context) as workers:
        workers.submit(job, journal)
        workers.submit(idle, journal).result()
        workers._adjust_process_count = pause_until_signal(journal)
        workers.submit(abs, 1)
        raise AssertionError("the code has not been interrupted")


def one_executor_worker(context, journal, job):
    KEPT.append(ProcessPoolExecutor(1, context))
    submits(KEPT[-1], journal, job, jobs=1)


def joblib_pool(backend, journal, job):
    from joblib import Parallel, delayed

    if job is not idle:
        code_is_ready(journal)
    with Parallel(WORKERS, backend) as parallel:
        parallel([delayed(job)(journal)] * 10)
        waits(journal)


def joblib_loky(_, journal, job):
    joblib_pool("loky", journal, job)


def own_processes(context, journal, job):
    for daemon in (True, False):
        context.Process(target=job, args=[journal], daemon=daemon).start()
    waits(journal)


def own_daemon(context, journal, job):
    context.Process(target=job, args=[journal], daemon=True, name="ForkPoolWorker-1").start()
    waits(journal)


def own_daemon_beside_pools(context, journal, job):
    with context.Pool(1), ThreadPool(1):
        own_daemon(context, journal, job)


def manager(context, journal, job):
    with context.Manager() as server:
        KEPT.append(server.dict())
        pool_in_with(context, journal, job)


def manager_left_open(context, journal, job):
    KEPT.append(context.Manager().dict())
    own_processes(context, journal, job)
