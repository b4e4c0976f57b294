"""The warning about an asyncio task that outlives the crash of the async server that created it.

Nothing is cancelled, because the task may belong to a client that other code shares. Each task has
a copy of its creator's context, which leads to the dead process.

A search visits all tasks of an event loop. So one search serves all servers that have crashed since
the last one, and the pause between two searches grows with the time that they take.
"""

import weakref
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from otpy._runtime._mistakes import may_warn, warn_once
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from otpy._runtime.node import Node

LOG = logger("otpy.gen_server")
GRACE = 1.0  # seconds after a crash in which a task may still end by itself
PAUSE_FACTOR = 100  # the pause after a search is this many times the search's duration
LONGEST_PAUSE = 30.0  # seconds
WARNING = (
    "{server} has crashed or was killed, but {task}, which it created with asyncio, is still "
    "running, and a restarted server may create another. Start such work with task.start_link, so "
    "that it ends with the server. If the task belongs to a client that the program shares, such "
    "as a connection pool, it is harmless, and you can ignore this warning"
)


class Crashed(NamedTuple):
    """A server that has crashed. If its record has been freed, no task refers to it any more."""

    proc: "weakref.ref[Process]"
    title: str
    at: float


class StrayTasks:
    """For each event loop of a node, the crashed servers whose tasks are yet to be searched for."""

    def __init__(self) -> None:
        self._lock = RLock()
        self._pending: weakref.WeakKeyDictionary[AbstractEventLoop, list[Crashed]] = (
            weakref.WeakKeyDictionary()
        )
        self._pause = GRACE

    def watch(self, dead: Process, title: str, loop: "AbstractEventLoop") -> None:
        """Have the tasks of a server searched for later. Any thread may call this."""
        node = dead.node
        if may_warn(node, "stray_asyncio_task", title):
            self._add(node, loop, [Crashed(weakref.ref(dead), title, node.clock.now())])

    def _add(self, node: "Node", loop: "AbstractEventLoop", crashed: list[Crashed]) -> None:
        with self._lock:
            is_first = loop not in self._pending
            self._pending.setdefault(loop, []).extend(crashed)
        if is_first:
            node.timers.call_later(self._pause, partial(self._hand_to_loop, node, loop))

    def _hand_to_loop(self, node: "Node", loop: "AbstractEventLoop") -> None:
        with suppress(RuntimeError):  # the loop is closed, so its tasks no longer run
            loop.call_soon_threadsafe(self._search, node, loop, context=Context())

    def _search(self, node: "Node", loop: "AbstractEventLoop") -> None:
        from otpy._runtime.tasks import tasks_and_creators  # that module imports this one

        began = node.clock.now()
        with self._lock:
            pending = self._pending.pop(loop)
        due = {one.proc(): one.title for one in pending if began - one.at >= GRACE}
        due.pop(None, None)
        if due and node.readiness.phase != "stopping":
            for task, creator in tasks_and_creators():
                if (title := due.get(creator)) is not None:
                    text = WARNING.format(server=title, task=task)
                    warn_once(node, "stray_asyncio_task", text, LOG, subject=title)
            pause = PAUSE_FACTOR * (node.clock.now() - began)
            self._pause = min(max(GRACE, pause), LONGEST_PAUSE)
        if recent := [one for one in pending if began - one.at < GRACE]:
            self._add(node, loop, recent)
