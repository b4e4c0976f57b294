"""Messages of many megabytes between nodes: whole, in their order, and in nobody's way."""

import dataclasses
import signal
from collections.abc import Callable
from typing import Any

import pytest

from otpy import NotSendable, gen_server, process, self_pid
from otpy._distribution.fragments import MAX_MESSAGE
from tests.cluster.large_messages import LARGE, TRANSFER_TIMEOUT, keeper
from tests.helpers.nodes import Cluster, cluster

pytestmark = pytest.mark.usefixtures("both_ways")

__all__ = ["cluster"]


@dataclasses.dataclass(frozen=True)
class Picture:
    name: str
    pixels: bytes
    layers: list[bytes | bytearray]


VALUES: list[Callable[[], Any]] = [
    lambda: b"\x00\xff" * (LARGE // 2),
    lambda: bytearray(b"abc" * 100_000),
    lambda: "text " * 50_000,
    lambda: list(range(200_000)),
    lambda: Picture("sky", b"b" * 200_000, [b"l" * 70_000, bytearray(b"m" * 70_000), b"small"]),
    lambda: {"a": (b"x" * 65_536, b"y" * 65_535), b"k" * 70_000: None},
]


@pytest.mark.parametrize("value", VALUES)
def test_large_values_arrive_as_they_were(cluster: Cluster, value: Callable[[], Any]) -> None:
    cluster.start("ab")
    there, sent = keeper(cluster), value()
    with cluster.nodes["a"].attached():
        got = gen_server.call(there, sent, timeout=TRANSFER_TIMEOUT)
        assert (type(got), got) == (type(sent), sent)
        gen_server.cast(there, sent)
        process.send(there, sent)
        assert gen_server.call(there, "kept", timeout=TRANSFER_TIMEOUT) == [sent, sent]


def test_a_message_of_a_program_with_signal_handlers_is_what_it_was_when_sent(
    cluster: Cluster,
) -> None:
    cluster.start("ab")
    there = keeper(cluster)
    before = signal.signal(signal.SIGUSR2, lambda *_: None)
    try:
        with cluster.nodes["a"].attached():
            for number in range(300):
                body = {"number": number}
                (process.send if number % 2 else gen_server.cast)(there, body)
                body.clear()
            kept = gen_server.call(there, "kept", timeout=TRANSFER_TIMEOUT)
    finally:
        signal.signal(signal.SIGUSR2, before)
    assert kept == [{"number": number} for number in range(300)]


def test_what_one_process_sends_keeps_its_order_around_a_large_message(cluster: Cluster) -> None:
    """signals between one pair of processes arrive in the order sent."""
    cluster.start("ab")
    there, large = keeper(cluster), b"L" * LARGE
    with cluster.nodes["a"].attached():
        for part in range(3):
            for number in range(50):
                gen_server.cast(there, (part, number))
            gen_server.cast(there, large)
        gen_server.cast(there, "end")
        kept = gen_server.call(there, "kept", timeout=TRANSFER_TIMEOUT)
    expected: list[Any] = []
    for part in range(3):
        expected += [*((part, number) for number in range(50)), large]
    assert kept == [*expected, "end"]


def test_a_down_does_not_overtake_the_large_message_of_the_dead(cluster: Cluster) -> None:
    """nothing from a process arrives after its Down."""
    cluster.start("ab")
    large = b"L" * LARGE
    with cluster.nodes["b"].attached():
        here = self_pid()

        def body() -> None:
            process.receive(str)
            process.send(here, large)

        with cluster.nodes["a"].attached():
            sender = process.spawn(body)
        ref = process.monitor(sender)
        process.send(sender, "go")
        assert process.receive(timeout=TRANSFER_TIMEOUT) == large
        assert process.receive(timeout=TRANSFER_TIMEOUT).ref == ref


def test_a_message_longer_than_the_longest_is_refused(cluster: Cluster) -> None:
    cluster.start("ab")
    there = keeper(cluster)
    longer = bytes(MAX_MESSAGE + 1)  # the system gives no memory for it before it is written to
    with cluster.nodes["a"].attached():
        for send in (process.send, gen_server.cast, gen_server.call):
            with pytest.raises(NotSendable, match=rf"bytes; at most {MAX_MESSAGE}"):
                send(there, longer)
        assert gen_server.call(there, "still there") == "still there"


def test_a_session_that_ends_takes_the_rest_of_a_large_message_along(cluster: Cluster) -> None:
    cluster.start("ab")
    there = keeper(cluster)
    with cluster.nodes["a"].attached():
        gen_server.cast(there, b"L" * (5 * LARGE))
        cluster.partition("a", "b")
        cluster.heal("a", "b")
        gen_server.cast(there, "after")
        kept: list[Any] = gen_server.call(there, "kept", timeout=TRANSFER_TIMEOUT)
    assert kept[-1] == "after"
    assert [len(one) for one in kept[:-1]] in ([], [5 * LARGE])
