"""Lists the places outside its server to which an ``init`` may have given its state.

An ``init`` that calls ``handed_over`` gets the real state at every start, so it can pass that state
to a timer or a task. ``first_state.py`` searches these places, because a copy would cut them off.
"""

import sys
import threading
import weakref
from contextvars import ContextVar
from itertools import islice, takewhile
from typing import Any

from otpy.horde._key.state_warnings import own_classes
from otpy.runtime.mailbox import queued
from otpy.runtime.process_state import Process
from otpy.terms.values import is_hashable, type_of

MAX_THREADS = 20  # other servers may start many threads while one ``init`` runs


class _Mark:
    """Stays alive while a copy of the context of ``init`` exists, as each asyncio task has one.

    Finding these tasks takes a pass over all tasks of the event loop. The mark shows when there is
    no need for that.
    """


_MARK: ContextVar[_Mark | None] = ContextVar("otpy_init", default=None)


class GivenAway:
    """Watches one ``init``, from its call of ``handed_over`` on."""

    def __init__(self, proc: Process, server: object, key: Any) -> None:
        self._proc = proc
        self._server = server
        self._key = key
        # An entry that exists already is a template whose name happens to be the server's key.
        self._templates = {id(one): one for one in self._entries()}
        mark = _Mark()
        self._mark = weakref.ref(mark)
        if proc.kind == "async":
            _MARK.set(mark)

    def places(self) -> dict[str, list[Any]]:
        """Return the objects in each place, after ``init`` has returned."""
        proc = self._proc
        linked = [proc.node.procs.get(pid) for pid in list(proc.links or ())]
        started = [one for one in linked if one is not None and one.pid.number > proc.pid.number]
        return {
            "a message to itself": [*proc.node.timers.own_messages(proc.pid), *queued(proc)],
            "the process dictionary": list((proc.dictionary or {}).values()),
            "a linked process": [(one.fn, one.args) for one in started],
            "a thread": _later_threads() if proc.kind == "thread" else [],
            "an asyncio task": self._coroutines() if proc.kind == "async" else [],
            "a global dict": [one for one in self._entries() if id(one) not in self._templates],
        }

    def _entries(self) -> list[Any]:
        """Return what the dicts of the server's classes and modules have under its key."""
        if not is_hashable(self._key):
            return []
        return [one.get(self._key) for one in variables_of(self._server) if type_of(one) is dict]

    def _coroutines(self) -> list[Any]:
        from otpy.runtime.tasks import TaskProcess

        _MARK.set(None)
        if self._mark() is None or not isinstance(self._proc, TaskProcess):
            return []
        return self._proc.coroutines()


def owners_of(server: object) -> list[object]:
    """Return a server's own classes and their modules."""
    classes = own_classes(server)
    return [*classes, *filter(None, (sys.modules.get(one.__module__) for one in classes))]


def variables_of(server: object) -> list[Any]:
    """Return the values of the attributes of a server's own classes and their modules."""
    return [one for owner in owners_of(server) for one in vars(owner).copy().values()]


def _later_threads() -> list[dict[str, Any]]:
    """Return the attributes of the threads that have started after the current one."""
    current = threading.current_thread()
    later = takewhile(lambda one: one is not current, reversed(threading.enumerate()))
    return [vars(one).copy() for one in islice(later, MAX_THREADS)]
