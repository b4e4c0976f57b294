"""A task that ends at the moment when its owner shuts it down."""

import threading

from otpy import process, task
from otpy._runtime._current import current
from otpy.testing import eventually


def test_shutdown_waits_for_the_reason_of_a_task_that_has_just_ended(node, monkeypatch):
    process.flag(trap_exit=True)
    owner, emit = current(), type(node.delivery).emit
    threads, ended, over = [], threading.Event(), threading.Event()

    def late(delivery, effects):
        if threading.current_thread() in threads and not ended.is_set() and effects:
            ended.set()
            eventually(lambda: over.is_set() or (asks.is_set() and owner.waiting))
        emit(delivery, effects)

    def body():
        threads.append(threading.current_thread())
        process.exit("enough")

    asks = threading.Event()
    monkeypatch.setattr(type(node.delivery), "emit", late)
    started = task.async_(body)
    assert ended.wait(30)
    asks.set()
    try:
        assert task.shutdown(started) == task.Exited("enough")
    finally:
        over.set()
