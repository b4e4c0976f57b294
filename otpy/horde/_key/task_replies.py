"""The replies that tasks, other processes of the node and ``terminate`` give for a stored key.

Such a reply may confirm what its sender has told the key before. So it goes through the key's
mailbox, behind those messages, and then waits at the gate like the key's own replies.

After the last save, ``terminate`` may still wait for tasks. A reply is then sent only if the key
has handled all messages of the reply's sender. The key's own code, which includes its asyncio
tasks, can change the state directly. So a reply from that code is sent only while the state is as
it was saved.
"""

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from otpy._behaviours._loop import OwnItem
from otpy._runtime._current import THREAD
from otpy._runtime.limits import bypasses, limit_of
from otpy._runtime.mailbox import queued
from otpy._runtime.offload import wait_until
from otpy._runtime.process_state import Call, Process
from otpy.horde._children.local_child import callback
from otpy.horde._key.held_reply import HeldReply
from otpy.horde._key.loop import Step
from otpy.horde._routing.targets import Place, Targets
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.pid import Pid, Ref
from otpy.terms.signals import ReplySignal
from otpy.terms.values import is_tuple, type_of

if TYPE_CHECKING:
    from otpy.horde._key.durable_loop import DurableLoop

CAST_PAUSE = 0.005  # seconds between checks of a reply that waits for its sender's earlier request
Family = frozenset[Pid]  # a process and its ancestors, without the key and its supervisors


@dataclass(slots=True, eq=False)
class TaskReply:
    """A reply that is held until the key has handled the replying process's earlier messages."""

    reply: HeldReply
    senders: Family
    is_from_terminate: bool
    last_cast: Place | None  # the replier's last ``horde.cast``, if it had not reached the key yet


class TaskReplies:
    def __init__(self, loop: "DurableLoop") -> None:
        self.loop = loop
        self.proc = loop.proc
        self.life = loop.life
        self.lock = loop.horde.task_replies_lock
        self.targets = self.proc.node.own(Targets)
        self.waiting: dict[TaskReply, None] = {}
        self.unhandled = UnhandledMessages(self.proc)

    def add(self, reply: HeldReply, sender: Process, is_from_terminate: bool) -> None:
        """Queue a reply behind its sender's earlier messages. This runs in the replying process."""
        loop = self.loop
        senders = self.unhandled.family(sender)
        last_cast = self.targets.last_cast((loop.horde.name, loop.local.identity), senders)
        new = TaskReply(reply, senders, is_from_terminate, last_cast)
        # Checking that the state is saved means calling ``hand_off``. An async ``hand_off`` cannot
        # be awaited here, so ``send_last`` does that check later.
        is_checked_later = sender is self.proc and is_coroutine_function(callback(loop, "hand_off"))
        with self.lock:
            has_ended = self.life.has_ended
            if not has_ended or is_checked_later:
                self.waiting[new] = None
        if not has_ended:
            self.proc.put(Step(partial(self._take, new)))
        elif not is_checked_later:
            self._send_after_last_save(new)

    def _take(self, one: TaskReply) -> None:
        if self.proc.held or self._is_ahead_of_cast(one):
            self.loop.arm(CAST_PAUSE, partial(self._take, one))
        else:
            del self.waiting[one]
            self.loop.pass_on(one.reply)

    def _is_ahead_of_cast(self, one: TaskReply) -> bool:
        return one.last_cast is not None and not self.targets.has_left(one.last_cast)

    # After the last save.

    def send_last(self) -> None:
        """Send or drop the replies that still wait. The key's process calls this."""
        with self.lock:
            waiting, self.waiting = self.waiting, {}
        if waiting:
            self.unhandled.await_posted()
        for one in waiting:
            self._send_after_last_save(one)

    def _send_after_last_save(self, one: TaskReply) -> None:
        proc = self.proc
        if self.life.phase == "unsaved" and not one.is_from_terminate:
            # Drop the reply, because it may confirm the very message that crashed the process.
            return
        if proc.pid in one.senders:
            if self._is_state_saved() and (one.is_from_terminate or self._was_heard(one)):
                one.reply.send(proc)
        elif proc.sched is None or proc.sched is THREAD.sched:
            self._send_if_heard(one)
        else:  # queue the check behind the messages that are on their way to the key's scheduler
            proc.sched.post(None, partial(self._send_if_heard, one))

    def _send_if_heard(self, one: TaskReply) -> None:
        if self._was_heard(one):
            from_ = one.reply.from_
            self.proc.node.delivery.emit(
                [ReplySignal(from_.pid, from_.ref, True, one.reply.value())]
            )

    def _was_heard(self, one: TaskReply) -> bool:
        """Return whether the key has handled all messages of a reply's sender."""
        return not (self._is_ahead_of_cast(one) or self.unhandled.may_have_one_of(one.senders))

    def _is_state_saved(self) -> bool:
        life = self.life
        if life.ending == "deletion":
            return life.phase == "deleted"
        try:
            digest = self.loop.saving.digest(self.loop.kept_state())
        except Exception:  # noqa: BLE001 - ``terminate`` may have closed what ``hand_off`` needs
            return False
        return not life.gate.unsaved and digest == life.gate.saved_digest


class UnhandledMessages:
    """The senders of one key's unhandled messages. Any thread may call the methods.

    A message does not name its sender, so senders are recorded from the beginning of the stop. A
    message that arrived earlier is assumed to have come from any process.
    """

    def __init__(self, proc: Process) -> None:
        self.proc = proc
        self.arrivals: list[tuple[Any, Family]] = []
        self.misses_unknown_sender = False

    def family(self, sender: Process) -> Family:
        """Return ``sender`` and the processes that started it, which all count as one sender."""
        above = [one for one in (*sender.callers, *sender.ancestors) if isinstance(one, Pid)]
        # Pid numbers only grow, so the comparison leaves out the key's process and all older
        # processes, such as the key's supervisors.
        return frozenset([sender.pid, *(x for x in above if x.number > self.proc.pid.number)])

    def record_senders(self) -> None:
        limit_of(self.proc).on_arrival = self._arrived

    def _arrived(self, item: Any, sender: Process | None) -> None:
        self.arrivals.append((item, Family() if sender is None else self.family(sender)))

    def close_mailbox(self) -> None:
        """Note that the key has handled its last message. Its process calls this."""
        self.record_senders()
        count = len(self.arrivals)
        self.await_posted()
        unhandled = {id(item) for item in queued(self.proc)}
        self.arrivals[:count] = [one for one in self.arrivals[:count] if id(one[0]) in unhandled]
        self._find_unrecorded()  # do this before ``terminate`` can take messages from the mailbox

    def await_posted(self) -> None:
        """In the key's green process, wait for the messages from other threads to arrive."""
        sched = self.proc.sched
        if sched is not None and sched.has_posts:
            wait_until(self.proc, partial(sched.post, None))

    def _find_unrecorded(self) -> None:
        items = queued(self.proc)
        recorded = {id(item) for item, _ in self.arrivals[:]}
        for item in items:
            if id(item) in recorded:
                continue
            if issubclass(type_of(item), Call):
                self.arrivals.append((item, Family([item.from_.pid])))
            elif _may_come_from_task(item):
                self.misses_unknown_sender = True

    def may_have_one_of(self, senders: Family) -> bool:
        self._find_unrecorded()
        return self.misses_unknown_sender or any(senders & one for _, one in self.arrivals[:])


def _may_come_from_task(item: Any) -> bool:
    """Return whether a message is neither otpy's own nor the result of a task that has ended."""
    is_result = is_tuple(item) and len(item) == 2 and type_of(item[0]) is Ref
    return not (is_result or bypasses(item) or issubclass(type_of(item), OwnItem))
