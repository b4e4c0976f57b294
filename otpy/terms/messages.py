"""Messages that otpy itself sends to processes: frozen data classes, for use with ``match``."""

from typing import Any, Literal

from otpy.terms.data_class import DataClass
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref


class Notice:
    """A base for otpy's messages that bypass the limit of a mailbox; ``NOTICES`` lists the others.

    They are answers, or their protocol bounds their number and would break if one were dropped.
    """

    __slots__ = ()


class Down(DataClass, frozen=True):
    """A monitored process ended: OTP's ``{'DOWN', Ref, process, Pid, Reason}``.

    ``pid`` is ``At(name, node)`` if the monitor was set by name. ``tag`` is the argument of
    ``process.monitor(..., tag=...)``.
    """

    ref: Ref
    pid: Pid | At
    reason: Any
    tag: Any = None


class Exit(DataClass, frozen=True):
    """A linked process ended and this one traps exits: ``{'EXIT', Pid, Reason}``."""

    pid: Pid
    reason: Any


class Timeout(DataClass, frozen=True):
    """The message that ``handle_info`` gets when the ``timeout=`` of a result has passed.

    For example, a server that returns ``Ok(state, timeout=60)`` gets this message if no other
    message arrives within a minute.
    """


class TimerFired(DataClass, frozen=True):
    """The message of a ``process.start_timer``: OTP's ``{timeout, Ref, Message}``."""

    ref: Ref
    message: Any


class TimerCancelled(DataClass, frozen=True):
    """The answer to an asynchronous cancel: ``{cancel_timer, Ref, Result}``.

    ``remaining`` is in seconds, or ``None`` if the timer was no longer active.
    """

    ref: Ref
    remaining: float | None


class TimerRead(DataClass, frozen=True):
    """The answer to an asynchronous read: ``{read_timer, Ref, Result}``."""

    ref: Ref
    remaining: float | None


class SpawnReply(DataClass, frozen=True):
    """The answer to ``process.spawn_request``: ``{spawn_reply, Ref, ok | error, What}``."""

    ref: Ref
    ok: bool
    what: Any
    tag: Any = "spawn_reply"


class Response(DataClass, frozen=True):
    """The message that answers a ``gen_server.send_request``.

    Pass it to ``gen_server.check_response``. If ``ok`` is true, ``value`` is the reply. Otherwise
    it is the reason why there is no reply.
    """

    ref: Ref
    ok: bool
    value: Any


class NodeUp(DataClass, frozen=True):
    """A node came up; sent to processes that called ``node.monitor_nodes``."""

    node: str
    node_type: Literal["visible", "hidden"] = "visible"


class NodeDown(DataClass, frozen=True):
    """A node went down; ``reason`` says how it was noticed."""

    node: str
    reason: Any = None
    node_type: Literal["visible", "hidden"] = "visible"


class NameFree(DataClass, frozen=True):
    """``name`` has no holder any more, because of ``reason``; sent after a ``monitor_name``."""

    ref: Ref
    name: Any
    reason: Any


class GroupJoin(DataClass, frozen=True):
    """Processes joined a monitored group of ``pg``: ``{Ref, join, Group, Pids}``.

    ``pids`` has a process as often as it joined.
    """

    ref: Ref
    group: Any
    pids: tuple[Pid, ...]


class GroupLeave(DataClass, frozen=True):
    """Processes left a monitored group of ``pg``, or ended: ``{Ref, leave, Group, Pids}``.

    ``pids`` are the arguments of ``pg.leave``, including processes that were no members, as in OTP.
    """

    ref: Ref
    group: Any
    pids: tuple[Pid, ...]


class TypedEvent:
    """The base of a state machine's events, by which crash reports recognise them."""

    __slots__ = ()
    type: Any
    content: Any


NOTICES: tuple[type, ...] = (
    *(Notice, Down, Exit, Response, SpawnReply, TimerCancelled, TimerRead),
    *(NodeUp, NodeDown, NameFree, GroupJoin, GroupLeave),
)
