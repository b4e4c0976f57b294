"""The Pykka reference and the proxy of a process that is no Pykka actor."""

import threading
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

import pykka
from pykka import messages
from pykka._envelope import Envelope

from otpy._runtime.actor_refs._futures import (
    Answer,
    AwaitableFuture,
    check_may_block,
    derived,
    fail,
)
from otpy._runtime.actor_refs._sending import ReplyReceiver, send_signal, send_to, watch
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Cast, Process, behaviour_of
from otpy.terms.errors import BadArgument, CallExit
from otpy.terms.handover import Failure
from otpy.terms.pid import Pid
from otpy.terms.reasons import NOPROC, NORMAL, Crash, is_word
from otpy.terms.signals import ExitSignal
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.node import Node

# Relies on internals of Pykka: its message classes ``Envelope`` and ``_ActorStop``. If these
# change, processes on threads or supervised actors do not run. Check with
# tests/pykka_/test_pykka_child.py and tests/pykka_/test_actor_ref.py.

LOG = logger("otpy.gen_server")
NO_REQUEST = (
    "{server}.{name} is not a request. A proxy reaches only methods with @gen_server.request, and "
    "that goes for inherited methods too"
)


def ref_of(proc: Process) -> "pykka.ActorRef[Any]":
    if proc.actor_ref is None:
        with proc.node.lock:
            if proc.actor_ref is None:
                proc.actor_ref = Stand(proc.node, proc.pid).actor_ref
    made: pykka.ActorRef[Any] = proc.actor_ref
    return made


def urn_of(pid: Pid) -> str:
    """Return the ``actor_urn`` of a process that has no actor to take it from."""
    return f"urn:otpy:{pid.node}:{pid.started}:{pid.bits}:{pid.number}"


class Inbox:
    """A process's mailbox with the interface that ``pykka.ActorRef`` expects."""

    def __init__(self, node: "Node", pid: Pid) -> None:
        self.node = node
        self.pid = pid

    def put(self, envelope: Envelope[Any], /) -> None:
        message, future = envelope.message, envelope.reply_to
        if isinstance(future, Answer):
            future.of = self.pid
        if isinstance(message, messages._ActorStop):  # Pykka's
            self._stop(future)
        elif future is not None:
            self._ask(message, future)
        else:
            self._tell(message)

    def _request(self, message: Any, callback: str) -> Any:
        """Return the request that a proxy's call stands for, or None if ``callback`` gets the call.

        Raises ``TypeError`` if the arguments do not fit the request's method, and
        ``AttributeError`` if the server has no such request.
        """
        if type(message) is not messages.ProxyCall or len(message.attr_path) != 1:
            return None
        name = message.attr_path[0]
        loop = behaviour_of(self.node.procs.get(self.pid))
        methods = loop.proxied_methods(callback)
        if name in methods:
            return methods[name].build(*message.args, **message.kwargs)
        if methods:  # not through the future, which Pykka's callers often drop
            raise AttributeError(
                NO_REQUEST.format(server=type(loop.module).__qualname__, name=name)
            )
        return None

    def _ask(self, message: Any, future: "pykka.Future[Any]") -> None:
        try:
            request = self._request(message, "handle_call") or message
        except TypeError as error:
            fail(future, error)
            return
        asker = ReplyReceiver(self.node, partial(self._answered, future, request))
        asker.call(self.pid, "call", request)

    def _tell(self, message: Any) -> None:
        try:
            request = self._request(message, "handle_info")
        except TypeError as error:  # in Pykka, ``defer`` does not raise it either
            LOG.error("A deferred call is dropped: %s", error)
            return
        if (proc := self.node.procs.get(self.pid)) is not None:
            send_to(proc, message if request is None else Cast(request))

    def _stop(self, future: "pykka.Future[Any] | None") -> None:
        proc = self.node.procs.get(self.pid)

        def stopped(_ok: bool, reason: Any) -> None:
            if future is None:
                return
            if is_word(reason, NOPROC):
                fail(future, pykka.ActorDeadError(f"{self.pid!r} not found"))
            else:
                future.set(None)

        asker = ReplyReceiver(self.node, stopped)
        if proc is not None and proc.server is not None:
            asker.call(self.pid, "terminate", NORMAL)
        else:
            # A "normal" exit signal ends a process only if the process itself is the sender.
            asker.watch(self.pid)
            send_signal(self.node, ExitSignal(self.pid, self.pid, NORMAL, False))

    def _answered(self, future: "pykka.Future[Any]", message: Any, ok: bool, value: Any) -> None:
        if type(value) is Failure:
            if isinstance(value.error, Exception):
                fail(future, value.error)
                return
            ok, value = False, value.reason
        if ok:
            future.set(value)
            return
        ended = CallExit(value, ("pykka", "ask", (self.pid, message)))
        alive = self.pid in self.node.procs and self.node.state == "running"
        if alive or isinstance(value, Crash):
            fail(future, ended)
            return
        dead = pykka.ActorDeadError(f"{self.pid!r} stopped before it answered: {shown(value)}")
        dead.__cause__ = ended
        fail(future, dead)

    def get(self) -> NoReturn:
        raise TypeError(f"only {self.pid!r} itself takes from its mailbox")

    def empty(self) -> bool:
        proc = self.node.procs.get(self.pid)
        return proc is None or not proc.mailbox


class Stopped(threading.Event):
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
        self.actor_urn = urn_of(pid)
        self.actor_inbox = Inbox(node, pid)
        self.actor_stopped = Stopped(node, pid)
        self._actor_ref = ProcessRef(self)
        loop = behaviour_of(node.procs.get(pid))
        if loop.module is not None:
            self._actor_ref.actor_class = type(loop.module)
        # ``pykka.ActorProxy(actor_ref=...)`` offers only the methods that it finds on the actor.
        for name, method in loop.proxied_methods("handle_call").items():
            if not hasattr(self, name):
                setattr(self, name, method.build)

    def __str__(self) -> str:
        return repr(self.pid)


class AwaitableRef(pykka.ActorRef[Any]):
    """The base of otpy's references. A coroutine can await their futures without blocking."""

    def _ask(self, message: Any, future: AwaitableFuture) -> AwaitableFuture:
        if self.is_alive():
            self.actor_inbox.put(Envelope(message, reply_to=future))
        else:
            fail(future, pykka.ActorDeadError(f"{self} not found"))
        return future

    def stop(self, *, block: bool = True, timeout: float | None = None) -> Any:
        try:
            asked = self.ask(messages._ActorStop(), block=False)
        except pykka.ActorDeadError as error:  # the reference is that of a name without a process
            asked = AwaitableFuture()
            fail(asked, error)

        def has_stopped(timeout: float | None) -> bool:
            try:
                asked.get(timeout=timeout)
            except pykka.ActorDeadError:
                return False
            return True

        if block:
            return has_stopped(timeout)
        future = AwaitableFuture()
        future.set_get_hook(has_stopped)
        return derived(future, asked)


class ProcessRef(AwaitableRef):
    def __init__(self, stand: Stand) -> None:
        super().__init__(stand)
        self.stand = stand  # a strong reference, because the base class keeps a weak one

    def __str__(self) -> str:
        return str(self.stand)

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        if block:
            check_may_block()
        answer = self._ask(message, Answer())
        return answer.get(timeout=timeout) if block else answer

    def proxy(self) -> "ProcessProxy":
        return ProcessProxy(self)


class ProcessProxy(pykka.ActorProxy[Stand]):
    """A proxy of a GenServer. Every public name is a method, and there are no attributes."""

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
    def get(self, *, timeout: float | None = None) -> NoReturn:
        raise AttributeError(
            f"{self._attr_path[0]!r} cannot be read: the state of {self.actor_ref} is its own; "
            f"call it: proxy.{self._attr_path[0]}()"
        )
