"""The thread that writes for all Raft members of a node.

While the disk syncs, further writes queue up, and all of them go to the disk with one next sync.
When a write is there, this thread sends what it promises, which saves a change of threads, and
notifies the member. Other work on the store, such as a new member, keeps its place among the
writes.

While the disk is full, the writes wait and are tried again. After any other error the store is not
used again, and its members end, because nobody knows what the disk has.
"""

import logging
import queue
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from otpy._runtime._current import current_or_none
from otpy._runtime.delivery import Together
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.scheduler import start_thread
from otpy._runtime.spawning import spawn
from otpy.ra._errors import DiskFull, RaftStoreError
from otpy.ra._machines.messages import Message
from otpy.ra._machines.state import Write
from otpy.ra._store import Store
from otpy.terms.pid import Pid

LOG = logger("otpy.ra")
MAX_WRITES = 512  # writes in one transaction
FULL_DISK_RETRY = 0.2  # seconds between two tries while the disk is full
CHECK_INTERVAL = 1.0  # seconds after which a waiting process checks that the thread still runs


@dataclass(frozen=True, slots=True)
class StoreFailed:
    """Notify a member that its store cannot be used any more."""

    why: str


class WriteRequest(msgspec.Struct):
    """A write of a member.

    The thread of the disk calls ``send`` with each message that the write promises, and then
    ``done`` with the number of the write.
    """

    pid: Pid
    cluster: str
    write: Write
    send: Callable[[str, Message], None]
    done: Callable[[int], None]

    def keep_promises(self) -> None:
        for promise in self.write.promises:
            self.send(promise.to, promise.message)


class SimulatedWorker:
    """A process that stands in for a thread, because a simulation has none."""

    def __init__(self, run: Callable[[], None]) -> None:
        self._ended = threading.Event()
        spawn(self._body, run)

    def _body(self, run: Callable[[], None]) -> None:
        try:
            run()
        finally:
            self._ended.set()

    def is_alive(self) -> bool:
        return not self._ended.is_set()

    def join(self, timeout: float | None = None) -> None:
        """Wait until the function has returned. A node that stops has ended its process already."""
        me = current_or_none()
        if me is not None and me.alive and me.node.state == "running":
            self._ended.wait(timeout)


Work = Callable[[], None]


class Disk:
    """The writer of one store. ``notify`` puts a message into a process's mailbox.

    ``problem`` is reported while the disk is full.
    """

    def __init__(
        self, store: Store, notify: Callable[[Pid, Any], None], problem: Problem | None = None
    ) -> None:
        self.store, self.notify, self.problem = store, notify, problem
        self.full = False
        self.failed = ""
        self._queue: queue.SimpleQueue[WriteRequest | Work | None] = queue.SimpleQueue()
        self._waiting: list[WriteRequest] = []
        self._thread: threading.Thread | SimulatedWorker
        if (me := current_or_none()) is not None and me.node.simulated:
            self._thread = SimulatedWorker(self._run)
        else:
            self._thread = threading.Thread(target=self._run, name="otpy-ra-disk", daemon=True)
            start_thread(self._thread)

    def write(self, order: WriteRequest) -> None:
        """Carry out a write; a member whose write fails gets ``StoreFailed``."""
        self._queue.put(order)

    def ask(self, work: Callable[[], Any]) -> Any:
        """Use the store on its thread, and wait for the result. Raises what ``work`` raises.

        Raises ``RaftStoreError`` if the thread has ended, and the store is closed.
        """
        results: queue.SimpleQueue[Any] = queue.SimpleQueue()

        def run() -> None:
            try:
                results.put(work())
            except Exception as error:  # noqa: BLE001 - the caller gets it
                results.put(error)

        self._queue.put(run)
        while True:
            runs = self._thread.is_alive()
            try:
                result = results.get(timeout=CHECK_INTERVAL)
            except queue.Empty:
                if not runs:
                    raise RaftStoreError("the store is closed") from None
                continue
            if isinstance(result, Exception):
                raise result
            return result

    def delete(self, cluster: str, whole: bool) -> None:
        """Delete a member, and what it still wants to write: a new one may get its name."""

        def work() -> None:
            self._waiting = [order for order in self._waiting if order.cluster != cluster]
            self.store.delete(cluster, whole)

        self.ask(work)

    def stop(self, timeout: float | None = 5.0) -> None:
        """Write what waits, close the store and end the thread."""
        self._queue.put(None)
        self._thread.join(timeout)

    # The thread.

    def _run(self) -> None:
        going = True
        while going:
            going = self._take()
            self._write()
        self.store.close()

    def _take(self) -> bool:
        """Take what has queued up, up to the next piece of other work."""
        try:
            item = self._queue.get(timeout=FULL_DISK_RETRY if self.full else None)
        except queue.Empty:
            return True
        while True:
            if item is None:
                return False
            if not isinstance(item, WriteRequest):
                self._write()
                item()
                return True
            self._waiting.append(item)
            if self._queue.empty() or len(self._waiting) >= MAX_WRITES:
                return True
            item = self._queue.get()

    def _set_full(self, error: DiskFull | None) -> None:
        self.full = error is not None
        if self.problem is None:
            return
        if error is None:
            self.problem.clear("the disk has space again; the Raft members of this node go on")
        else:
            text = f"{error}; Raft refuses new commands here until there is space"
            self.problem.report(text, logging.ERROR)

    def _write(self) -> None:
        waiting = self._waiting
        if not waiting:
            self._set_full(None)  # the member whose writes waited may have been deleted
            return
        try:
            if self.failed:
                raise RaftStoreError(self.failed)
            self.store.write([(order.cluster, order.write) for order in waiting])
        except DiskFull as error:
            self._set_full(error)
            return
        except Exception as error:  # noqa: BLE001 - the members end by it
            if not self.failed:
                LOG.critical("the Raft members of this node end: %s", error)
            self.failed = str(error)
            for pid in {order.pid for order in waiting}:
                self.notify(pid, StoreFailed(self.failed))
            waiting.clear()
            return
        if self.full:
            self._set_full(None)
        if len(waiting) == 1:
            waiting[0].keep_promises()
            waiting[0].done(waiting[0].write.number)
        else:
            with Together():
                for order in waiting:
                    order.keep_promises()
            for order in {order.pid: order for order in waiting}.values():
                order.done(order.write.number)
        waiting.clear()
        self.store.note_progress()
