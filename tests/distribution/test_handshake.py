"""The frames with which nodes meet: between releases, and from a stranger with the cookie."""

import msgspec
import pytest

from otpy.distribution import handshake
from otpy.terms.pid import Creation
from otpy.testing.assertions import eventually
from tests.distribution.meshes import Join, meshed

ME = Creation(1000, "a@h", 7)


class FirstHello(msgspec.Struct, frozen=True, array_like=True):
    """The hello of the first release."""

    version: int
    name: str
    started: int
    bits: int
    address: str
    wanted: str
    hidden: bool = False


def test_the_first_release_reads_a_hello_of_this_one_and_the_other_way_round() -> None:
    data = handshake.hello(ME, "tcp://h:1", "b@h", True)
    first = msgspec.msgpack.decode(data[1:], type=FirstHello)
    assert first == FirstHello(1, "a@h", 1000, 7, "tcp://h:1", "b@h", True)
    heard = handshake.read_hello(msgspec.msgpack.encode(first), "b@h")
    assert isinstance(heard, handshake.Hello)
    assert heard.understood == ()


def test_connected_nodes_know_what_the_other_understands(join: Join) -> None:
    a, b = join("a@127.0.0.1"), join("b@127.0.0.1", bits=1)
    eventually(lambda: meshed(a, b))
    assert a.router.understands(b.name, "zones")
    assert not a.router.understands(b.name, "a word of a later release")
    assert not a.router.understands("c@127.0.0.1", "zones")


NESTED = b"\x91" * 100_000 + b"\xc0"
NO_TEXT = b"\x97\x01\xa1\xff" + b"\x00" * 5


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x90", NO_TEXT, NESTED, b"\x92\x01" + NESTED])
def test_bytes_that_are_no_hello_are_refused_whatever_they_are(data: bytes) -> None:
    assert isinstance(handshake.read_hello(data, "a@h"), handshake.Refusal)
    assert isinstance(handshake.read(data, handshake.Goodbye), str)
