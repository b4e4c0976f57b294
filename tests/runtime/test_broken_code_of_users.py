"""Code of users that otpy calls to print, compare, log or tell harms nobody but who it belongs to.

The table: a fault, at a place, in a process of each kind. After each the process's monitor has its
``Down`` with the real reason, its supervisor has started it again, and another green process and a
timer still work.
"""

# pyright: reportUnknownLambdaType=false, reportUnknownArgumentType=false

import logging
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager
from typing import Any

import pytest

from otpy import (
    At,
    BadChildSpec,
    Down,
    GenServer,
    NoReply,
    Ok,
    Reply,
    StartError,
    Stop,
    gen_server,
    process,
    supervisor,
)
from otpy._runtime.node import Node
from otpy.terms.reasons import Crash
from otpy.testing import assert_receive, assert_received, eventually


def raises() -> str:
    raise LookupError("the row is not bound to a session")


def leaves() -> str:
    raise SystemExit("enough")


def hangs() -> str:
    threading.Event().wait(0.2)
    return "at last"


def is_huge() -> str:
    return "x" * 20_000_000


def is_no_text() -> Any:
    return 5


FAULTS = (raises, leaves, hangs, is_huge, is_no_text)
SPECIAL = ("__repr__", "__str__", "__eq__", "__hash__")


def broken(
    fault: Callable[[], Any], base: type = object, special: tuple[str, ...] = SPECIAL
) -> Any:
    """An object whose special methods do that."""
    methods: dict[str, Any] = {"__hash__": base.__hash__}  # which one that compares has not
    methods |= {name: lambda *_: fault() for name in special}
    return type("Broken", (base,), methods)()


class SameHash:
    """Has the hash of all others, so that a dict compares them."""

    def __hash__(self) -> int:
        return 7


class Server(GenServer[Any]):
    """Ends as it is told."""

    @classmethod
    def start_link(cls, arg: Any) -> Any:
        return gen_server.start_link(cls, arg, name="server")

    def init(self, arg: Any) -> Any:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: Any) -> Any:
        return Reply("here")

    def handle_cast(self, request: Any, state: Any) -> Any:
        how, what = request
        if how == "raise":
            raise what
        if how == "keep":
            process.put("kept", what)
            raise ValueError("no")
        return Stop(what) if how == "stop" else NoReply(state, timeout=-1)


class GreenServer(Server, green=True):
    """The same, green."""


class AsyncServer(Server):
    """The same, as a task."""

    async def handle_cast(self, request: Any, state: Any) -> Any:
        return super().handle_cast(request, state)


KINDS = {"thread": Server, "green": GreenServer, "async": AsyncServer}


@pytest.fixture(params=KINDS)
def kind(request: Any) -> type[Server]:
    """The class of a server of each kind."""
    return KINDS[request.param]


class Tree:
    """A server under a supervisor, and what must hold after its end."""

    def __init__(self, server: type[Server], arg: Any = None, **spec: Any) -> None:
        process.flag(trap_exit=True)
        child = supervisor.child_spec((server, arg), **spec)
        self.boss = supervisor.start_link([child], strategy="one_for_one")
        self.first = gen_server.whereis("server")
        assert self.first is not None
        self.ref = process.monitor(self.first)

    def end_by(self, *request: Any) -> Any:
        """Let the server end; the reason that its monitor hears, when all else has been seen."""
        assert self.first is not None
        gen_server.cast(self.first, request)
        down = process.receive(Down, timeout=10)
        assert down.ref == self.ref
        eventually(lambda: gen_server.whereis("server") not in (None, self.first), 10)
        assert gen_server.call("server", "again", 10) == "here"
        all_else_works()
        supervisor.stop(self.boss)
        return down.reason


def all_else_works() -> None:
    """A green process and a timer still do what they should."""
    me = process.self_pid()
    process.spawn(lambda: process.send(me, "green"), green=True)
    process.send_after(me, "timer", 0.001)
    for message in ("green", "timer"):
        assert assert_receive(message, timeout=10) == message


# Values.


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("level", [logging.ERROR, logging.DEBUG], ids=["error", "debug"])
@pytest.mark.parametrize("place", ["state", "message", "dictionary", "result"])
def test_a_value_in_the_report_of_a_crash(
    node: Node, kind: type[Server], place: str, level: int, fault: Any, caplog: Any
) -> None:
    with caplog.at_level(level, "otpy"):
        thing = broken(fault)
        tree = Tree(kind, thing if place == "state" else None)
        if place == "message":
            reason = tree.end_by(thing, 1)
            assert isinstance(reason, Crash) or reason[0] == "bad_return_value"
        elif place == "dictionary":
            assert tree.end_by("keep", thing) == Crash("ValueError", "no")
        elif place == "result":
            assert tree.end_by("bad", thing)[0] == "bad_return_value"
        else:
            assert tree.end_by("raise", ValueError("no")) == Crash("ValueError", "no")
    assert all(len(record.getMessage()) < 50_000 for record in caplog.records)


@pytest.mark.parametrize("fault", FAULTS)
def test_an_exit_reason(node: Node, kind: type[Server], fault: Any) -> None:
    thing = broken(fault)
    assert Tree(kind).end_by("stop", thing) is thing


@pytest.mark.parametrize("fault", FAULTS)
def test_the_text_of_an_exception(node: Node, kind: type[Server], fault: Any) -> None:
    reason = Tree(kind).end_by("raise", broken(fault, Exception, ("__str__", "__repr__")))
    assert isinstance(reason, Crash)
    assert reason.type.endswith("Broken")
    assert len(reason.message) < 20_000
    assert "in handle_cast" in reason.traceback_text


@pytest.mark.parametrize("fault", FAULTS)
def test_the_id_of_a_child(node: Node, kind: type[Server], fault: Any) -> None:
    ids = [broken(fault, SameHash, ("__repr__", "__str__", "__eq__")) for _ in range(2)]
    tree = Tree(kind, id=ids[0])
    if fault in (raises, leaves):
        with pytest.raises(BadChildSpec, match="cannot be compared"):
            supervisor.start_child(tree.boss, supervisor.child_spec((Server, None), id=ids[1]))
    assert tree.end_by("stop", "enough") == "enough"


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("options", [{}, {"green": True}], ids=["thread", "green"])
def test_what_a_plain_process_ends_with(node: Node, options: Any, fault: Any) -> None:
    def body() -> None:
        raise broken(fault, Exception, ("__str__", "__repr__"))

    _, ref = process.spawn_monitor(body, **options)
    down = process.receive(Down, timeout=10)
    assert down.ref == ref
    assert down.reason.type.endswith("Broken")
    all_else_works()


# Log handlers and what belongs to them.


class Handler(logging.Handler):
    """Does something else than to log."""

    def __init__(self, fault: Callable[[], Any]) -> None:
        super().__init__()
        self.fault = fault

    def emit(self, record: logging.LogRecord) -> None:
        self.fault()


@contextmanager
def handler(fault: Callable[[], Any]) -> Generator[None]:
    """A handler at the root."""
    yield from _at_the_root(Handler(fault))


@contextmanager
def log_filter(fault: Callable[[], Any]) -> Generator[None]:
    """A filter of a handler."""
    one = Handler(str)
    one.addFilter(lambda _: bool(fault()))
    yield from _at_the_root(one)


@contextmanager
def factory(fault: Callable[[], Any]) -> Generator[None]:
    """The factory of records."""
    before = logging.getLogRecordFactory()

    def make(*args: Any, **options: Any) -> logging.LogRecord:
        fault()
        return before(*args, **options)

    logging.setLogRecordFactory(make)
    try:
        yield
    finally:
        logging.setLogRecordFactory(before)


def _at_the_root(one: logging.Handler) -> Generator[None]:
    root = logging.getLogger()
    root.addHandler(one)
    try:
        yield
    finally:
        root.removeHandler(one)


@pytest.mark.parametrize("fault", [raises, leaves, hangs])
@pytest.mark.parametrize("part", [handler, log_filter, factory])
def test_a_part_of_logging(
    node: Node, kind: type[Server], part: Any, fault: Any, capfd: Any
) -> None:
    with part(fault):
        assert Tree(kind).end_by("raise", ValueError("no")) == Crash("ValueError", "no")
    assert ("Logging error" in capfd.readouterr().err) == (fault is not hangs)


def test_a_log_handler_that_does_not_return_holds_up_nobody_else(
    node: Node, done: threading.Event
) -> None:
    with handler(lambda: str(done.wait(60))):
        assert Tree(GreenServer).end_by("raise", ValueError("no")) == Crash("ValueError", "no")
        done.set()


@pytest.mark.parametrize("fault", [raises, leaves, hangs])
def test_a_telemetry_handler(node: Node, kind: type[Server], fault: Any) -> None:
    told: list[Any] = []
    event = "send_unreachable"
    node.events.attach("broken", event, lambda *_: fault())
    node.events.attach("other", event, lambda _, data: told.append(data["signal"]))

    def body() -> None:
        process.send(At("nobody", "nowhere@127.0.0.1"), "lost")

    _, ref = process.spawn_monitor(body, green=True)
    down = process.receive(Down, timeout=10)
    assert (down.ref, down.reason) == (ref, "normal")
    all_else_works()
    eventually(lambda: told == ["Message"])
    assert ("broken" in node.events.handlers[event]) == (fault is hangs)


# Messages.


class Array:
    """As one of numpy: its comparison gives another one, which is neither true nor false."""

    def __eq__(self, other: object) -> Any:
        return Array()

    def __bool__(self) -> bool:
        raise ValueError("the truth value of an array is ambiguous")

    __hash__ = None  # type: ignore[assignment]


class Proxy:
    """Cannot say what it stands for."""

    @property  # type: ignore[misc]  # it cannot be set, either
    def __class__(self) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        raise LookupError("there is no request")


@pytest.mark.parametrize("fault", [Array, Proxy, lambda: broken(raises), lambda: broken(leaves)])
def test_a_message_that_cannot_be_compared_is_passed_over(node: Node, fault: Any) -> None:
    me = process.self_pid()
    for message in (fault(), "pong", fault(), 5):
        process.send(me, message)
    assert assert_receive("pong") == "pong"
    assert process.receive(int, timeout=5) == 5
    with pytest.raises(AssertionError, match="no matching message"):
        assert_received("pong")


def test_a_call_is_answered_though_a_tuple_with_an_array_is_in_the_mailbox(node: Node) -> None:
    process.send(process.self_pid(), (Array(), 1, 2))
    with pytest.raises(StartError) as failed:
        gen_server.start(Refusing, (Array(), "already_started"))
    assert type(failed.value.reason[0]) is Array


class Refusing(GenServer[Any]):
    """Does not start, for the reason that it is given."""

    def init(self, arg: Any) -> Any:
        return Stop(arg)


class Compares(type):
    """Makes classes that have no hash, because it defines only ``__eq__``."""

    def __eq__(cls, other: object) -> bool:
        return False


class Odd(metaclass=Compares):
    """A message of such a class."""


class Passes(GenServer[Any]):
    """Passes each message on."""

    def init(self, arg: Any) -> Any:
        return Ok(arg)

    def handle_info(self, message: Any, state: Any) -> None:
        process.send(state, message)


class PassesGreen(Passes, green=True):
    pass


@pytest.mark.parametrize("kind", [Passes, PassesGreen])
def test_a_message_whose_class_has_no_hash_arrives(node: Node, kind: Any) -> None:
    message = Odd()
    process.send(gen_server.start_link(kind, process.self_pid()), message)
    assert process.receive(timeout=5) is message
