"""Erlang's ``timer``: actions after a delay or at regular intervals.

Times are in seconds. Of these functions only ``sleep`` waits.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, overload

from otpy import process
from otpy._behaviours._requests import waits_as
from otpy._runtime import arguments
from otpy._runtime._current import current
from otpy._runtime._ending.term_loops import loop_term
from otpy._runtime.arguments import check_function, check_seconds, hours, minutes, seconds
from otpy._runtime.limits import must_wait
from otpy._runtime.names import where
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process, behaviour_of, timed
from otpy._runtime.spawning import launch
from otpy._runtime.traces import bound
from otpy.process import Dest
from otpy.terms.errors import BadArgument, NodeStopped, NotRegistered, ReceiveTimeout
from otpy.terms.messages import Down
from otpy.terms.names import At, Global, Via, check_via, local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import CalledForEffect, Seconds

sleep = waits_as("timer", process.sleep)


@dataclass(frozen=True, slots=True)
class TRef:
    """A timer, for ``cancel``: OTP's ``tref()``. ``pid`` is the process that sends, if any."""

    ref: Ref
    pid: Pid | None = None


@overload
def send_after(time: Seconds, message: Any, /) -> TRef: ...
@overload
def send_after(time: Seconds, dest: Dest, message: Any, /) -> TRef: ...
def send_after(time: Seconds, *rest: Any) -> TRef:
    """Send a message to this process or ``dest`` in ``time`` seconds: ``timer:send_after/2,3``.

    ``dest`` is a pid or a name, here or on another node. A name is resolved when the time comes. If
    no process holds it then, the message is lost. Raises ``BadArgument`` or ``NotAName``.
    """
    time = check_seconds("send_after", time)
    me, dest, message = _addressed("send_after", rest)
    when = me.node.clock.now() + time
    if isinstance(dest, str) or (isinstance(dest, Pid) and me.node.is_here(dest)):
        return _arm(me.node, when, dest, timed(me, message))
    return _arm(me.node, when, None, action=_later(me, dest, _send, dest, message))


@overload
def send_interval(time: Seconds, message: Any, /) -> TRef: ...
@overload
def send_interval(time: Seconds, dest: Dest, message: Any, /) -> TRef: ...
def send_interval(time: Seconds, *rest: Any) -> TRef:
    """Send a message every ``time`` seconds, more than 0: ``timer:send_interval/2,3``.

    It ends when the receiver ends, or at once if no process holds the name. The times do not drift,
    because each is counted from the time at which the previous message was due. Raises
    ``BadArgument``.
    """
    time = _checked_interval("send_interval", time)
    me, dest, message = _addressed("send_interval", rest)
    node = me.node
    first = node.clock.now() + time
    if isinstance(dest, Pid) and node.is_here(dest):
        return _arm(node, first, dest, message, period=time)
    kind = "green" if isinstance(dest, Via) else "kernel"
    proc, _ = launch(me, kind, _keep_sending, (dest, message, first, time))
    return TRef(node.new_ref(), proc.pid)


def apply_after(time: Seconds, fn: CalledForEffect[Callable[..., Any]], *args: Any) -> TRef:
    """Run ``fn(*args)`` in ``time`` seconds, in a process of its own: ``timer:apply_after/4``.

    Raises ``BadArgument``.
    """
    time = check_seconds("apply_after", time)
    check_function("apply_after", fn)
    me = current()
    action = _later(me, None, process.spawn, fn, *args)
    return _arm(me.node, me.node.clock.now() + time, None, action=action)


def apply_interval(time: Seconds, fn: CalledForEffect[Callable[..., Any]], *args: Any) -> TRef:
    """Run ``fn(*args)`` every ``time`` seconds, more than 0: ``timer:apply_interval/4``.

    Each call has a process of its own and does not wait for the previous call. The interval ends
    when this process ends, and does not drift. Raises ``BadArgument``.
    """
    time = _checked_interval("apply_interval", time)
    check_function("apply_interval", fn)
    me = current()
    action = _later(me, None, process.spawn, fn, *args)
    return _arm(me.node, me.node.clock.now() + time, me.pid, period=time, action=action)


@overload
def exit_after(time: Seconds, reason: Any, /) -> TRef: ...
@overload
def exit_after(time: Seconds, dest: Dest, reason: Any, /) -> TRef: ...
def exit_after(time: Seconds, *rest: Any) -> TRef:
    """Send an exit signal in ``time`` seconds: ``timer:exit_after/2,3``.

    The signal goes to this process, or to ``dest``, a pid or a name. It is no error if that process
    has ended. Raises ``BadArgument``.
    """
    return _exit_after("exit_after", time, rest)


def kill_after(time: Seconds, dest: Dest | None = None) -> TRef:
    """Call ``exit_after`` with "kill": ``timer:kill_after/1,2``."""
    return _exit_after("kill_after", time, ("kill",) if dest is None else (dest, "kill"))


def _exit_after(what: str, time: Seconds, rest: tuple[Any, ...]) -> TRef:
    time = check_seconds(what, time)
    me, dest, reason = _addressed(what, rest)
    if isinstance(dest, At):
        raise BadArgument(f"exit to {shown(dest)}: it belongs to another node; expected a pid")
    owner = dest if isinstance(dest, Pid) and me.node.is_here(dest) else None
    when = me.node.clock.now() + time
    return _arm(me.node, when, owner, action=_later(me, dest, _exit, dest, reason))


def cancel(tref: TRef) -> None:
    """Cancel a timer; it is no error if it has expired or was cancelled: ``timer:cancel/1``.

    A message that was sent stays in the mailbox. An action that is due at this moment may still
    happen. Raises ``BadArgument`` for a value that is no ``TRef``.
    """
    if not isinstance(tref, TRef):
        raise BadArgument(f"cancel({shown(tref)}): expected what a function of timer gave")
    node = current().node
    if tref.pid is None:
        node.timers.cancel(tref.ref, node.clock.now())
    else:
        process.exit(tref.pid, "kill")


def tc[T](fn: Callable[..., T], *args: Any) -> tuple[float, T]:
    """Return ``(seconds, value)``: the duration and value of ``fn(*args)``. ``timer:tc/1,2,3``.

    An exception of ``fn`` is not caught.
    """
    check_function("tc", fn)
    now = current().node.clock.now
    began = now()
    value = fn(*args)
    return now() - began, value


def hms(hours: float, minutes: float, seconds: float) -> float:
    """Return hours, minutes and seconds as seconds: ``timer:hms/3``."""
    return arguments.hours(hours) + arguments.minutes(minutes) + arguments.seconds(seconds)


# Setting the node's timers.


def _arm(
    node: Node,
    when: float,
    dest: Pid | str | None,
    message: Any = None,
    period: float | None = None,
    action: Callable[[], None] | None = None,
) -> TRef:
    ref = node.new_ref()
    node.timers.arm(when, ref, dest, message, period, action, current().pid)
    return TRef(ref)


def _later(me: Process, dest: Any, fn: Callable[..., Any], *args: Any) -> Callable[[], None]:
    """Return a timer's action: to start a process that calls ``fn(*args)``.

    It runs on the kernel scheduler, which user code cannot delay. For a ``Via`` it runs on the user
    scheduler, because the module of a ``Via`` may be user code.
    """
    node = me.node
    kind = "green" if isinstance(dest, Via) else "kernel"
    ancestors = (me.name or me.pid, *me.ancestors[:8])
    fn = bound(fn)

    def begin() -> None:
        try:
            proc = node.make(kind, fn, args)
        except NodeStopped:
            return  # the timers of a node end with it
        proc.ancestors = ancestors
        proc.start()

    return begin


def _send(dest: Any, message: Any, nosuspend: bool = False) -> None:
    try:
        process.send(dest, message, nosuspend=nosuspend)
    except NotRegistered:
        pass  # as in OTP, a message to a free name is lost


def _exit(dest: Any, reason: Any) -> None:
    pid = dest if isinstance(dest, Pid) else where(current(), dest)
    if pid is not None:
        process.exit(pid, reason)


def _keep_sending(dest: Any, message: Any, first: float, time: float) -> None:
    """Send the message at intervals until the receiver's ``Down`` arrives."""
    now, due = current().node.clock.now, first
    process.monitor(dest)
    while True:
        try:
            process.receive(Down, timeout=max(0.0, due - now()))
        except ReceiveTimeout:
            _send(dest, message, nosuspend=not must_wait(current()))  # it skips a full mailbox
            due += time
        else:
            return


# Checks of arguments.


def _addressed(what: str, rest: tuple[Any, ...]) -> tuple[Process, Any, Any]:
    if not 1 <= len(rest) <= 2:
        raise BadArgument(f"{what}: expected a time, then what is sent, or to whom and what")
    me = current()
    dest = me.pid if len(rest) == 1 else rest[0]
    if isinstance(dest, Via):
        check_via(dest)
    if not isinstance(dest, (Pid, At, Global, Via)):
        dest = local_key(dest)
    if isinstance(dest, At) and me.node.is_here(dest):
        dest = dest.name
    if loop_term(me) is not None and _is_own_name(me, dest):
        dest = me.pid  # so that the timer ends with the term
    return me, dest, rest[-1]


def _is_own_name(me: Process, dest: Any) -> bool:
    if isinstance(dest, (str, Global)):
        return where(me, dest) == me.pid
    return bool(dest == behaviour_of(me).name)  # the lookup of a ``Via`` may have to wait


def _checked_interval(what: str, time: Seconds) -> float:
    time = check_seconds(what, time)
    if not 0 < time < float("inf"):
        raise BadArgument(f"{what}: {shown(time)}; expected seconds, a finite number above 0")
    return time


__all__ = [
    "TRef",
    "apply_after",
    "apply_interval",
    "cancel",
    "exit_after",
    "hms",
    "hours",
    "kill_after",
    "minutes",
    "seconds",
    "send_after",
    "send_interval",
    "sleep",
    "tc",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
