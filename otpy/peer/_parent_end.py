"""The parent's end of a conversation, which mirrors the interruptions of the child's code.

``_child_end.py`` has the rules. The runtime already lets a signal handler call otpy or raise while
its process waits, and an *errand* of the process does the same on behalf of the child's handler.
"""

import socket
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from otpy._runtime._current import THREAD, current
from otpy._runtime.process_state import Interrupted, Undo
from otpy._runtime.threads import ThreadProcess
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
    Side,
    rebuilt,
)
from otpy.peer._wire import NOTHING, Frame, Packed


class _Request(msgspec.Struct):
    """A request of the child, until its outcome is known."""

    number: int
    undo: Undo
    is_given_up: bool = False
    is_unwinding: bool = False  # True once ``Abandoned`` has been raised in it
    is_answered: bool = False

    def roll_back(self) -> None:
        while self.undo:
            self.undo.pop()()


class ParentEnd(Conversation):
    """The parent's end. ``summon`` makes the process call ``attend`` in its next wait."""

    def __init__(self, sock: socket.socket, side: Side, summon: Callable[[], None]) -> None:
        super().__init__(sock, side)
        self._summon = summon
        self._asked = 0
        self._answers: dict[int, Frame | None] = {}  # by the open requests of this end
        self._requests: dict[int, _Request] = {}
        self._serving = _Request(IDLE, [])  # the innermost request that is being handled
        self._raised: BaseException | None = None  # the exception of the latest request
        self._deferred: Frame | None = None  # a frame that waits until a given-up request has ended
        self._resumed: int | None = None  # the request to whose wait the child has returned
        self._cancelled: int | None = None
        self._is_alerted = False
        self._is_reading = False  # True during a note, whose log handler must read no further frame

    def ask(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Frame:
        """Return the answer to a request, or raise its exception. Raises ``Gone``."""
        number = self._asked = self._asked + 1
        try:
            if self.side.dropped:
                self.wire.send((NOTE, "dropped", self.side.take_dropped()))
            self.wire.send((ASK, what, trace(), *fields, (number, self._serving.number)), value)
        except ConnectionError:
            raise Gone(unsent=True) from None
        self._answers[number] = None
        try:
            while (frame := self._answers[number]) is None:
                self._step()
        finally:
            del self._answers[number]
        raised, self._raised = self._raised, None
        if frame.head[0] == RETURN:
            return frame
        if frame.head[1] and raised is not None:
            raise raised
        raise rebuilt(*self.side.open(self, frame.value))

    def value(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Any:
        return self.side.open(self, self.ask(what, fields, value).value)

    def serve(self) -> None:
        while True:
            self._step()

    @property
    def undo(self) -> Undo:
        return self._serving.undo

    def alert(self, cancelled: int | None = None) -> None:
        """Have the process read the child's frames, and perhaps end a request; from any thread."""
        if cancelled is not None:
            self._cancelled = cancelled
        self._is_alerted = True
        self._summon()

    def attend(self) -> None:
        """Handle what the child has sent during a wait of the process. Raises ``Abandoned``."""
        serving = self._serving
        if self._is_reading or serving.is_unwinding:
            return
        if self._cancelled == serving.number:
            serving.is_given_up = True
        try:
            with Interrupted(current()):
                self._is_alerted = False
                while serving.is_given_up or self._deferred or self.wire.is_readable():
                    self._is_alerted = True  # so that a wait within this step reads frames too
                    self._resumed = serving.number
                    self._step()
                    while self._resumed != serving.number:
                        self._step()
                    self._is_alerted = False
        except Gone:
            self._is_alerted = False  # the watcher ends the process

    def _step(self) -> None:
        """Handle one frame. Raises ``Gone``, and ``Abandoned`` in a request that is given up."""
        if self._serving.is_given_up:
            self._serving.is_unwinding = True
            raise Abandoned
        try:
            frame, self._deferred = self._deferred or self.wire.receive(), None
            if frame.head[0] == NOTE:
                self._note(frame)
                return
            number, outcomes = frame.head[-1]
            for request, is_delivered in outcomes:
                self._settle(request, is_delivered)
            if self._serving.is_given_up:
                self._deferred = frame
                return
            del frame.head[-1]
            if frame.head[0] == ASK:
                self._answer(frame, number)
                self._resumed = None
            elif frame.head[0] == REPORT:
                self._resumed = self._resumed if number is None else number
            elif number in self._answers:
                self._answers[number] = frame
        except EOFError, ConnectionError:
            raise Gone from None

    def _note(self, frame: Frame) -> None:
        self._is_reading = True
        try:
            self.side.note(frame)
        finally:
            self._is_reading = False
            self._repeat_alert()

    def _repeat_alert(self) -> None:
        if self._is_alerted:
            self._summon()

    def _settle(self, number: int, is_delivered: bool) -> None:
        request = self._requests.pop(number, None)
        if request is not None and not is_delivered:
            request.is_given_up = True
            if request.is_answered:
                request.roll_back()

    def _answer(self, frame: Frame, number: int) -> None:
        outer = self._serving
        request = self._serving = self._requests[number] = _Request(number, [])
        self._repeat_alert()
        me = THREAD.proc or current()  # a dead process answers too
        assert isinstance(me, ThreadProcess)
        outer_undo, me.undo = me.undo, None
        try:
            head, value, raised = self.handle(frame)
        finally:
            me.undo = outer_undo
            self._serving = outer
            self._repeat_alert()
        request.is_answered = True
        if request.is_given_up:
            request.roll_back()
            head, value = (ABANDONED,), NOTHING
        elif raised is not None:
            self._raised = raised
        self.wire.send((*head, (None, number)), value)
