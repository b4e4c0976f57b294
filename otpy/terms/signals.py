"""Signals: all effects that one process can have on another.

Within a node, signals are function calls on the process record. Between nodes they travel as these
classes, each encoded as an array that begins with its tag.
"""

from typing import Any

import msgspec

from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref


class From(msgspec.Struct, frozen=True, gc=False):
    """The handle of a call that is waiting for its reply, as ``gen_server.caller`` returns it.

    You can keep the handle or send it to another process. To answer the call, pass it to
    ``gen_server.reply``, once.
    """

    pid: Pid
    tag: int
    server: Pid

    @property
    def ref(self) -> Ref:
        """The reference of the call."""
        return self.pid.request(self.tag)


class Message(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """A message for a process, a local name on a node, or an alias."""

    sender: Pid
    dest: Pid | At | Ref
    body: Any


class LinkSignal(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=1):
    """Link ``sender`` to ``dest``. If ``dest`` is not alive, the answer is an exit "noproc"."""

    sender: Pid
    dest: Pid


class UnlinkSignal(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=2):
    """Remove the link of ``sender`` to ``dest``; the acknowledgement has the same ``id``."""

    sender: Pid
    dest: Pid
    id: int


class UnlinkAckSignal(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=13):
    """Acknowledge the unlink ``id`` of ``dest``: later signals do not concern the old link."""

    sender: Pid
    dest: Pid
    id: int


class ExitSignal(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """An exit signal: of a broken link if ``link``, otherwise of ``process.exit(pid, reason)``."""

    sender: Pid
    dest: Pid
    reason: Any
    link: bool


class MonitorSignal(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Monitor ``dest`` from ``sender``. If ``dest`` is not alive, the answer is a down "noproc"."""

    sender: Pid
    dest: Pid | At
    ref: Ref


class DemonitorSignal(msgspec.Struct, frozen=True, array_like=True, tag=5):
    sender: Pid
    dest: Pid | At
    ref: Ref


class DownSignal(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """The process that ``dest`` monitors by ``ref`` has ended.

    ``dead`` is that process, if there was one and its end is known.
    """

    dest: Pid
    ref: Ref
    reason: Any
    dead: Pid | None = None


class CallSignal(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """A behaviour's call: a request and a monitor in one signal.

    ``ref`` is an alias that accepts one answer, a ``ReplySignal``. ``trace`` is the context of a
    trace: between nodes a W3C ``traceparent``, within a node an object of the tracer.
    """

    sender: Pid
    dest: Pid | At
    ref: Ref
    kind: str
    request: Any
    trace: Any = None


class ReplySignal(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The answer to a call. ``value`` is the reply if ``ok``, otherwise the exit reason.

    ``dead`` is the process whose end caused the exit reason, if any.
    """

    dest: Pid
    ref: Ref
    ok: bool
    value: Any
    dead: Pid | None = None


class CancelCallSignal(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The caller no longer waits for ``ref``, so the server removes its monitor."""

    sender: Pid
    dest: Pid | At
    ref: Ref


class CastSignal(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """A behaviour's cast; ``trace`` is as in ``CallSignal``."""

    sender: Pid
    dest: Pid | At
    request: Any
    trace: Any = None


class SpawnSignal(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Start a process on the node ``dest.node``. ``args`` is ``(function, arguments)``.

    ``dest.name`` is not used. The answer is a ``SpawnedSignal``. ``link`` and ``monitor`` take
    effect atomically with the start. ``trace`` is as in ``CallSignal``.
    """

    sender: Pid
    dest: At
    ref: Ref
    args: Any
    link: bool
    monitor: bool
    kind: str
    trace: Any = None


class SpawnedSignal(msgspec.Struct, frozen=True, array_like=True, tag=12):
    dest: Pid
    ref: Ref
    pid: Pid | None
    reason: Any


Signal = (
    Message
    | LinkSignal
    | UnlinkSignal
    | UnlinkAckSignal
    | ExitSignal
    | MonitorSignal
    | DemonitorSignal
    | DownSignal
    | CallSignal
    | ReplySignal
    | CancelCallSignal
    | CastSignal
    | SpawnSignal
    | SpawnedSignal
)


def dead_in(signal: Signal) -> Pid | None:
    if isinstance(signal, (ReplySignal, DownSignal)):
        return signal.dead
    return signal.sender if isinstance(signal, ExitSignal) and signal.link else None
