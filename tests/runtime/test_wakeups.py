"""A waiting thread sleeps at once, is woken when it can run, and never misses its wakeup."""

import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

from otpy import GenServer, Ok, Reply, gen_server, process, task
from otpy._runtime import _wakeups
from otpy._runtime._current import current
from otpy._runtime.process_state import REPLY, RUNNING
from otpy._runtime.source_lines import OTPY
from otpy._system import semaphores
from otpy.testing import eventually
from tests.helpers.free_threads import IS_FREE_THREADED, needs_free_threads

pytestmark = pytest.mark.otpy_leaves_processes
PATIENCE = 60.0  # seconds


@pytest.fixture(params=["semaphore", "queue"])
def lock(request):
    """A lock that is held, of each kind that free-threaded Python may use."""
    if request.param == "semaphore" and not semaphores.HAS_SEMAPHORES:
        pytest.skip("needs the semaphores of glibc")
    made = semaphores.Semaphore() if request.param == "semaphore" else _wakeups.QueueLock()
    assert made.acquire(False)
    return made


def test_each_release_ends_one_wait(lock):
    lock.release()
    lock.release()
    assert [lock.acquire(False) for _ in range(3)] == [True, True, False]


@pytest.mark.parametrize("timeout", [0, 1e-9, 0.001])
def test_a_wait_times_out(lock, timeout):
    assert not lock.acquire(timeout=timeout)
    lock.release()
    assert lock.acquire(timeout=timeout)


@pytest.mark.parametrize("timeout", [-1, threading.TIMEOUT_MAX])
def test_another_thread_ends_a_wait(lock, timeout):
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(lock.acquire, timeout=timeout)
        lock.release()
        assert waiting.result(PATIENCE)


@pytest.mark.linux
@pytest.mark.parametrize("timeout", [-1, PATIENCE])
def test_a_wait_runs_signal_handlers_and_goes_on(lock, timeout):
    signals, over = count(1), threading.Event()

    def release_at_the_third(*_):
        if next(signals) == 3:
            lock.release()

    def send_signals():
        while not over.wait(0.001):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGURG)

    before = signal.signal(signal.SIGURG, release_at_the_third)
    sender = threading.Thread(target=send_signals)
    sender.start()
    try:
        assert lock.acquire(timeout=timeout)
        assert next(signals) > 3
    finally:
        over.set()
        sender.join()
        signal.signal(signal.SIGURG, before)


def test_only_the_ordinary_build_sleeps_on_a_real_lock():
    assert isinstance(_wakeups.WakeupLock(), type(threading.Lock())) != IS_FREE_THREADED


@needs_free_threads
def test_a_queue_stands_in_for_a_missing_semaphore(monkeypatch):
    monkeypatch.setitem(sys.modules, semaphores.__name__, None)
    assert _wakeups.best_lock() is _wakeups.QueueLock


class Echo(GenServer):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Reply(request)

    def handle_cast(self, request, state):
        pass

    def handle_info(self, message, state):
        pass


def asleep(node, pid):
    """Return the record of a process as soon as the process waits."""
    proc = node.procs[pid]
    eventually(lambda: proc.waiting, timeout=PATIENCE)
    with proc.lock:
        return proc


def note_wakeups(proc):
    """Return a list that says, for each wakeup, whether the waker held the process's lock."""
    held, release = [], proc._wakeup_lock.release

    def noted():
        held.append(proc.lock._is_owned())
        release()

    proc._wakeup_lock.release = noted
    return held


@needs_free_threads
@pytest.mark.parametrize("max_queue", [None, 10])
@pytest.mark.parametrize("green", [False, True])
@pytest.mark.parametrize("send", [gen_server.call, gen_server.cast, process.send])
def test_a_server_is_woken_after_its_lock_is_free(node, send, green, max_queue):
    server = gen_server.start(Echo, None, max_queue=max_queue)
    held = note_wakeups(asleep(node, server))
    task.await_(task.async_(send, server, "hello", green=green), PATIENCE)
    assert held == [False]


@needs_free_threads
def test_a_caller_is_woken_after_its_lock_is_free(node):
    class Late(Echo):
        def handle_call(self, request, from_, state):
            return Reply(note_wakeups(asleep(node, from_.pid)))

    assert gen_server.call(gen_server.start(Late, None), None, PATIENCE) == [False]


@needs_free_threads
def test_code_that_interrupts_a_send_can_wait_for_its_effect(node):
    """A signal handler or a destructor may run while the wakeup is still deferred."""
    me, answers = process.self_pid(), []
    receiver = process.spawn(lambda: process.send(me, process.receive()))
    proc = asleep(node, receiver)

    def interrupt(frame, event, arg):
        if proc.waiting == RUNNING and frame.f_code.co_filename.startswith(OTPY):
            sys.setprofile(None)
            answers.append(process.receive(str, timeout=PATIENCE))

    sys.setprofile(interrupt)
    try:
        process.send(receiver, "hello")
    finally:
        sys.setprofile(None)
    assert answers == ["hello"]


@needs_free_threads
def test_a_wait_gives_back_the_late_wakeup_of_the_wait_that_it_interrupted(node):
    def wait():
        me = current()
        me.park(REPLY, None)
        return me.waiting, me._wakeup_lock.acquire(False)

    waiter = task.async_(wait)
    asleep(node, waiter.pid)._wakeup_lock.release()  # without marking this wait as woken
    assert task.await_(waiter, PATIENCE) == (RUNNING, True)
