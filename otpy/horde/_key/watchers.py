"""The calls of ``horde.watch`` that wait at one process of a key.

After a change, each distinct request runs once for all its watchers, as a step of the loop. A
watcher is answered if the reply differs from the last one that it saw. Like any reply, the answer
is held back until the state is saved.
"""

from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING, Any

from otpy._behaviours._methods import MethodCall, call_method
from otpy._behaviours._singleton.handover import decline
from otpy._behaviours.results import NoReply, Reply
from otpy._distribution.codec import DecodeError, decode, encode
from otpy._runtime.delivery import answer_later
from otpy._runtime.process_state import Call, Cast, From
from otpy.horde._key.held_reply import HeldReply
from otpy.horde._key.loop import Step
from otpy.horde._key.tasks import TaskStep
from otpy.horde._routing.watch_calls import Seen
from otpy.horde._storage.store import digest_of
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import BadArgument, KeyDeleted, MaybeHandled, NotSendable
from otpy.terms.handover import Failure, Unhandled
from otpy.terms.values import type_of

if TYPE_CHECKING:
    from otpy.horde._key.durable_loop import DurableLoop

# Watchers must not crowd out other requests. So the next run of a watched method is delayed by this
# many seconds for each watcher that is answered, and for each further watched request that is due.
REST = 0.0005
# The fraction of ``max_queue`` that limits how many watchers are answered at once, because each of
# them calls again immediately.
MAILBOX_SHARE = 0.25
# The watchers of one request, grouped by the reply that they last saw, so that an unchanged reply
# costs only one comparison.
Groups = defaultdict[tuple[Any, ...], list[From]]


class KeyWatchers:
    """Manages a key's watchers. The key's process calls the methods, unless noted."""

    def __init__(self, loop: "DurableLoop") -> None:
        self.loop = loop
        self.waiting: dict[bytes, Groups] = {}  # the watchers, by their encoded request
        self.due: set[bytes] = set()  # the requests that are already scheduled to run again
        self.reading: bytes | None = None  # the request whose method is running
        self.version = self._version()
        self.rests_until = 0.0

    def calls(self) -> list[From]:
        """Return the watchers' calls, including cancelled ones. Any thread may call this."""
        groups = [group for one in self.waiting.copy().values() for group in one.copy().values()]
        return [from_ for group in groups for from_ in group]

    def add(self, call: Call, seen: Seen) -> None:
        """Register the call of a watcher. The row check has already been attempted."""
        loop = self.loop
        loop.is_reading = True
        request = call.request.arguments["request"]
        has_moved = seen.has_row and seen.pid != loop.proc.pid
        # The watcher may have seen a newer state at another process. If the row check has failed,
        # decline the call rather than answer with an older state.
        if has_moved and loop.table.checks.failed_after == loop.table.queue.client.answers:
            return decline(loop.proc, call.from_, "unchecked")
        loop.proc.defer_call(call.from_)
        # This process found no row at its start. If the watcher has seen a row version that another
        # process wrote, the key must have been deleted since then.
        if has_moved and loop.life.is_new and not _have_one_writer(seen.tag, loop.table.tag):
            return loop.life.hold(HeldReply(call.from_, self._deleted(), is_copy=True))
        self.waiting.setdefault(request, Groups(list))[_group(seen)].append(call.from_)
        if (seen.pid, seen.has_row, seen.state) != self._version():
            self._queue(request)

    def note_change(self) -> None:
        if (version := self._version()) != self.version:
            self.version = version
            for request in self.waiting:
                self._queue(request)

    def _version(self) -> tuple[Any, bool, bytes]:
        """Return the ``pid``, ``has_row`` and ``state`` of a ``Seen``, counting unsaved changes."""
        loop = self.loop
        gate = loop.life.gate
        has_row = loop.has_row() or (bool(gate.unsaved) and loop.life.saves != "interval")
        digest, _, _ = gate.latest()
        return loop.proc.pid, has_row, b"%b%r" % (digest or b"", loop.life.alarm_time)

    def drop_cancelled(self) -> None:
        owed = self.loop.proc.deferred or {}
        for request, groups in [*self.waiting.items()]:
            for group in groups.values():
                group[:] = [from_ for from_ in group if from_.ref in owed]
            if not any(groups.values()):
                del self.waiting[request]

    # Running the watched requests.

    def _queue(self, request: bytes) -> None:
        if request in self.due:
            return
        self.due.add(request)
        loop = self.loop
        # ``transact`` skips the row check, which a call or a save has just made.
        step = partial(loop.transact, TaskStep(partial(self._read, request)))
        if (rest := self.rests_until - loop.now()) > 0:
            loop.arm(rest, step)
        else:
            loop.proc.put(Step(step))
        if len(self.due) > 1:
            self._rest()

    def _rest(self) -> None:
        self.rests_until = max(self.rests_until, self.loop.now()) + REST

    def _read(self, request: bytes) -> None:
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
        loop.complete(loop._run, partial(self._run_method, request), call, Cast(call))

    def _let_own_tasks_poll(self, request: bytes) -> None:
        """Make the key's own saved tasks poll instead of waiting in ``horde.watch``.

        The key is about to be deleted, and the deletion waits until these tasks have ended.
        """
        for group in self.waiting[request].values():
            for from_ in [one for one in group if self.loop.is_own_task(one.pid)]:
                group.remove(from_)
                self.loop.life.hold(HeldReply(from_, ((), None), is_copy=True))

    def _run_method(self, request: bytes, call: MethodCall, state: Any) -> Any:
        loop = self.loop
        loop.note_method(call)
        if not loop.is_reading and call.name in loop.module._otpy_methods:
            why = (
                f"horde.watch: {call.owner}.{call.name} changes the state; watch a method that "
                "only reads it"
            )
            self._answer(request, Reply(Failure(BadArgument(why))))
            return NoReply(timeout=loop.idle_timeout)

        def finish(result: Any) -> Any:
            self.reading = None
            self._answer(request, result)
            # Keep the ``timeout=`` of the last callback, which a watcher's read must not cancel.
            return NoReply(timeout=loop.idle_timeout)

        async def finish_later(result: Any) -> Any:
            return finish(await result)

        self.reading = request
        result = loop.completed(call_method(loop, call, None, state))
        try:
            return finish_later(result) if is_awaitable(result) else finish(result)
        finally:
            del result  # it may hold an error, whose traceback leads to this frame

    def _answer(self, request: bytes, result: Any) -> None:
        loop = self.loop
        data = _encoded(result.reply) if issubclass(type_of(result), Reply) else None
        pid, has_row, state = self._version()
        reply = digest_of(data or state)
        seen = Seen(pid, has_row, state, reply, loop.table._row_id(), loop.table.known.version)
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
        """Fail all watchers of a deleted key, or the watchers whose request has crashed the key."""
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
    """Compare the first digits, because each process counts up from a random number."""
    return tag is not None and tag[:16] == own_tag[:16]


def _encoded(reply: Any) -> bytes:
    try:
        return encode(reply, "reply")
    except NotSendable as error:
        return encode(Failure(error))
