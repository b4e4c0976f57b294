"""Resources that belong to a process and are closed when it ends, as Erlang's ports are.

A process that is ended from outside cannot close its resources itself, so otpy does. Three rules:

- Sockets are shut down as part of the death, before links and monitors fire.
- Nothing is closed while the body, or work done elsewhere for it, may be using it. The exception is
  a socket whose shutdown wakes nobody: see ``_system/socket_waits.py``.
- The lock of this module may be taken under a process record's lock. No lock is taken under it.
"""

import socket
import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

import msgspec

from otpy._runtime._current import (
    TASK_PROCESS,
    THREAD,
    current,
    current_or_none,
    running_loop,
    why_no_threads,
)
from otpy._runtime.arguments import check_function, checked_pid
from otpy._runtime.logger import logger
from otpy._runtime.marks import uninterrupted
from otpy._runtime.process_state import Process, is_task
from otpy._runtime.reports import with_report
from otpy._runtime.scheduler import GreenProcess
from otpy._system import socket_waits
from otpy._system.sockets import lingers
from otpy._system.thread_locks import RLock
from otpy.terms.awaitables import is_awaitable, is_coroutine, is_coroutine_function
from otpy.terms.errors import BadArgument, NoProcess
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import CalledBack

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.tasks import TaskProcess


# Closing a resource, and the report if that fails.
#
# ``close`` is user code. It runs without locks and, outside simulations, on no scheduler. It runs
# as the owner while that lives and as a process of its own afterwards, so it may call otpy.
# Whatever it raises, the other resources are closed and the owner ends. Only a plain socket that
# has been shut down is closed directly where its owner's end is handled.

CLOSE_LOG = logger("otpy.process")
LOG = logger("otpy.node")
FEW_RESOURCES = 16  # resources of a process before closed sockets among them are dropped


class OwnedResource(msgspec.Struct, frozen=True, eq=False):
    """A resource and its close function; ``plain``: a socket that its own ``close`` closes."""

    resource: Any
    close: Callable[[], Any]
    plain: bool = False

    @property
    def over(self) -> bool:
        if not isinstance(self.resource, socket.socket):
            return False
        return socket.socket.fileno(self.resource) == -1

    @property
    def quick(self) -> bool:
        """True if closing it, after ``shut_down``, neither runs user code nor blocks."""
        return self.plain and not lingers(self.resource)

    def shut_down(self) -> None:
        if isinstance(self.resource, socket.socket):
            try:
                # Not a subclass's method: user code must not run where a death is handled.
                socket.socket.shutdown(self.resource, socket.SHUT_RDWR)
            except OSError:
                pass  # it is not connected, or closed already


def close(proc: "Process", owned: OwnedResource) -> None:
    """Close one resource on this thread, as its owner or, if that is dead, as a new process."""
    if owned.plain:
        close_here(proc, owned)
        return
    before = THREAD.proc
    stand_in = None if proc.alive else proc.node.implicit()
    THREAD.proc = stand_in or proc
    try:
        close_here(proc, owned)
    finally:
        THREAD.proc = before
        if stand_in is not None:
            stand_in.end("normal")


@uninterrupted
def close_here(proc: "Process", owned: OwnedResource) -> None:
    try:
        result = owned.close()
        if is_coroutine(result):
            result.close()
            raise BadArgument(
                f"{shown(owned.close)} gave a coroutine; only an async process awaits it"
            )
    except BaseException as error:  # not even an exit may keep the rest open or the owner alive
        report(proc, owned, error)
        if isinstance(error, KeyboardInterrupt):
            raise  # Ctrl-C is for the program, not for this resource


async def close_in_task(proc: "TaskProcess", owned: OwnedResource) -> None:
    """Close one resource in a task of the owner's loop; await the result if it is awaitable."""
    stand_in = None
    if not proc.alive:
        node = proc.node
        stand_in = type(proc)(node, node.new_pid(), None, (), proc.loop)
        node.procs[stand_in.pid] = stand_in
    token = TASK_PROCESS.set(stand_in or proc)
    try:
        result = owned.close()
        if is_awaitable(result):
            await result
    except BaseException as error:  # a cancellation, too: the rest must be closed
        report(proc, owned, error)
        if isinstance(error, KeyboardInterrupt):
            raise  # Ctrl-C is for the program, not for this resource
    finally:
        TASK_PROCESS.reset(token)
        if stand_in is not None:
            stand_in.end("normal")


def report(proc: "Process", owned: OwnedResource, error: BaseException) -> None:
    CLOSE_LOG.error(
        "%r, which belonged to %r, could not be closed",
        owned.resource,
        proc.name or proc.pid,
        exc_info=(type(error), error, error.__traceback__),
        extra=with_report(
            {
                "label": "close_failed",
                "pid": proc.pid,
                "registered_name": proc.name,
                "resource": owned.resource,
                "error": error,
            }
        ),
    )


def later(proc: "TaskProcess", work: Callable[[], Any], keep: set[Any]) -> bool:
    """Start the coroutine ``work()`` on the loop of ``proc``; return False if that is closed."""

    def begin() -> None:
        task = proc.loop.create_task(work())
        keep.add(task)  # a loop holds its tasks weakly
        task.add_done_callback(keep.discard)

    if running_loop() is proc.loop:
        begin()
        return True
    try:
        proc.loop.call_soon_threadsafe(begin)
    except RuntimeError:
        return False  # the loop is closed: no task is left that a close on a thread could disturb
    return True


class _ProcessResources(dict[int, OwnedResource]):
    """The resources of one process by ``id``, in the order in which it came to own them."""

    prune_at = FEW_RESOURCES


def _raise(error: BaseException) -> NoReturn:
    raise error


class ResourceTable:
    def __init__(self, node: "Node") -> None:
        self._node = node
        self._lock = RLock()  # a signal handler may run while it is held
        self._idle = threading.Condition(self._lock)
        self.table: dict[Pid, _ProcessResources] = {}
        self._owners: dict[int, Pid] = {}
        self._offloads: dict[Pid, int] = {}  # jobs under way elsewhere, by the process that waits
        self._ended: dict[Pid, Process] = {}  # dead owners whose resources wait for those jobs
        self._closing: set[Any] = set()  # jobs on the pool
        self._tasks: set[Any] = set()

    # Ownership.

    def add(self, proc: "Process", owned: OwnedResource) -> bool:
        """Make ``proc`` the owner; return False, without effect, if it is dead.

        Raises ``BadArgument`` if the resource has an owner.
        """
        with self._lock:
            owner = self._owners.get(id(owned.resource))
            if owner is not None:
                raise BadArgument(f"own({shown(owned.resource)}): it belongs to {owner!r} already")
            self._put(proc.pid, owned)
            # Checked after the entry: an earlier death is seen here, and a later one finds the
            # resource.
            if not proc.alive:
                self._remove(proc.pid, owned.resource)
            return proc.alive

    def _put(self, pid: Pid, owned: OwnedResource) -> None:
        held = self.table.get(pid)
        if held is None:
            held = self.table[pid] = _ProcessResources()
        elif len(held) >= held.prune_at:
            # A server that opens and closes sockets all its life must not keep them all.
            for one in [one for one in held.values() if one.over]:
                self._remove(pid, one.resource)
            self.table[pid] = held  # ``_remove`` drops it with its last resource
            held.prune_at = max(FEW_RESOURCES, 2 * len(held))
        held[id(owned.resource)] = owned
        self._owners[id(owned.resource)] = pid

    def _remove(self, pid: Pid, resource: object) -> OwnedResource:
        held = self.table[pid]
        owned = held.pop(id(resource))
        if not held:
            del self.table[pid]
        del self._owners[id(resource)]
        return owned

    def _check(self, what: str, pid: Pid, resource: object) -> None:
        owner = self._owners.get(id(resource))
        if owner != pid:
            whose = "nobody" if owner is None else repr(owner)
            raise BadArgument(f"{what}({shown(resource)}): it belongs to {whose}, not to {pid!r}")

    def drop(self, pid: Pid, resource: object) -> None:
        with self._lock:
            self._check("disown", pid, resource)
            self._remove(pid, resource)

    def give(self, pid: Pid, resource: object, other: Pid) -> None:
        """Transfer a resource to ``other``. Raises ``BadArgument`` and ``NoProcess``."""
        with self._lock:
            self._check("controlling_process", pid, resource)
            target = self._node.procs.get(other)
            if target is not None:
                _check_can(self.table[pid][id(resource)].close, target, "controlling_process")
                owned = self._remove(pid, resource)
                self._put(other, owned)
                if target.alive:
                    return
                self._put(pid, self._remove(other, resource))
            raise NoProcess(f"{shown(other)} is not alive: {shown(resource)} stays with {pid!r}")

    def _latest(self, pid: Pid, but_sockets: bool = False) -> OwnedResource | None:
        """Remove and return the latest resource, leaving plain sockets if ``but_sockets``."""
        with self._lock:
            held = self.table.get(pid) or _ProcessResources()
            for owned in reversed(held.values()):
                if not (but_sockets and owned.plain):
                    return self._remove(pid, owned.resource)
        return None

    # Work done elsewhere for a process, which may use the resources of that process.

    def offload_begins(self, pid: Pid) -> bool:
        """Count a job for an owner; return whether ``offload_over`` must be called after it."""
        with self._lock:
            if pid not in self.table:
                return False
            self._offloads[pid] = self._offloads.get(pid, 0) + 1
            return True

    def offload_over(self, pid: Pid) -> None:
        """End a job; after the last one of a dead owner, close the owner's resources."""
        with self._lock:
            left = self._offloads.pop(pid) - 1
            if left:
                self._offloads[pid] = left
                return
            proc = self._ended.pop(pid, None)
        if proc is not None:
            self._body_is_over(proc)

    def _waits(self, proc: "Process") -> bool:
        with self._lock:
            waits = proc.pid in self._offloads
            if waits:
                self._ended[proc.pid] = proc
            return waits

    # The end of an owner.

    def owner_died(self, proc: "Process") -> None:
        """Handle the death of a process: shut down its sockets before links and monitors fire.

        Called by the owner of the process record, under the record's lock if it has one. The
        sockets of a parked body are also closed, because it is in no system call. The rest is
        closed when the body has ended.
        """
        held = self.shut_down_sockets(proc)
        if not held:
            return
        if self._has_crashed():
            self._close_parked(proc.pid, held)
            while self._latest(proc.pid) is not None:
                pass  # forget the rest, as if the OS process had ended
            return
        if proc.kind == "async":
            return
        if proc.kind == "green":
            if not self._waits(proc):
                self._body_is_over(proc)
        elif proc.waiting and proc.pid not in self._offloads:
            self._close_parked(proc.pid, held)

    def shut_down_sockets(self, proc: "Process") -> list[OwnedResource]:
        """Shut down the sockets of a process; return all its resources, the latest first."""
        with self._lock:
            held = list((self.table.get(proc.pid) or _ProcessResources()).values())[::-1]
            is_in_loop = proc.kind == "async" and proc.pid not in self._offloads
        for owned in held:
            if isinstance(owned.resource, socket.socket):
                socket_waits.interrupt(owned.resource, is_in_loop=is_in_loop)
        return held

    def _has_crashed(self) -> bool:
        """True for a simulated node that was stopped from outside, where no user code may run."""
        node = self._node
        return node.simulated and (node.state == "stopped" or THREAD.sched is not node.user)

    def _close_parked(self, pid: Pid, held: list[OwnedResource]) -> None:
        """Close sockets, maybe under the record's lock; the owner's thread reports failures."""
        for owned in held:
            if not owned.quick:
                continue
            with self._lock:
                self._remove(pid, owned.resource)
            try:
                owned.close()
            except OSError as error:
                with self._lock:
                    self._put(pid, OwnedResource(owned.resource, partial(_raise, error)))

    def _body_is_over(self, proc: "Process") -> None:
        """Close the resources of a process without a thread: sockets here, the rest on the pool."""
        if is_task(proc) and proc.kind == "async":
            self.task_ended(proc)
            return
        rest: list[OwnedResource] = []
        while (owned := self._latest(proc.pid)) is not None:
            if owned.quick:
                close(proc, owned)
            else:
                rest.append(owned)
        if rest:
            self._offload_close(proc, rest)

    def _offload_close(self, proc: "Process", rest: list[OwnedResource]) -> None:
        node = self._node
        if node.simulated:
            # A process runs at an instant that the seed determines. The pool refuses work while the
            # node stops.
            GreenProcess(node, node.new_pid(), self._close_all, (proc, rest), node.user).start()
            return

        def job() -> None:
            try:
                for owned in rest:
                    close(proc, owned)
            finally:
                with self._idle:
                    self._closing.discard(job)
                    self._idle.notify_all()

        with self._lock:
            self._closing.add(job)
        try:
            node.pool.submit(job)
        except RuntimeError as error:  # no thread is available; links and monitors must still fire
            with self._lock:
                self._closing.discard(job)
            for owned in rest:
                report(proc, owned, error)

    def _close_all(self, proc: "Process", rest: list[OwnedResource]) -> None:
        for owned in rest:
            close_here(proc, owned)

    def close_late(self, proc: "Process", owned: OwnedResource) -> None:
        """Close a resource that the body of a dead process, running here, has just opened."""
        if is_task(proc) and proc.kind == "async":
            later(proc, partial(close_in_task, proc, owned), self._tasks)
        elif proc.kind == "thread" or owned.quick:
            close(proc, owned)
        else:
            self._offload_close(proc, [owned])

    def wait(self, timeout: float) -> None:
        with self._idle:
            if self._idle.wait_for(lambda: not self._closing, timeout):
                return
        name = self._node.name
        LOG.error("%s: what its processes own was not closed within %s s", name, timeout)

    def body_over(self, proc: "Process") -> None:
        """Close the resources of a process on its own thread when its body has ended, latest first.

        Called before the end is announced if the body ended by itself, and again afterwards for
        what came meanwhile. Plain sockets wait for the end of work that is done elsewhere for the
        process.
        """
        offloading = self._waits(proc)
        while (owned := self._latest(proc.pid, offloading)) is not None:
            owned.shut_down()
            close(proc, owned)

    async def task_over(self, proc: "TaskProcess") -> None:
        """Do what ``body_over`` does for an async process, in a task of its loop."""
        while not self._waits(proc) and (owned := self._latest(proc.pid)) is not None:
            owned.shut_down()
            await close_in_task(proc, owned)

    def task_ended(self, proc: "TaskProcess") -> None:
        """Close the remaining resources of a dead async process on its event loop."""
        if proc.pid in self.table and not later(proc, partial(self.task_over, proc), self._tasks):
            self.body_over(proc)


def _check_can(close: Callable[[], Any], proc: "Process", what: str) -> None:
    if proc.kind != "async" and is_coroutine_function(close):
        raise BadArgument(f"{what}: {shown(close)} is a coroutine function; expected a function")


def own[T](resource: T, close: CalledBack[Callable[[], Any] | None] = None) -> T:
    """Have otpy close ``resource`` when the current process ends, and return the resource.

    ::

        listener = process.own(socket.create_server(("127.0.0.1", 8000)))

    The resource is closed whatever the exit reason is, even after a kill. otpy calls the function
    that you pass as ``close``, or else the resource's own ``close`` method. If closing fails, otpy
    logs a report with the label "close_failed".

    **When resources are closed.** A thread or async process closes its resources once its code has
    ended, the latest resource first, on its own thread or event loop. An async process awaits the
    result of ``close``. If the code ends by itself, the resources are closed before other processes
    learn of the end. For a green process, otpy closes sockets at once, and other resources soon
    afterwards, on a thread of the pool.

    **Sockets.** A ``socket.socket`` is shut down before the process's links and monitors fire. This
    wakes any thread that is blocked on the socket, and the resulting ``OSError`` in ``accept`` or
    ``recv`` is not reported as a crash. A successor can then bind the same port, provided that you
    use ``SO_REUSEADDR``, as ``socket.create_server`` does.

    A shutdown does not have that effect on Windows, or for a listening socket on macOS, so otpy
    closes the socket at that point instead. On Windows, the port of an async process is free only
    once its coroutine has ended.

    Raises ``BadArgument`` if ``resource`` cannot be closed, or already belongs to a process. If the
    current process has already been ended, the function closes ``resource`` and raises
    ``ProcessExit``.
    """
    plain = close is None and type(resource) is socket.socket
    if close is None:
        close = getattr(resource, "close", None)
        if not callable(close):
            raise BadArgument(f"own({shown(resource)}): it has no method close, and none was given")
    else:
        check_function("own", close)
    if why_no_threads() and current_or_none() is None:
        return resource  # there is no process that could end; the caller closes it
    me = current_or_none() or current()
    _check_can(close, me, f"own({shown(resource)})")
    owned = OwnedResource(resource, close, plain)
    if not me.node.resources.add(me, owned):
        me.node.resources.close_late(me, owned)
        me.raise_dead()
    return resource


def disown(resource: object) -> None:
    """Undo ``process.own``, so that ``resource`` stays open when the current process ends.

    Raises ``BadArgument`` if the current process does not own the resource.
    """
    me = current()
    me.node.resources.drop(me.pid, resource)


def controlling_process(resource: object, pid: Pid) -> None:
    """Give ``resource`` to another process of this node: ``gen_tcp:controlling_process/2``.

    Raises ``BadArgument`` if the caller does not own it or ``pid`` is of another node. Raises
    ``NoProcess`` if ``pid`` is not alive; the caller then remains the owner.
    """
    me = current()
    if not me.node.is_here(checked_pid(pid, "controlling_process")):
        raise BadArgument(f"controlling_process(..., {pid!r}): it is a process of another node")
    me.node.resources.give(me.pid, resource, pid)
