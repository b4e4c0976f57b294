"""The calls of ``horde.watch`` that wait at one process of a key.

After a change, each distinct request runs once for all its watchers, as a step of the loop. Those
who have seen another reply get the new one, which waits at the gate like the reply to any call.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from otpy.behaviours._methods import MethodCall, call_method
from otpy.behaviours._singleton.handover import decline
from otpy.behaviours.results import NoReply, Reply
from otpy.distribution.codec import DecodeError, decode, encode
from otpy.horde._hosting.held_reply import HeldReply
from otpy.horde._hosting.key_tasks import TaskStep
from otpy.horde._hosting.loop import Step
from otpy.horde._hosting.saved_loop import SavedKeyLoop
from otpy.horde._hosting.table_loop import TableKeyLoop
from otpy.horde._routing.watch_calls import Seen
from otpy.horde._storage.store import digest_of
from otpy.runtime.delivery import answer_later
from otpy.runtime.process_state import Call, Cast, From
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import BadArgument, KeyDeleted, MaybeHandled, NotSendable
from otpy.terms.handover import Failure, Unhandled
from otpy.terms.pid import Pid
from otpy.terms.values import type_of

REST = 0.0005  # seconds without reads for each answer and further read, which writers can use
MAILBOX_SHARE = 0.25  # the share of a ``max_queue`` that the next calls of watchers may fill
# The calls that wait with one request, grouped so that an unchanged reply costs one comparison.
Groups = defaultdict[tuple[Any, ...], list[From]]


class KeyWatchers:
    """The watchers of one process, which calls the methods unless they say otherwise."""

    def __init__(self, loop: TableKeyLoop, is_own_task: Callable[[Pid], bool]) -> None:
        self.loop = loop
        self.is_own_task = is_own_task
        self.waiting: dict[bytes, Groups] = {}  # by the encoded request
        self.due: set[bytes] = set()  # the requests whose next read is on its way
        self.reading: bytes | None = None  # the request whose method is running
        self.version = self._version()
        self.rests_until = 0.0

    def calls(self) -> list[From]:
        """Return the calls that wait, including those that were given up; from any thread."""
        groups = [group for one in self.waiting.copy().values() for group in one.copy().values()]
        return [from_ for group in groups for from_ in group]

    def add(self, call: Call, seen: Seen) -> None:
        """Take a call, for which the row has been checked."""
        loop = self.loop
        loop.is_reading = True
        request = call.request.arguments["request"]
        has_moved = seen.has_row and seen.pid != loop.proc.pid
        # Without a check of the row, the other process may have shown a later state.
        if has_moved and loop.store.checks.failed_after == loop.store.queue.answers:
            return decline(loop.proc, call.from_, "unchecked")
        loop.proc.defer_call(call.from_)
        # If only this process has ever written the row, any other tag was that of an earlier row.
        if has_moved and loop.life.is_new and not _have_one_writer(seen.tag, loop.store.tag):
            return loop.life.hold(HeldReply(call.from_, self._deleted(), is_copy=True))
        self.waiting.setdefault(request, Groups(list))[_group(seen)].append(call.from_)
        if (seen.pid, seen.has_row, seen.state) != self._version():
            self._queue(request)

    def note_change(self) -> None:
        """Have all requests read again if the state has changed."""
        if (version := self._version()) != self.version:
            self.version = version
            for request in self.waiting:
                self._queue(request)

    def _version(self) -> tuple[Any, bool, bytes]:
        """Return the first three fields of a ``Seen``, as they are once an answer has left."""
        loop = self.loop
        gate = loop.life.gate
        has_row = loop._has_row() or (bool(gate.unsaved) and loop.life.saves != "interval")
        digest = gate.unsaved[-1].digest if gate.unsaved else gate.saved_digest
        return loop.proc.pid, has_row, b"%b%r" % (digest or b"", loop.life.alarm_time)

    def drop_cancelled(self) -> None:
        """Forget the calls that were given up."""
        owed = self.loop.proc.deferred or {}
        for request, groups in [*self.waiting.items()]:
            for group in groups.values():
                group[:] = [from_ for from_ in group if from_.ref in owed]
            if not any(groups.values()):
                del self.waiting[request]

    # Reading.

    def _queue(self, request: bytes) -> None:
        if request in self.due:
            return
        self.due.add(request)
        loop = self.loop
        # This skips the check of the row, because a call or a save has just made one.
        step = partial(SavedKeyLoop.handle, loop, TaskStep(partial(self._read, request)))
        if (rest := self.rests_until - loop.now()) > 0:
            loop.arm(rest, step)
        else:
            loop.proc.put(Step(step))
        if len(self.due) > 1:
            self._rest()

    def _rest(self) -> None:
        self.rests_until = max(self.rests_until, self.loop.now()) + REST

    def _read(self, request: bytes) -> Any:
        loop = self.loop
        self.due.discard(request)
        if request not in self.waiting:
            return None
        if loop.life.books.is_deleting:
            return self._let_own_tasks_poll(request)
        try:
            call = decode(request)
        except DecodeError as error:
            return self._answer(request, Reply(Failure(Unhandled(("unreadable", str(error))))))
        return loop._run(partial(self._run_method, request), call, Cast(call))

    def _let_own_tasks_poll(self, request: bytes) -> None:
        """Have the key's own tasks send plain calls, because its deletion waits for them."""
        for group in self.waiting[request].values():
            for from_ in [one for one in group if self.is_own_task(one.pid)]:
                group.remove(from_)
                self.loop.life.hold(HeldReply(from_, ((), None), is_copy=True))

    def _run_method(self, request: bytes, call: MethodCall, state: Any) -> Any:
        loop = self.loop
        loop._note_method(call)
        if not loop.is_reading and call.name in loop.module._otpy_methods:
            why = f"horde.watch: {call.owner}.{call.name} changes the state; watch one that reads"
            self._answer(request, Reply(Failure(BadArgument(why))))
            return NoReply(timeout=loop.idle_timeout)

        def finish(result: Any) -> Any:
            self.reading = None
            self._answer(request, result)
            return NoReply(timeout=loop.idle_timeout)  # a watcher does not cancel a timeout

        async def finish_later(result: Any) -> Any:
            return finish(await result)

        self.reading = request
        result = loop.completed(call_method(loop, call, None, state))
        return finish_later(result) if is_awaitable(result) else finish(result)

    def _answer(self, request: bytes, result: Any) -> None:
        loop = self.loop
        data = _encoded(result.reply) if issubclass(type_of(result), Reply) else None
        pid, has_row, state = self._version()
        reply = digest_of(data or state)
        seen = Seen(pid, has_row, state, reply, loop.store._row_id(), loop.store.known.version)
        groups = self.waiting[request]
        behind = [from_ for x in [*groups] if x != _group(seen) for from_ in groups.pop(x)]
        limit = loop.proc.limit
        room = len(behind) if limit is None else max(1, int(limit.size * MAILBOX_SHARE))
        for from_ in behind[:room]:
            loop.life.hold(HeldReply(from_, (tuple(seen), data), is_copy=True))
            self._rest()
        if behind[room:]:
            groups[_group(Seen())] = behind[room:]
            self._queue(request)
        elif not groups:
            del self.waiting[request]

    # The end of the process. A watcher that gets no answer here goes on with the next process.

    def finish(self, reason: Any) -> None:
        """End the watches of a deleted key, or those whose method has crashed it."""
        proc = self.loop.proc
        if self.loop.life.phase == "deleted":
            answer = self._deleted()
            for from_ in self.calls():
                answer_later(proc, from_, True, answer)
        elif self.reading is not None and self.loop.life.ending == "crash":
            answer = (), _encoded(Failure(MaybeHandled(reason)))
            for group in self.waiting[self.reading].values():
                for from_ in group:
                    answer_later(proc, from_, True, answer)

    def _deleted(self) -> tuple[Any, ...]:
        return (), encode(Failure(KeyDeleted(f"{self.loop.local.title} was deleted")))


def _group(seen: Seen) -> tuple[Any, ...]:
    return seen.pid, seen.has_row, seen.reply


def _have_one_writer(tag: str | None, own_tag: str) -> bool:
    """Compare the first digits of two tags. Each process counts up from a random number."""
    return tag is not None and tag[:16] == own_tag[:16]


def _encoded(reply: Any) -> bytes:
    try:
        return encode(reply, "reply")
    except NotSendable as error:
        return encode(Failure(error))
