"""A conversation: one thread in the parent and one in the child, which run as one.

Either side may ask the other to do something, and waits for the result. While it waits it does what
it is asked in turn, so requests nest as calls do. A note needs no answer.

The head of any other frame ends with a pair. From the parent, this is the number of a new request,
and that of the child's request to which the frame belongs. From the child, it is the number of the
request that the frame makes, answers or resumes, and a list of outcomes (``_child_end.py``).

Values are copied. A function, an iterator or a table cannot be, so it is *lent*: it stays where it
is, and the other side gets a ``Proxy``.
"""

import builtins
import itertools
import socket
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from traceback import walk_tb
from types import TracebackType
from typing import Any, Self

import msgspec

from otpy._runtime._bare_frames import empty_frame
from otpy._runtime.process_state import Undo
from otpy._runtime.reports import function_name
from otpy.peer._context import in_trace, trace
from otpy.peer._pickling import imported
from otpy.peer._wire import NOTHING, Frame, Packed, Wire, pack
from otpy.terms.errors import NotSendable, OtpyError, ProcessExit
from otpy.terms.pid import Pid
from otpy.terms.reasons import Crash

# Relies on internals of CPython: a generator has a frame before it runs. If that changes, the
# traceback of isolated code cannot be rebuilt. Check with tests/peer/test_context.py.

ASK, RETURN, RAISE, NOTE, REPORT, ABANDONED = range(6)
IDLE = 0  # stands for the number of a request while the child has made none
MAIN_TALK = 0  # the number of the conversation between the owner and the child's main thread
MAIN_IN_CHILD = "__mp_main__"  # the ``__name__`` of the program's script, as in ``multiprocessing``
Place = tuple[str, str, str, int]  # a frame's module, file, function and line
Result = tuple[Sequence[Any], Packed]  # the plain fields of an answer, and its value
Handler = Callable[..., Result]  # gets the conversation, the request's value and its plain fields


class Gone(BaseException):
    """The other side has ended. ``unsent`` is True if it surely has not seen the request."""

    def __init__(self, unsent: bool = False) -> None:
        super().__init__("the other OS process has ended")
        self.unsent = unsent


class Abandoned(BaseException):
    """Ends a request whose caller has been interrupted or cancelled."""


class Side:
    """The part of one of the two OS processes in all conversations between them."""

    def __init__(self) -> None:
        self.handlers: dict[str, Handler] = {"lent": self._use_lent}
        self.lent: dict[int, Any] = {}
        self.dropped: deque[int] = deque()  # the proxies that nobody refers to any more
        self._unread: dict[int, list[Any]] = {}  # items of lent iterators that have not arrived
        self._numbers = itertools.count()

    def open(self, talk: "Conversation", value: Packed) -> Any:
        """Return a value of the other side. Raises ``DecodeError``."""
        return value.open(partial(self._find_or_receive, talk))

    def _find_or_receive(self, talk: "Conversation", module: str, name: str) -> Any:
        found = self.find(talk, module, name)
        return self._received if found is Lent else found

    def find(self, talk: "Conversation", module: str, name: str) -> Any:
        """Return a class or function that the other side has named."""
        return imported(module, name)

    def ask(self, what: str, fields: Sequence[Any], value: Packed) -> Any:
        """Ask the other side as the current process, and return the value of its answer."""
        raise NotImplementedError

    def take_dropped(self) -> list[int]:
        taken: list[int] = []
        try:
            while True:
                taken.append(self.dropped.popleft())
        except IndexError:
            return taken

    def note(self, frame: Frame) -> None:
        if frame.head[1] == "dropped":
            for number in frame.head[2]:
                self.lent.pop(number, None)
                self._unread.pop(number, None)

    def lend(self, value: Any, named_as: Any) -> "Lent":
        """Return what the other side turns into a proxy for the value."""
        number = next(self._numbers)
        self.lent[number] = value
        return Lent(number, function_name(named_as), id(value))

    def _received(self, *fields: Any) -> Any:
        """Return a proxy for the fields of a ``Lent``, or the original if it comes back."""
        value = Lent(*fields)
        if value.identity is None:
            return self.lent[value.number]
        is_lease = value.name.startswith("otpy.") and value.name.endswith(".Lease")
        return (LeaseProxy if is_lease else Proxy)(self, value)

    def _use_lent(self, talk: "Conversation", value: Packed, number: int, method: str) -> Result:
        if method == "__next__":
            unread = self._unread.setdefault(number, [])
            item = unread.pop() if unread else next(self.lent[number])
            talk.undo.append(partial(unread.append, item))
            return (), pack(item, "result")
        self._unread.pop(number, None)  # a closed stream has no items
        function = self.lent[number] if method == "call" else getattr(self.lent[number], method)
        return (), pack(function(*self.open(talk, value)), "result")


class Lent(msgspec.Struct, frozen=True):
    """A lent value on the wire. ``identity`` is None on its way back."""

    number: int
    name: str
    identity: int | None


class Proxy:
    """Stands for a function, an iterator or a table of the other OS process."""

    __del__ = property(attrgetter("_drop"))  # see ``Shared``
    _drop: Callable[[], object] = tuple

    def __init__(self, side: Side, lent: Lent) -> None:
        self._drop = partial(side.dropped.append, lent.number)
        self.side = side
        self.lent = lent
        self.__module__, _, self.__qualname__ = lent.name.rpartition(".")
        self.__name__ = self.__qualname__

    def _use(self, method: str, *args: Any) -> Any:
        return self.side.ask("lent", (self.lent.number, method), pack(args, "arguments"))

    def __call__(self, *args: Any) -> Any:
        return self._use("call", *args)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return self._use("__next__")

    def close(self) -> None:
        self._use("close")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Proxy) and other.lent.identity == self.lent.identity

    def __hash__(self) -> int:
        return hash(self.lent.identity)

    def __repr__(self) -> str:
        return f"<{self.lent.name} of another OS process>"


class LeaseProxy(Proxy):
    """Stands for a lease, which only the parent can keep up to date."""

    def valid(self) -> bool:
        return bool(self._use("valid"))

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return self._use("__getattribute__", name)


class Conversation:
    """An end of a conversation that only answers. ``ParentEnd`` and ``ChildEnd`` also ask."""

    wire_class: type[Wire] = Wire

    def __init__(self, sock: socket.socket, side: Side) -> None:
        self.wire = self.wire_class(sock)
        self.side = side
        self.pid: Pid | None = None  # in a child: the process of the parent, once it is known
        self.has_server = False  # in a child: True if that process lives on between its requests

    def value(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Any:
        """Return the value of the answer to a request, or raise its exception. Raises ``Gone``."""
        raise NotImplementedError

    @property
    def undo(self) -> Undo:
        """The steps to take if the answer to the present request does not reach its caller."""
        return []

    def serve(self) -> None:
        """Handle requests and notes until the other side ends, which raises ``Gone``."""
        try:
            while True:
                frame = self.wire.receive()
                if frame.head[0] == NOTE:
                    self.side.note(frame)
                else:
                    number = frame.head.pop()[0]
                    head, value, _ = self.handle(frame)
                    self.wire.send((*head, (number, ())), value)
        except EOFError, ConnectionError:
            raise Gone from None

    def handle(self, request: Frame) -> tuple[Sequence[Any], Packed, BaseException | None]:
        """Carry out a request; return the head and the value of its answer, and its exception."""
        _, what, headers, *fields = request.head
        try:
            handler = self.side.handlers[what]
            if headers and headers != trace():
                handler = partial(in_trace, headers, handler)
            head, value = handler(self, request.value, *fields)
        except Gone:
            raise
        except BaseException as error:  # noqa: BLE001 - raised again on the other side
            return (RAISE, isinstance(error, Rebuilt)), _packed_error(error), error
        return (RETURN, *head), value, None


# Exceptions. otpy's travel as they are. Any other is rebuilt with its name, text and frames.


class Rebuilt(Exception):
    """The base of the classes that stand for an exception of the other OS process."""

    def __str__(self) -> str:
        return str(self.args[0])


class RemoteTraceback(Exception):
    """The cause of a rebuilt exception, if the original has more to show than its frames."""

    def __str__(self) -> str:
        return f"in the other OS process:\n{self.args[0].rstrip()}"


def _packed_error(error: BaseException) -> Packed:
    if isinstance(error, ProcessExit):
        try:
            return pack((ProcessExit(error.reason), None), "reason")
        except NotSendable as refused:
            return pack((ProcessExit(("not_sendable", str(refused))), None))
    if isinstance(error, OtpyError) and type(error).__module__.startswith("otpy."):
        try:
            return pack((error, *described(error)))
        except NotSendable:
            pass  # it has a value that cannot be sent, so only its text goes
    return pack((None, *described(error)))


def described(error: BaseException) -> tuple[Crash, list[Place]]:
    """Return the texts and the frames of an exception, for ``rebuilt``."""
    crash = Crash.of(error)
    more = error.__cause__ or error.__context__ or hasattr(error, "__notes__")
    text = crash.traceback_text if more or isinstance(error, (ExceptionGroup, SyntaxError)) else ""
    texts = (crash.type.replace(MAIN_IN_CHILD, "__main__"), crash.message, text)
    return Crash(*(text.encode(errors="backslashreplace").decode() for text in texts)), [
        (str(frame.f_globals.get("__name__")), frame.f_code.co_filename, frame.f_code.co_name, line)
        for frame, line in walk_tb(error.__traceback__)
    ]


def rebuilt(
    error: BaseException | None, crash: Crash | None, places: Sequence[Place] = ()
) -> BaseException:
    """Return an exception whose ``Crash`` equals this one, and whose traceback includes its own."""
    if crash is None:
        assert error is not None
        return error
    if error is None:
        known = getattr(builtins, crash.type, None)
        plain = isinstance(known, type) and issubclass(known, Exception) and known is not Exception
        bases: Any = (Rebuilt, known) if plain and known is not ExceptionGroup else (Rebuilt,)
        kind: Any = type(crash.type, bases, {"__module__": "builtins"})
        made: BaseException = kind.__new__(kind)
        made.args = (crash.message,)
        error = made
    if crash.traceback_text:
        object.__setattr__(error, "__cause__", RemoteTraceback(crash.traceback_text))  # if frozen
    for module, file, name, line in reversed(places):
        frame = empty_frame(module, file, name)
        error.with_traceback(TracebackType(error.__traceback__, frame, -1, line or 0))
    return error
