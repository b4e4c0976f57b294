"""The caller's side of a call: send a request, wait for the answer, or give up."""

from collections.abc import Callable
from typing import Any

from otpy._runtime.process_state import REPLY, Interrupted, Process
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.signals import CancelCallSignal

REPLY_TIMED_OUT = object()
# Takes the caller and its expired timeout. Returns a later deadline, or None to end the wait.
Postpone = Callable[[Process, float | None], float | None]


def exchange(
    me: Process,
    dest: Pid | At,
    kind: str,
    request: Any,
    timeout: float | None,
    trace: Any = None,
    proof: int = 0,
    includes_sending: bool = False,
    postpone: Postpone | None = None,
) -> tuple[int, bool, Any]:
    """Send a call or a ``sys`` request; return its tag and the two results of ``await_reply``.

    Sending may wait, for example for room in the receiver's mailbox. The timeout begins after that
    wait, unless ``includes_sending`` is set.
    """
    if me.call_tag or me.is_taking_reply or me.reply is not None:  # ``is_calling``, inlined
        with Interrupted(me):
            return exchange(
                me, dest, kind, request, timeout, trace, proof, includes_sending, postpone
            )
    deadline = None
    if includes_sending and timeout is not None:
        deadline = me.node.clock.now() + timeout
    tag = me.ask(dest, kind, request, trace, proof, deadline)
    left = timeout if deadline is None else deadline - me.node.clock.now()
    ok, value = await_reply(me, left, lambda: give_up(me, dest, tag), postpone)
    return tag, ok, value


def await_reply(
    me: Process,
    timeout: float | None,
    give_up: Callable[[], None],
    postpone: Postpone | None = None,
) -> tuple[bool, Any]:
    """Wait for the answer to the current request and return it.

    If ``timeout`` passes and ``postpone`` grants no more time, call ``give_up()`` and return
    ``(False, REPLY_TIMED_OUT)``. Whoever began the request must first have suspended any pending
    call.
    """
    deadline = None if timeout is None else me.node.clock.now() + timeout
    while me.reply is None:
        if deadline is not None and me.node.clock.now() >= deadline:
            if postpone is not None and (deadline := postpone(me, timeout)) is not None:
                continue
            with me.owned:
                me.call_tag = 0
            if me.reply is None:
                give_up()
                return False, REPLY_TIMED_OUT
            break
        try:
            me.park(REPLY, deadline)
        except BaseException:  # such as KeyboardInterrupt
            forget_call(me, give_up)
            raise
    reply: tuple[bool, Any] = me.reply
    me.reply = None
    return reply


def forget_call(me: Process, give_up: Callable[[], None]) -> None:
    """Give up the current request, because an exception ended the wait for its answer."""
    with me.owned:
        me.call_tag = 0
    me.reply = None
    if me.alive:
        give_up()


def give_up(me: Process, dest: Pid | At, tag: int) -> None:
    with me.owned:
        me.call_tag = 0
    me.node.delivery.send_signal(me, CancelCallSignal(me.pid, dest, me.pid.request(tag)))
