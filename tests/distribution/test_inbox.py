"""What overtakes a large message that is being read, and what does not."""

import enum
import gc
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec
import pytest

from otpy._distribution.codec import encode
from otpy._distribution.fragments import pieces
from otpy._distribution.frames import encode_run, frame, run_head
from otpy._distribution.inbox import NO_FULL_COLLECTION, Inbox
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.signals import CallSignal, Message, ReplySignal, Signal
from tests.distribution.fakes import FakeDelivery, FakeNode, Note
from tests.helpers.frames import encode_signal

P, Q = Pid(1, "a@h", 2, 1), Pid(1, "a@h", 2, 2)  # of the peer
X, Y = Pid(1, "b@h", 2, 1), Pid(1, "b@h", 2, 2)  # here
ROWS = [[number] for number in range(20_000)]


class Here(FakeDelivery):
    """Delivery on a node on which X has a name, and some processes may have ended."""

    def __init__(self, note: Note) -> None:
        super().__init__(note)
        self.ended: list[Pid] = []

    def leads_to(self, dest: Any) -> Any:
        pid = {At("x", "b@h"): X}.get(dest) if isinstance(dest, At) else dest
        return None if pid in self.ended else pid


class Reader:
    """An inbox whose steps the test takes."""

    def __init__(self) -> None:
        self.node = FakeNode("b@h")
        self.here = self.node.delivery = Here(self.node._note)
        self.jobs: deque[Callable[[], None]] = deque()
        self.inbox = Inbox(self.node, "a@h", self, None)  # type: ignore[arg-type]  # a fake
        self.numbers = iter(range(1000))
        self.woken = threading.Semaphore(0)

    def later(self, seconds: float, job: Callable[[], None]) -> None:
        self.jobs.append(job)

    def soon(self, job: Callable[[], None]) -> None:
        self.jobs.append(job)
        self.woken.release()

    def send(self, *signals: Signal) -> None:
        self.inbox.take(memoryview(b"D" + frame([encode_signal(signal) for signal in signals])))

    def send_large(self, sender: Pid, dest: Pid | At, body: Any) -> None:
        run = encode_run(run_head(sender, dest, False), [encode(body)])
        for piece in pieces(next(self.numbers), [run]):
            self.inbox.take(memoryview(piece))

    def read_on(self) -> None:
        while self.jobs:
            self.jobs.popleft()()

    @property
    def got(self) -> list[Any]:
        """What arrived, a large message as "rows"."""
        shown = [what.value if isinstance(what, ReplySignal) else what for what in self.node.got()]
        return ["rows" if what == ROWS else what for what in shown]


@pytest.fixture
def reader() -> Any:
    reader = Reader()
    yield reader
    reader.inbox.close()
    assert gc.get_threshold()[2] != NO_FULL_COLLECTION


def test_only_what_the_same_process_sends_to_the_same_one_waits(reader: Reader) -> None:
    reader.send_large(P, X, ROWS)
    reader.send(
        Message(P, X, "behind it"),
        Message(P, Y, "to another"),
        Message(Q, X, "of another"),
        ReplySignal(Y, Ref(1, "b@h", 2, 9, 2), True, "an answer to another"),
        ReplySignal(X, Ref(1, "b@h", 2, 9, 1), True, "an answer, perhaps of P"),
        Message(Q, X, "of another, after that answer"),
        Message(P, At("x", "b@h"), "behind it, by name"),
    )
    assert reader.got == ["to another", "of another", "an answer to another"]
    reader.read_on()
    assert reader.got[3:] == [
        "rows",
        "behind it",
        "an answer, perhaps of P",
        "of another, after that answer",
        "behind it, by name",
    ]


def test_a_large_message_to_a_name_is_for_who_has_it_then(reader: Reader) -> None:
    reader.send_large(P, At("x", "b@h"), ROWS)
    reader.send(Message(P, X, "behind it"), Message(P, Y, "to another"))
    assert reader.got == ["to another"]
    reader.read_on()
    assert reader.got == ["to another", "rows", "behind it"]


def test_several_large_messages_keep_the_order_of_each_pair(reader: Reader) -> None:
    reader.send_large(P, X, ROWS)
    reader.send_large(P, X, [*ROWS, "second"])
    reader.send_large(Q, X, [None] * 100_000)
    reader.send(Message(P, X, "last of P"), Message(Q, X, "last of Q"))
    reader.read_on()
    short = [
        "rows" if what == "rows" else what[-1] if type(what) is list else what
        for what in reader.got
    ]
    assert [what for what in short if what in ("rows", "second", "last of P")] == [
        "rows",
        "second",
        "last of P",
    ]
    assert [what for what in short if what in (None, "last of Q")] == [None, "last of Q"]


def test_what_has_few_values_arrives_at_once(reader: Reader) -> None:
    reader.send_large(P, X, "x" * 200_000)
    assert len(reader.got[0]) == 200_000
    assert not reader.jobs


def test_nothing_is_read_for_a_process_that_has_ended(reader: Reader) -> None:
    reader.send_large(P, X, ROWS)
    reader.here.ended.append(X)
    reader.jobs.popleft()()
    assert reader.got == [None]  # a real node drops it
    assert not reader.jobs
    reader.send_large(P, X, ROWS)
    assert reader.got == [None, None]


def test_who_sends_more_than_can_be_read_is_slowed_down(reader: Reader) -> None:
    reader.inbox.longest_backlog = 300_000
    for _ in range(12):
        reader.send_large(P, X, ROWS)
    # Read as it came in: nothing else has driven the reader.
    assert 5 < len(reader.got) < 12
    reader.read_on()
    assert reader.got == ["rows"] * 12


def test_a_session_that_ends_takes_along_what_would_take_long_to_read(reader: Reader) -> None:
    reader.inbox.last_steps = 20
    reader.send_large(P, X, ROWS)
    reader.send(Message(P, X, "behind it"))
    reader.inbox.close()
    assert reader.got == ["rows", "behind it"]
    reader.inbox = Inbox(reader.node, "a@h", reader, None)  # type: ignore[arg-type]
    reader.inbox.last_steps = 20
    reader.send_large(P, X, ROWS * 25)
    reader.send(Message(P, X, "behind it"))
    reader.inbox.close()
    reader.read_on()
    assert len(reader.got) == 2


def test_a_payload_that_cannot_be_read_spoils_only_that_message(reader: Reader) -> None:
    data = bytearray(encode_signal(CallSignal(P, X, Ref(1, "a@h", 2, 3), "call", ROWS)))
    data[50_000] = 0xC1  # begins no value
    answers: list[Signal] = []
    reader.here.signal = answers.append  # type: ignore[attr-defined]
    for piece in pieces(1, [bytes(data)]):
        reader.inbox.take(memoryview(piece))
    reader.send(Message(P, X, "behind it"))
    reader.read_on()
    assert reader.got == ["behind it"]
    (answer,) = answers
    assert isinstance(answer, ReplySignal)
    assert answer.value[0] == "unreadable"


# Classes whose own code runs as a message is read.

HELD = threading.Event()  # set: their code goes on
BEGUN = threading.Semaphore(0)  # released as their code begins


def wait() -> None:
    BEGUN.release()
    assert HELD.wait(10)


@dataclass(frozen=True)
class Key:
    number: int

    def __hash__(self) -> int:
        return 1

    def __eq__(self, other: object) -> bool:
        wait()
        return isinstance(other, Key) and self.number == other.number


class Checked(msgspec.Struct, frozen=True):
    number: int

    def __post_init__(self) -> None:
        if threading.current_thread() is not threading.main_thread():
            wait()


class Colour(enum.Flag):
    RED = 1

    @classmethod
    def _missing_(cls, value: object) -> Any:
        wait()
        return super()._missing_(value)


class Setting:
    def __get__(self, instance: Any, owner: Any) -> Any:
        if threading.current_thread() is not threading.main_thread():
            wait()
        return instance.__dict__["number"]

    def __set__(self, instance: Any, value: Any) -> None:
        instance.__dict__["number"] = value


@dataclass
class Described:
    number: int = field(default=Setting())  # type: ignore[arg-type]


def described() -> Described:
    made = Described.__new__(Described)
    made.__dict__["number"] = 7
    return made


def no_colour() -> Any:
    made = Colour(0)
    del Colour._value2member_map_[0]  # another OS process has not made it yet
    return (made,)


@pytest.fixture
def held() -> Any:
    HELD.clear()
    while BEGUN.acquire(blocking=False):
        pass
    yield HELD
    HELD.set()


@pytest.mark.parametrize(
    "make",
    [
        lambda: {Key(1): "one", Key(2): "two"},
        lambda: [Checked(1)],
        no_colour,
        lambda: [described()],
        lambda: [*ROWS, Checked(2)],
    ],
    ids=["eq", "post_init", "missing", "descriptor", "large"],
)
def test_code_of_a_class_that_waits_holds_up_only_that_message(
    reader: Reader, held: threading.Event, make: Callable[[], Any]
) -> None:
    held.set()
    body = make()
    held.clear()
    while BEGUN.acquire(blocking=False):
        pass
    reader.send_large(P, X, body) if len(body) > 9 else reader.send(Message(P, X, body))
    while reader.jobs:
        reader.jobs.popleft()()
    assert BEGUN.acquire(timeout=10)
    reader.send(Message(P, X, "behind it"), Message(P, Y, "to another"), Message(Q, X, "free"))
    reader.read_on()
    assert reader.got == ["to another", "free"]
    held.set()
    assert reader.woken.acquire(timeout=10)
    reader.read_on()
    got = reader.node.got()
    assert type(got[2]) is type(body)
    assert got[3:] == ["behind it"]


def test_what_was_sent_before_a_session_ends_is_still_read(
    reader: Reader, held: threading.Event
) -> None:
    held.set()
    reader.send(Message(P, X, [Checked(1)]), Message(P, X, "behind it"))
    reader.inbox.close()
    assert reader.got == [[Checked(1)], "behind it"]


def test_a_session_ends_though_code_of_a_class_waits(reader: Reader, held: threading.Event) -> None:
    reader.send(Message(P, X, [Checked(1)]), Message(P, Y, [Colour.RED]))
    reader.inbox.close()
    assert reader.got == [[Colour.RED]]


def test_without_a_free_thread_a_message_is_read_later(
    reader: Reader, held: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_: Any) -> None:
        raise RuntimeError("can't start new thread")

    held.set()
    with monkeypatch.context() as no_threads:
        no_threads.setattr(reader.node.pool, "submit", full)
        reader.send(Message(P, X, [Checked(1)]))
    assert reader.got == []
    reader.read_on()
    assert reader.woken.acquire(timeout=10)
    reader.read_on()
    assert reader.got == [[Checked(1)]]


def test_ordinary_classes_are_read_at_once(reader: Reader) -> None:
    reader.send(Message(P, X, {Plain(1): Plain(2), Named(1, "x"): Day.MONDAY, Row(3): 4}))
    assert reader.got == [{Plain(1): Plain(2), Named(1, "x"): Day.MONDAY, Row(3): 4}]


@dataclass(frozen=True, slots=True)
class Plain:
    number: int


class Named(NamedTuple):
    number: int
    name: str


class Row(msgspec.Struct, frozen=True):
    number: int


class Day(enum.StrEnum):
    MONDAY = "monday"
