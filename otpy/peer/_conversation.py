"""A conversation: one thread in the parent and one in the child, which run as one.

Either side may ask the other to do something, and waits for the result. While it waits it does what
it is asked in turn, so requests nest as calls do. A note needs no answer.

Values are copied. A function, an iterator or a table cannot be, so it is *lent*: it stays where it
is, and the other side gets a ``Proxy``.
"""

import builtins
import itertools
import socket
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from traceback import walk_tb
from types import FunctionType, TracebackType
from typing import Any, Self

import msgspec

from otpy.peer._context import in_trace, trace
from otpy.peer._pickling import imported
from otpy.peer._wire import NOTHING, Frame, Packed, Wire, pack
from otpy.runtime.reports import function_name
from otpy.terms.errors import NotSendable, OtpyError, ProcessExit
from otpy.terms.pid import Pid
from otpy.terms.reasons import Crash

# Relies on internals of CPython: a generator has a frame before it runs. If that changes, the
# traceback of isolated code cannot be rebuilt. Check with tests/peer/test_context.py.

ASK, RETURN, RAISE, NOTE = range(4)
MAIN_IN_CHILD = "__mp_main__"  # the ``__name__`` of the program's script, as in ``multiprocessing``
Place = tuple[str, str, str, int]  # a frame's module, file, function and line
Result = tuple[Sequence[Any], Packed]  # the plain fields of an answer, and its value
Handler = Callable[..., Result]  # gets the conversation, the request's value and its plain fields


class Gone(BaseException):
    """The other side has ended. ``unsent`` is True if it surely has not seen the request."""

    def __init__(self, unsent: bool = False) -> None:
        super().__init__("the other OS process has ended")
        self.unsent = unsent


class Side:
    """The part of one of the two OS processes in all conversations between them."""

    def __init__(self) -> None:
        self.handlers: dict[str, Handler] = {"lent": self._use_lent}
        self.lent: dict[int, Any] = {}
        self.dropped: deque[int] = deque()  # the proxies that nobody refers to any more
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

    def abandon(self, talk: "Conversation") -> bool:
        """Give up a request whose wait a stop signal has ended; return False if there was none."""
        return False

    def note(self, frame: Frame) -> None:
        """Handle a note of the other side."""
        if frame.head[1] == "dropped":
            for number in frame.head[2]:
                self.lent.pop(number, None)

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
        function = self.lent[number] if method == "call" else getattr(self.lent[number], method)
        return (), pack(function(*self.open(talk, value)), "result")


class Lent(msgspec.Struct, frozen=True):
    """A lent value on the wire. ``identity`` is None on its way back."""

    number: int
    name: str
    identity: int | None


class Proxy:
    """Stands for a function, an iterator or a table of the other OS process."""

    def __init__(self, side: Side, lent: Lent) -> None:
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
        """Close a stream."""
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

    def __del__(self) -> None:
        self.side.dropped.append(self.lent.number)


class LeaseProxy(Proxy):
    """Stands for a lease, which only the parent can keep up to date."""

    def valid(self) -> bool:
        """Return whether the lease is valid now."""
        return bool(self._use("valid"))

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return self._use("__getattribute__", name)


class Conversation:
    """An end of a conversation."""

    def __init__(self, sock: socket.socket, side: Side) -> None:
        self.wire = Wire(sock)
        self.side = side
        self.pid: Pid | None = None  # in a child: the process of the parent, once it is known
        self.asked = 0  # requests that this end has sent
        self.served = 0  # requests that it has received
        self._raised: BaseException | None = None  # by the latest of these
        self._abandoned = 0  # requests whose answers must not pass for those of later requests

    def ask(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Frame:
        """Return the answer to a request, or raise its exception. Raises ``Gone``."""
        dropped = self.side.dropped
        self.asked += 1
        try:
            if dropped:
                self.wire.send((NOTE, "dropped", _take_all(dropped)))
            self.wire.send((ASK, what, trace(), *fields), value)
            frame = self.serve()
        except ConnectionError:  # of the sends, because ``serve`` raises ``Gone`` itself
            raise Gone(unsent=True) from None
        except BaseException:
            if self.side.abandon(self):
                self._abandoned += 1
            raise
        raised, self._raised = self._raised, None
        if frame.head[0] == RETURN:
            return frame
        if frame.head[1] and raised is not None:
            raise raised
        raise rebuilt(*self.side.open(self, frame.value))

    def value(self, what: str, fields: Sequence[Any] = (), value: Packed = NOTHING) -> Any:
        """Do as ``ask``, and return the value of the answer."""
        return self.side.open(self, self.ask(what, fields, value).value)

    def serve(self) -> Frame:
        """Handle requests and notes until an answer comes; return that. Raises ``Gone``."""
        while True:
            try:
                frame = self.wire.receive()
                kind = frame.head[0]
                if kind == ASK:
                    self._answer(frame)
                elif kind == NOTE:
                    self.side.note(frame)
                elif self._abandoned:
                    self._abandoned -= 1
                else:
                    return frame
                del frame  # its memory is not kept while this side is idle
            except (EOFError, ConnectionError):
                raise Gone from None

    def _answer(self, request: Frame) -> None:
        self.served += 1
        _, what, headers, *fields = request.head
        try:
            handler = self.side.handlers[what]
            if headers and headers != trace():
                handler = partial(in_trace, headers, handler)
            head, value = handler(self, request.value, *fields)
        except Gone:
            raise
        except BaseException as error:  # noqa: BLE001 - raised again on the other side
            self._raised = error
            self.wire.send((RAISE, isinstance(error, Rebuilt)), _packed_error(error))
        else:
            self.wire.send((RETURN, *head), value)


def _take_all(numbers: deque[int]) -> list[int]:
    taken: list[int] = []
    try:
        while True:
            taken.append(numbers.popleft())
    except IndexError:
        return taken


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


def _generator() -> Any:
    yield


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
    for module, file, name, line in reversed(places):  # a generator has a frame before it runs
        code = _generator.__code__.replace(co_filename=file, co_name=name, co_qualname=name)
        frame = FunctionType(code, {"__name__": module})().gi_frame
        error.with_traceback(TracebackType(error.__traceback__, frame, -1, line or 0))
    return error
