"""References to supervised Pykka actors, and to whichever process has a name."""

import threading
import weakref
from typing import TYPE_CHECKING, Any

import pykka

from otpy._runtime._current import THREAD
from otpy._runtime._default import default_node, default_or_none
from otpy._runtime.actor_refs._futures import AwaitableFuture
from otpy._runtime.actor_refs._processes import (
    AwaitableRef,
    Inbox,
    ProcessRef,
    Stopped,
    ref_of,
    urn_of,
)
from otpy._runtime.actor_refs._proxies import ActorView, FollowingProxy
from otpy._runtime.actor_refs._sending import sender
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import Process

# Relies on internals of Pykka: the attribute in which a proxy looks for the actor of a reference
# (``_actor_weakref``, or ``_actor`` before 4.5). If that changes, references from names make no
# proxies. Check with tests/pykka_/test_contract.py.

NEVER_FOUND = (
    "This reference has never found a process with that name. Unless the actor is restarting, "
    "check the name, and that the actor starts before those that use it. You can make a reference "
    "before its actor runs, but not a proxy."
)


class SupervisedRef(AwaitableRef):
    """The class that a supervised actor's own reference gets. Only its futures are different."""

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        if block:
            return super().ask(message, timeout=timeout)
        return self._ask(message, AwaitableFuture())


class FollowingRef(SupervisedRef):
    """A reference whose actor may not exist yet, or may be replaced.

    Pykka's own ``__init__`` is never called, because it needs the actor.
    """

    def find_actor(self) -> Any:
        """Return the latest actor whose ``__init__`` has returned, or None if there is none."""
        raise NotImplementedError

    def _actor_weakref(self) -> Any:  # type: ignore[override]
        return ActorView(self)

    _actor = property(_actor_weakref)

    def proxy(self) -> Any:
        return FollowingProxy(actor_ref=self)


class StartingRef(FollowingRef):
    """The reference of a supervised actor until its ``__init__`` has returned."""

    def __init__(self, proc: "Process", actor_class: type[Any], inbox: Any) -> None:
        self.actor_class, self.actor_inbox = actor_class, inbox
        self.actor_urn = urn_of(proc.pid)
        self.actor_stopped = Stopped(proc.node, proc.pid)
        self._own: pykka.ActorRef[Any] | None = None

    def follow(self, own: "pykka.ActorRef[Any]") -> None:
        """Stand for the actor's own reference from now on."""
        self._own, self.actor_urn, self.actor_stopped = own, own.actor_urn, own.actor_stopped

    def find_actor(self) -> Any:
        return None if self._own is None else _actor_of(self._own)


class NamedRef(FollowingRef):
    """A Pykka reference to whichever process has a local name. It is dead while none has it.

    Without a ``node``, it stays with the first node on which it finds the name, until that stops.
    """

    def __init__(self, node: "Node | None", name: str) -> None:
        self.name = name
        self._is_fixed = node is not None
        self._node = node
        self._latest: tuple[Pid, type[Any]] | None = None  # the name's last process, and its class
        # The name's actors, the latest first. During a restart, a proxy still needs an earlier one.
        self._actors: list[tuple[type[Any], weakref.ref[Any]]] = []
        # A lookup without any node would start a default one, which ``otpy.run`` then replaces.
        if node is not None or default_or_none() is not None or THREAD.implicit is not None:
            self._look_up()

    def _home(self) -> "Node":
        if self._node is None:
            self._node = default_node()
        return self._node

    def _holder(self) -> "Process | None":
        """Return the process that has the name. Choose a node first, if that is still open."""
        if not self._is_fixed and (self._latest is None or self._home().state != "running"):
            caller = sender() or THREAD.implicit
            for node in (self._node, caller.node if caller else None, default_or_none()):
                if node is not None and self.name in node.names.table:
                    self._node = node
                    break
        node = self._home()
        pid = node.names.table.get(self.name)
        return None if pid is None else node.procs.get(pid)

    def _look_up(self) -> "pykka.ActorRef[Any] | None":
        if (proc := self._holder()) is None:
            return None
        ref, earlier = ref_of(proc), self._actors
        self._latest = proc.pid, ref.actor_class
        actor = _actor_of(ref)
        if actor is not None and not (earlier and earlier[0][1]() is actor):
            kept = [(cls, one) for cls, one in earlier if one() is not None]
            self._actors = [(ref.actor_class, weakref.ref(actor)), *kept]
        return ref

    def _now(self) -> "pykka.ActorRef[Any]":
        if (ref := self._look_up()) is None:
            raise self._not_found()
        return ref

    def _last(self) -> tuple[Pid, type[Any]]:
        if self._latest is None:
            raise self._not_found()
        return self._latest

    def _not_found(self) -> pykka.ActorDeadError:
        error = pykka.ActorDeadError(f"{self} not found")
        if self._latest is None:
            error.add_note(NEVER_FOUND)
        return error

    def find_actor(self) -> Any:
        actor_class = self.actor_class  # this also notes the present actor
        actors = (one() for cls, one in self._actors if cls is actor_class)
        return next((actor for actor in actors if actor is not None), None)

    @property
    def actor_urn(self) -> str:  # type: ignore[override]
        return f"urn:otpy:{self._home().name}:{self.name}"

    @property
    def actor_class(self) -> Any:  # type: ignore[override]
        return self._last()[1] if (ref := self._look_up()) is None else ref.actor_class

    @property
    def actor_inbox(self) -> Any:  # type: ignore[override]
        ref = self._look_up()
        return Inbox(self._home(), self._last()[0]) if ref is None else ref.actor_inbox

    @property
    def actor_stopped(self) -> Any:  # type: ignore[override]
        if (ref := self._look_up()) is not None:
            return ref.actor_stopped
        stopped = threading.Event()
        stopped.set()
        return stopped

    def is_alive(self) -> bool:
        return (ref := self._look_up()) is not None and ref.is_alive()

    def __str__(self) -> str:
        return repr(self.name) if self._node is None else f"{self.name!r} of {self._node.name}"

    def tell(self, message: Any) -> None:
        self._now().tell(message)

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        return self._now().ask(message, block=block, timeout=timeout)

    def proxy(self) -> Any:
        ref = self._now()
        if not isinstance(ref, ProcessRef):
            return super().proxy()
        made = ref.proxy()
        made.actor_ref = self
        return made


def _actor_of(ref: Any) -> Any:
    if isinstance(ref, FollowingRef):
        return ref.find_actor()
    return ref._actor_weakref() if hasattr(ref, "_actor_weakref") else ref._actor
