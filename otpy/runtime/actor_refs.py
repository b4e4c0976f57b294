"""A ``pykka.ActorRef`` for a process of any kind, created on first use.

It is Pykka's own ``ActorRef``, and its inbox is the process's mailbox: ``tell`` sends a message,
``ask`` makes a call, ``stop`` ends the process with "normal". Nothing here makes the caller a
process, so a Pykka actor that uses a ref never gets ``ProcessExit``. Nothing is added to
``pykka.ActorRegistry``.
"""

import threading
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Any, NoReturn

import pykka
from pykka import messages
from pykka._envelope import Envelope

from otpy._system.thread_locks import RLock
from otpy.runtime._current import THREAD, in_task, may_wait, running_loop, sync_code
from otpy.runtime._wakeups import Wakeup
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import Internal, Monitor, Process
from otpy.runtime.threads import LockedProcess
from otpy.terms.errors import BadArgument, CallExit, WouldBlockLoop
from otpy.terms.handover import Failure
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILLED, NOPROC, NORMAL, Crash, is_word
from otpy.terms.signals import (
    CallSignal,
    DownSignal,
    ExitSignal,
    MonitorSignal,
    Signal,
)
from otpy.terms.texts import shown

if TYPE_CHECKING:
    import asyncio

    from otpy.runtime.node import Node

# Relies on internals of Pykka: its message classes ``Envelope`` and ``_ActorStop``. If these
# change, processes on threads or supervised actors do not run. Check with
# tests/pykka_/test_pykka_child.py and tests/pykka_/test_actor_ref.py.

Settle = Callable[[bool, Any], None]


def actor_ref(pid: Pid | str | type, *, node: "Node | None" = None) -> "pykka.ActorRef[Any]":
    """Return the process's ``pykka.ActorRef``: the same object each time while it is alive.

    With a local name instead of a pid, the reference and its proxies look the process up at each
    use, so they survive its restart.

    Pass ``node`` on a thread that is no process of the pid's node, such as a Pykka actor's. The
    default is the current process's node, else the default node. Raises ``BadArgument``.

    ``tell`` sends a message, ``ask`` makes a call, and ``stop`` ends the process with "normal"
    after the messages sent before. They raise Pykka's ``ActorDeadError`` and ``Timeout``; ``ask``
    raises ``CallExit`` if the callback raised, and ``WouldBlockLoop`` in a coroutine. Only a
    ``GenServer`` has a ``proxy``. The reference is not in ``pykka.ActorRegistry``.
    """
    if not isinstance(pid, (Pid, str, type)):
        raise BadArgument(f"actor_ref({shown(pid)}): expected a Pid or a local name")
    if node is None:
        me = sender()
        if me is not None:
            node = me.node
        else:
            from otpy.runtime._default import default_node

            node = default_node()
    else:
        from otpy.runtime._default import check_node

        check_node("actor_ref", node)
    if not isinstance(pid, Pid):
        return NamedRef(node, local_key(pid))
    if not node.is_here(pid):
        raise BadArgument(
            f"actor_ref({pid!r}): not a process of {node.name}; a ref is for a local process"
        )
    proc = node.procs.get(pid)
    if proc is None:
        return Stand(node, pid).actor_ref
    with node.lock:
        if proc.actor_ref is None:
            proc.actor_ref = Stand(node, pid).actor_ref
    made: pykka.ActorRef[Any] = proc.actor_ref
    return made


def sender() -> Process | None:
    """Return the process whose body runs here, or None. Never creates an implicit process."""
    me = THREAD.proc
    if me is None:
        task = in_task()
        if task is not None and running_loop() is task.loop:
            me = task
    if me is not None and not me.alive:
        me.raise_dead()
    return me


def send_to(proc: Process, item: Any) -> None:
    """Send an item as the current process, or from a thread that is none."""
    me, node = sender(), proc.node
    if me is not None:
        node.delivery.put(me, proc, item)
    elif proc.limit is not None and may_wait():
        with node.attached():  # only a process can wait for room
            send_to(proc, item)
    else:
        node.delivery.pass_on([proc], item)


def _signal(node: "Node", signal: Signal) -> None:
    me = sender()
    if me is None and node.delivery.is_full(signal.dest) and may_wait():
        with node.attached():
            _signal(node, signal)
    elif me is None:
        node.delivery.signal(signal)
    else:
        node.delivery.send_signal(me, signal)


class ReplyReceiver(LockedProcess):
    """A process without a body that waits for one answer, or for one ``Down``."""

    __slots__ = ("settle",)
    kind = "asker"
    direct = False

    def __init__(self, node: "Node", settle: Settle) -> None:
        super().__init__(node, node.new_pid(), None, ())
        self.settle: Settle | None = settle
        node.procs[self.pid] = self

    def abandon(self) -> None:
        """Do nothing, because there is no body."""

    def submit(self, signal: Internal) -> None:
        super().submit(signal)
        result = self.reply
        if result is None and type(signal) is DownSignal:
            result = (False, signal.reason)
        if result is None and not self.alive:
            result = (False, KILLED)
        if result is None:
            return
        self.end(NORMAL)
        with self.lock:
            settle, self.settle = self.settle, None
        if settle is not None:
            settle(*result)

    def call(self, pid: Pid, kind: str, request: Any) -> None:
        """Send a request to ``pid``; if the process ends first, the answer is its exit reason."""
        tag = self.call_tag = next(self.node.numbers)
        _signal(self.node, CallSignal(self.pid, pid, self.pid.request(tag), kind, request))

    def watch(self, pid: Pid) -> None:
        """Monitor ``pid`` and wait for its ``Down``."""
        ref = self.node.new_ref(self.pid.number)
        self.monitors = {ref: Monitor(pid, None)}
        self.node.delivery.signal(MonitorSignal(self.pid, pid, ref))


def watch(node: "Node", pid: Pid, then: Callable[[], None]) -> None:
    """Call ``then`` when ``pid`` has ended, on the thread that delivers the ``Down``."""
    ReplyReceiver(node, lambda _ok, _reason: then()).watch(pid)


class Answer(pykka.ThreadingFuture[Any]):
    """A future that parks the waiting process instead of blocking its scheduler."""

    def __init__(self) -> None:
        super().__init__()
        self.of: Pid | None = None
        self._guard = RLock()
        self._settled = False
        self._waiters: list[Callable[[], None]] = []

    def set(self, value: Any | None = None) -> None:
        super().set(value)
        self._notify_waiters()

    def set_exception(self, exc_info: Any = None) -> None:
        super().set_exception(exc_info)
        self._notify_waiters()

    def _notify_waiters(self) -> None:
        with self._guard:
            self._settled = True
            waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            waiter()

    def _when_settled(self, waiter: Callable[[], None]) -> None:
        with self._guard:
            if not self._settled:
                self._waiters.append(waiter)
                return
        waiter()

    def get(self, *, timeout: float | None = None) -> Any:
        if self._get_hook is not None or self._settled:
            return super().get(timeout=timeout)
        check_may_block()
        me = sender()
        if me is None:
            settled = Wakeup()
            self._when_settled(settled.wake)
            settled.wait(-1 if timeout is None else max(0.0, timeout))
            with self._guard:
                if not self._settled:  # a thread that polls must not pile up waiters
                    self._waiters.remove(settled.wake)
        elif me.pid == self.of:
            raise CallExit("calling_self", ("pykka", "get", (self.of,)))
        else:
            deadline = None if timeout is None else me.node.clock.now() + timeout
            wait_until(me, self._when_settled, deadline)
        if not self._settled:
            raise pykka.Timeout(f"{timeout} seconds")
        return super().get(timeout=timeout)

    def __await__(self) -> Generator[Any, None, Any]:
        loop = running_loop()
        if loop is not None and self._get_hook is None:
            waiter = loop.create_future()

            def finish() -> None:
                if not waiter.done():
                    waiter.set_result(None)

            self._when_settled(lambda: _on_loop(loop, finish))
            yield from waiter
        else:
            yield
        return self.get()

    __iter__ = __await__


def _on_loop(loop: "asyncio.AbstractEventLoop", fn: Callable[[], None]) -> None:
    try:
        loop.call_soon_threadsafe(fn)
    except RuntimeError:
        pass  # the loop is closed, so no task waits any more


def check_may_block() -> None:
    """Raise ``WouldBlockLoop`` on the thread of a running event loop."""
    me = THREAD.proc
    on_loop = (me is None or me.sched is None) and running_loop() is not None
    if on_loop and sync_code() is None:
        raise WouldBlockLoop(
            "waiting for a pykka.Future would block the event loop of this thread; "
            "use ask(..., block=False) and await the future"
        )


class Inbox:
    """A process's mailbox with the interface that ``pykka.ActorRef`` expects."""

    def __init__(self, node: "Node", pid: Pid) -> None:
        self.node = node
        self.pid = pid

    def put(self, envelope: Envelope[Any], /) -> None:
        """Send a message, or make a call whose answer goes to ``reply_to``."""
        message, future = envelope.message, envelope.reply_to
        if isinstance(future, Answer):
            future.of = self.pid
        if isinstance(message, messages._ActorStop):  # Pykka's
            self._stop(future)
        elif future is not None:
            asker = ReplyReceiver(
                self.node, lambda ok, value: self._answered(future, message, ok, value)
            )
            asker.call(self.pid, "call", message)
        else:
            self._send(message)

    def _send(self, message: Any) -> None:
        proc = self.node.procs.get(self.pid)
        if proc is not None:
            send_to(proc, message)

    def _stop(self, future: "pykka.Future[Any] | None") -> None:
        proc = self.node.procs.get(self.pid)

        def stopped(_ok: bool, reason: Any) -> None:
            if future is None:
                return
            if is_word(reason, NOPROC):
                _fail(future, pykka.ActorDeadError(f"{self.pid!r} not found"))
            else:
                future.set(None)

        asker = ReplyReceiver(self.node, stopped)
        if proc is not None and proc.server is not None:
            asker.call(self.pid, "terminate", NORMAL)
        else:
            # A "normal" exit signal ends a process only if the process itself is the sender.
            asker.watch(self.pid)
            _signal(self.node, ExitSignal(self.pid, self.pid, NORMAL, False))

    def _answered(self, future: "pykka.Future[Any]", message: Any, ok: bool, value: Any) -> None:
        if type(value) is Failure:
            if isinstance(value.error, Exception):
                _fail(future, value.error)
                return
            ok, value = False, value.reason
        if ok:
            future.set(value)
            return
        ended = CallExit(value, ("pykka", "ask", (self.pid, message)))
        alive = self.pid in self.node.procs and self.node.state == "running"
        if alive or isinstance(value, Crash):
            _fail(future, ended)
            return
        dead = pykka.ActorDeadError(f"{self.pid!r} stopped before it answered: {shown(value)}")
        dead.__cause__ = ended
        _fail(future, dead)

    def get(self) -> NoReturn:
        """Raise ``TypeError``, because only the process itself reads its mailbox."""
        raise TypeError(f"only {self.pid!r} itself takes from its mailbox")

    def empty(self) -> bool:
        """Return whether the mailbox is empty."""
        proc = self.node.procs.get(self.pid)
        return proc is None or not proc.mailbox


def _fail(future: "pykka.Future[Any]", error: Exception) -> None:
    future.set_exception((type(error), error, None))


class Stopped(threading.Event):
    """The ``actor_stopped`` event of a process, set when it has ended."""

    def __init__(self, node: "Node", pid: Pid) -> None:
        super().__init__()
        self._node = node
        self._process = pid
        self._watched = False

    def is_set(self) -> bool:
        return self._process not in self._node.procs

    def wait(self, timeout: float | None = None) -> bool:
        if self.is_set():
            return True
        if not self._watched:
            self._watched = True
            watch(self._node, self._process, self.set)
        return super().wait(timeout)


class Stand(pykka.ThreadingActor):
    """The actor that stands for a process in its ``ActorRef`` and proxies. It is never started."""

    def __init__(self, node: "Node", pid: Pid) -> None:
        # Pykka's own __init__ is not called: it would create a queue and a random UUID.
        self.pid = pid
        self.actor_urn = f"urn:otpy:{pid.node}:{pid.started}:{pid.bits}:{pid.number}"
        self.actor_inbox = Inbox(node, pid)
        self.actor_stopped = Stopped(node, pid)
        self._actor_ref = ProcessRef(self)

    @staticmethod
    def _create_future() -> "pykka.Future[Any]":
        return Answer()

    def __str__(self) -> str:
        return repr(self.pid)


class ProcessRef(pykka.ActorRef[Stand]):
    """A Pykka reference to an otpy process."""

    def __init__(self, stand: Stand) -> None:
        super().__init__(stand)
        self.stand = stand  # a strong reference, because the base class keeps a weak one

    def __str__(self) -> str:
        return str(self.stand)

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        if block:
            check_may_block()
        return super().ask(message, block=block, timeout=timeout)

    def proxy(self) -> "ProcessProxy":
        return ProcessProxy(self)


class NamedRef(pykka.ActorRef[Any]):
    """A Pykka reference to whichever process has a local name. It is dead while none has it."""

    def __init__(self, node: "Node", name: str) -> None:
        # Pykka's own __init__ is not called: it would keep the data of one actor.
        self.name = name
        self.actor_urn = f"urn:otpy:{node.name}:{name}"
        self._node = node

    def _now(self) -> "pykka.ActorRef[Any]":
        """Return the reference of the process that has the name now. Raises ``ActorDeadError``."""
        pid = self._node.names.table.get(self.name)
        if pid is None:
            raise pykka.ActorDeadError(f"{self} not found")
        return actor_ref(pid, node=self._node)

    # The parts of a reference that Pykka uses. An actor and a GenServer have different ones.

    @property
    def actor_class(self) -> Any:  # type: ignore[override]
        return self._now().actor_class

    @property
    def actor_inbox(self) -> Any:  # type: ignore[override]
        return self._now().actor_inbox

    @property
    def actor_stopped(self) -> Any:  # type: ignore[override]
        return self._now().actor_stopped

    def is_alive(self) -> bool:
        """Return whether a process has the name."""
        return self._node.names.table.get(self.name) is not None

    def __str__(self) -> str:
        return f"{self.name!r} of {self._node.name}"

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        """Ask the process that has the name now."""
        return self._now().ask(message, block=block, timeout=timeout)

    def proxy(self) -> Any:
        """Return a proxy that looks the process up at each call."""
        made = self._now().proxy()
        made.actor_ref = self
        return made


class ProcessProxy(pykka.ActorProxy[Stand]):
    """A proxy of a GenServer: ``proxy.name(*args)`` calls it with a ``ProxyCall`` message.

    Every public name is a method. ``proxy.name.defer(*args)`` sends the same message to
    ``handle_info``. A proxy has no attributes to read or set.
    """

    def __init__(self, ref: ProcessRef) -> None:
        super().__init__(actor_ref=ref)  # ActorDeadError if it is dead
        inbox = ref.stand.actor_inbox
        assert isinstance(inbox, Inbox)
        proc = inbox.node.procs.get(inbox.pid)
        if proc is not None and proc.server is None:
            raise BadArgument(f"proxy of {inbox.pid!r}: only a GenServer answers calls")

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(f"{self.actor_ref} has no attribute {shown(name)}")
        return ProxiedName(actor_ref=self.actor_ref, attr_path=(name,))

    def __setattr__(self, name: str, value: Any) -> None:
        if name == "actor_ref" or name.startswith("_"):
            object.__setattr__(self, name, value)
            return
        raise AttributeError(
            f"cannot set {shown(name)}: the state of {self.actor_ref} is its own; call a method"
        )


class ProxiedName(pykka.CallableProxy[Stand]):
    """A callable name of a proxy."""

    def get(self, *, timeout: float | None = None) -> NoReturn:
        """Raise ``AttributeError``, because a proxy has no attributes to read."""
        raise AttributeError(
            f"{self._attr_path[0]!r} cannot be read: the state of {self.actor_ref} is its own; "
            f"call it: proxy.{self._attr_path[0]}()"
        )
