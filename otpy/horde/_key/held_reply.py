"""Replies that are held back until the state is saved.

A reply may refer to a part of the state, so it is copied before the next message can change it.
"""

from collections.abc import Iterable
from copy import deepcopy
from typing import Any

from otpy._distribution.codec import encode
from otpy._distribution.codec.format import PLAIN
from otpy._runtime.delivery import answer_later
from otpy._runtime.mailbox import queued
from otpy._runtime.process_state import Call, From, Process
from otpy.terms.errors import NotSendable
from otpy.terms.values import is_hashable, type_of


class HeldReply:
    __slots__ = ("_constant", "_value", "from_", "is_detached")

    def __init__(self, from_: From, value: Any, is_copy: bool = False) -> None:
        self.from_ = from_
        self.is_detached = is_copy or type(value) in PLAIN
        self._value = value
        # The original reply and its encoding, kept only if the reply is hashable. The method
        # ``value`` prefers the original to the copy, because the reply may be a sentinel that the
        # caller compares with ``is``.
        self._constant: tuple[Any, bytes] | None = None

    def detach(self) -> bool:
        """Try to copy the value; return whether it is now safe from changes to the state."""
        if self.is_detached:
            return True
        original = self._value
        try:
            data = encode(original)
            self._value = deepcopy(original)
        except Exception:  # noqa: BLE001 - copying may run user code
            return False
        if self._value is not original and is_hashable(original):
            self._constant = original, data
        self.is_detached = True
        return True

    def value(self) -> Any:
        """Return the value to send: a hashable original if it is unchanged, or else the copy."""
        if self._constant is None:
            return self._value
        original, data = self._constant
        try:
            return original if encode(original) == data else self._value
        except NotSendable:
            return self._value

    def send(self, me: Process) -> None:
        answer_later(me, self.from_, True, self.value())

    def is_wanted(self, me: Process) -> bool:
        ref = self.from_.ref
        is_open = me.handling == self.from_ or ref in (me.deferred or ())
        return is_open and ref not in (me.cancelled or ())


class HeldFailure(HeldReply):
    """A held reply that fails the call, although the request has been handled."""

    __slots__ = ()

    def send(self, me: Process) -> None:
        answer_later(me, self.from_, False, self.value())


def has_waiting_caller(me: Process, replies: Iterable[HeldReply]) -> bool:
    callers = [reply.from_ for reply in replies if reply.is_wanted(me)]
    callers += [item.from_ for item in queued(me) if issubclass(type_of(item), Call)]
    if (handling := me.handling) is not None:
        callers.append(handling)
    return any(still_waits(me, from_) for from_ in callers)


def still_waits(me: Process, from_: From) -> bool:
    node = me.node
    if node.is_here(from_.pid):
        caller = node.procs.get(from_.pid)
        return caller is not None and caller.awaits(from_.tag)
    return from_.pid.node in node.connections.peers and from_.ref not in (me.cancelled or ())
