"""The child's end of a conversation, which signal handlers and destructors may interrupt.

Such code runs as the process that it has interrupted, as it would without isolation. The parent's
thread mirrors what happens here (``_parent_end.py``):

- Each frame of the parent names the request that it belongs to, and only the wait of that request
  takes it. So a handler neither gets another call's answer nor runs a callback.
- Each frame of the child reports which answers have reached their callers, and which requests an
  exception has ended. The parent ends the waits of the latter, and undoes their receives.
- The parent's thread does not read the socket while its process waits. So a frame that it does not
  expect is followed by an *alert* to the watcher, which wakes that thread.
- After a handler's call, the parent pauses the interrupted wait until the child reports that the
  handler has returned. Otherwise that wait could take a message that the handler expects.

An answer counts as delivered at the end of ``value``. From there to the user's code there must be
only returns from plain calls of Python functions, because Python runs no handler after those.
"""

import itertools
import socket
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from otpy._distribution.codec import DecodeError
from otpy._runtime.signal_handlers import own
from otpy.peer._context import trace
from otpy.peer._conversation import (
    ABANDONED,
    ASK,
    IDLE,
    NOTE,
    REPORT,
    RETURN,
    Abandoned,
    Conversation,
    Gone,
    rebuilt,
)
from otpy.peer._reentrant_wire import ReentrantWire
from otpy.peer._wire import NOTHING, Frame, Packed, frame_of
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy.peer._child import Child

RECLAIM_INTERVAL = 0.005  # seconds between two checks whether a borrower has left its request


class Access:
    """The right of one thread or task to use a conversation."""

    pid: Pid | None = None
    loan: "Loan | None" = None  # while another thread has that right
    spare: "ChildEnd | None" = None  # for signal handlers, while this one is unavailable

    def value(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Any:
        """Return the value of the answer to a request, or raise its exception."""
        raise NotImplementedError

    def notify(self, head: Sequence[Any], value: Packed) -> bool:
        """Send a note; return False if the conversation is over."""
        raise NotImplementedError

    def cancel(self) -> None:
        """Make the request for which another thread waits raise ``Abandoned``, if there is one."""
        raise NotImplementedError

    def discard_answer(self) -> None:
        """Report that the latest answer has not reached its caller after all."""
        raise NotImplementedError

    def is_available(self) -> bool:
        """Return whether the holder may use the conversation now."""
        self.reclaim()
        return self.loan is None

    def reclaim(self) -> None:
        """Take the conversation back if its loan is over, and end the borrower's request."""
        loan = self.loan
        if loan is not None and loan.is_over:
            while loan.uses:
                loan.cancel()
                time.sleep(RECLAIM_INTERVAL)
            self.loan = None


class Loan(Access):
    """The access of another thread, for which the lender waits."""

    def __init__(self, lender: Access) -> None:
        self._lender = lender
        self.pid = lender.pid
        self.is_over = False
        self._has_asked = False
        self.uses = 0  # incremented before ``is_over`` is read, so that the lender sees a use

    def cancel(self) -> None:
        if self.uses:
            self._lender.cancel()

    def discard_answer(self) -> None:
        if self._has_asked and not self.is_over:
            self._lender.discard_answer()

    def value(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Any:
        self.uses += 1
        try:
            if self.is_over:
                raise Abandoned
            self._has_asked = True
            return self._lender.value(what, fields, value)
        finally:
            self.uses -= 1

    def notify(self, head: Sequence[Any], value: Packed) -> bool:
        self.uses += 1
        try:
            return not self.is_over and self._lender.notify(head, value)
        finally:
            self.uses -= 1


class ChildEnd(Conversation, Access):
    """The child's end of the conversation that both sides know by ``number``."""

    wire_class = ReentrantWire
    wire: ReentrantWire  # pyright: ignore[reportIncompatibleVariableOverride]

    def __init__(self, sock: socket.socket, child: "Child", number: int) -> None:
        super().__init__(sock, child)
        self._child = child
        self._number = number
        self._numbers = itertools.count(IDLE + 1)
        self._waits: tuple[int, ...] = ()  # the open requests, from the outermost on
        self._outcomes: dict[int, bool] = {}  # unreported requests; True if the answer arrived
        self._is_busy = False  # True inside this class, where only a handler can call it again
        self._cancellable: int | None = None  # the request whose answer is awaited right now
        self._is_idle = False  # True between two requests of the parent

    def is_available(self) -> bool:
        if self.loan is not None and not super().is_available():
            return False
        # Between two requests, only a server has a process in the parent that could answer.
        return self.has_server or not self._is_idle

    def value(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Any:
        number = next(self._numbers)
        is_nested = self._is_busy
        outer = self._waits
        is_delivered = False
        try:
            self._is_busy = True
            self._waits = (*outer, number)
            if self.side.dropped:
                self.wire.post((NOTE, "dropped", self.side.take_dropped()))
            self._send((ASK, what, trace(), *fields), number, value, is_nested)
            frame, raised = self._await(number)
            self._is_busy = is_nested
            result, error = self._opened(frame, raised)
            is_delivered = True
        finally:
            self._outcomes[number] = is_delivered
            self._waits = outer
            try:
                if not is_delivered:
                    self._is_busy = True
                    self._report_interruption()
            finally:
                self._is_busy = is_nested
                self.wire.is_disturbed = is_nested
        if error is None:
            return result
        try:
            raise error
        finally:
            error = raised = None  # a cycle would keep the caller's variables

    def _opened(
        self, frame: Frame, raised: BaseException | None
    ) -> tuple[Any, BaseException | None]:
        kind = frame.head[0]
        if kind == ABANDONED:
            raise Abandoned
        if kind != RETURN and frame.head[1] and raised is not None:
            return None, raised
        try:
            value = self.side.open(self, frame.value)
        except DecodeError as error:  # it counts as delivered, or it would block the mailbox
            return None, error
        return (value, None) if kind == RETURN else (None, rebuilt(*value))

    def _report_interruption(self) -> None:
        try:
            self._send((REPORT,), None)
        except Gone:
            pass  # the exception that has interrupted the caller is raised instead

    def cancel(self) -> None:
        if (number := self._cancellable) is not None:
            self._child.notify_watcher(("alert", self._number, number))

    def discard_answer(self) -> None:
        for number in list(self._outcomes)[-1:]:
            self._outcomes[number] = False

    def notify(self, head: Sequence[Any], value: Packed) -> bool:
        is_nested = self._is_busy
        try:
            self._is_busy = True
            self.wire.post((NOTE, *head), value)
            self._flush(is_nested)
        except Gone:
            return False
        finally:
            self._is_busy = is_nested
            self.wire.is_disturbed = is_nested
        return True

    def serve(self) -> None:
        self._is_busy = self._is_idle = True
        self._waits = (IDLE,)
        self._await(IDLE)

    def _await(self, number: int) -> tuple[Frame, BaseException | None]:
        """Return the answer to a request, and the latest exception of the requests within it."""
        wire = self.wire
        raised = None
        while True:
            if wire.is_disturbed:
                wire.is_disturbed = False
                self._send((REPORT,), number)
            frame = self._take(number) if wire.arrived else None
            if frame is None:
                try:
                    self._cancellable = number or None
                    wire.collect()
                except own(EOFError):
                    raise Gone from None
                finally:
                    self._cancellable = None
            elif frame.head[0] == ASK:
                raised = self._answer(frame) or raised
                if number == IDLE:
                    raised = None
            else:
                return frame, raised

    def _take(self, number: int) -> Frame | None:
        """Return the next frame for a request. Frames for interrupted requests stay queued."""
        arrived = self.wire.arrived
        for key, raw in arrived.copy().items():
            head = raw[0]
            request = None if head[0] == NOTE else head[-1][1]
            if (request == number or request not in self._waits) and arrived.pop(key, None):
                frame = frame_of(raw)  # even if it is dropped, so that its descriptors are closed
                if request == number:
                    return frame
                if request is None:
                    self.side.note(frame)
        return None

    def _answer(self, request: Frame) -> BaseException | None:
        """Answer a request of the parent, and return its exception."""
        number = request.head.pop()[0]
        was_idle = self._is_idle
        try:
            self._is_busy = self._is_idle = False
            head, value, raised = self.handle(request)
        finally:
            self._is_busy = True
            self._is_idle = was_idle
        self._send(head, number, value)
        return raised

    def _send(
        self, head: Sequence[Any], number: int | None, value: Packed = NOTHING, alerts: bool = False
    ) -> None:
        """Send a frame with the outcomes. If this is interrupted, the next frame repeats them."""
        access = self._child.here.talk
        if access is not None and access.loan is not None:
            access.reclaim()
        if not self._outcomes:
            self.wire.post((*head, (number, ())), value)
            self._flush(alerts)
            return
        outcomes = self._outcomes.copy()
        self.wire.post((*head, (number, [*outcomes.items()])), value)
        self._flush(alerts or False in outcomes.values())
        for reported in outcomes:
            self._outcomes.pop(reported, None)

    def _flush(self, alerts: bool) -> None:
        """Send all queued frames, and then the alert, so that the woken parent finds them."""
        try:
            while True:
                is_done = self.wire.flush()
                if alerts:
                    self._child.notify_watcher(("alert", self._number, None))
                if is_done:
                    return
                self.wire.await_room()
                alerts = alerts or False in self._outcomes.values()
        except own(ConnectionError):
            raise Gone from None
