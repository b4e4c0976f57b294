"""The thread that calls log handlers for shared threads: who waits for it waits for all calls."""

import threading
import time

from otpy._runtime import handlers
from otpy._runtime.handlers import HandlerThread


def test_a_call_that_was_taken_but_has_not_begun_is_waited_for(monkeypatch):
    taken, go, done = threading.Event(), threading.Event(), threading.Event()

    class Time:
        """The clock that is read between the two."""

        @staticmethod
        def monotonic():
            if threading.current_thread().name == "handlers":
                taken.set()
                go.wait(5)
            return time.monotonic()

    monkeypatch.setattr(handlers, "clocks", Time)
    thread = HandlerThread("handlers")
    thread._put(done.set)
    assert taken.wait(5)
    assert not thread.settle(0.01)
    go.set()
    assert thread.settle(5)
    assert done.is_set()
