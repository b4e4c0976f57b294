"""DIST-13: long messages travel in fragments, so that short ones pass them."""

import random

import pytest

from otpy import At, GenServer, Ok, Reply, gen_server, process
from otpy import node as nodes
from otpy.beam import Atom
from otpy.beam._machines.fragments import (
    FIRST,
    FRAGMENT_BYTES,
    HEADER,
    LATER,
    MAX_PAUSES,
    PIECES,
    Assembly,
    cut,
)
from otpy.beam._machines.frames import Frames
from otpy.beam._machines.handshake import FLAGS
from otpy.terms.pid import Pid
from otpy.terms.signals import Message
from otpy.testing import eventually
from tests.beam.frames import THERE, codec, frame
from tests.beam.nodes import STEP_TIMEOUT, python
from tests.beam.peer import FRAGMENT, OTP_23, PLAIN, TICK, Peer

PY = "py@127.0.0.1"
TO = (2, Atom(""), Pid(0, THERE.node, THERE.bits, 7))


def contents(data):
    """The frames in a row of frames with their lengths."""
    found, at = [], 0
    while at < len(data):
        end = at + 4 + int.from_bytes(data[at : at + 4], "big")
        found.append(data[at + 4 : end])
        at = end
    return found


def joined(assembly, frames):
    """What arrives of frames that may be fragments."""
    for one in frames:
        whole, too_long = assembly.take(one) if one.startswith(PIECES) else (one, False)
        assert not too_long
        if whole:
            yield whole


@pytest.mark.parametrize(
    "size",
    [1, FRAGMENT_BYTES - 30, FRAGMENT_BYTES, FRAGMENT_BYTES + 1, 5 * FRAGMENT_BYTES, 1_000_001],
)
def test_dist_13_fragments_are_joined_again(size):
    packed = Frames(codec()).pack([((1, TO[2], TO[2]),), (TO, "x" * size)])
    pieces = list(cut(packed, 5))
    assert all(len(piece) < FRAGMENT_BYTES + 50 for piece in pieces)
    assert list(joined(Assembly(1 << 30), contents(b"".join(pieces)))) == contents(packed)


def test_dist_13_fragments_of_several_frames_may_be_mixed():
    chance, assembly = random.Random(1), Assembly(1 << 30)
    packed = [Frames(codec()).pack([(TO, str(number) * 300_000)]) for number in range(9)]
    left = [list(cut(data, number + 1)) for number, data in enumerate(packed)]
    mixed = b""
    while any(left):
        mixed += chance.choice([pieces for pieces in left if pieces]).pop(0)
    assert sorted(joined(assembly, contents(mixed))) == sorted(data[4:] for data in packed)


def test_dist_13_only_frames_with_a_message_are_cut():
    """The control message must be in the first fragment."""
    packed = Frames(codec()).pack([((21, TO[2], TO[2], 5, "x" * 1_000_000),)])
    assert list(cut(packed, 5)) == [packed]


def test_a_frame_that_its_sender_has_given_up_is_ignored():
    assembly = Assembly(1 << 30)
    first, _, third, *_ = contents(b"".join(cut(Frames(codec()).pack([(TO, "x" * 300_000)]), 5)))
    assert assembly.take(first) == assembly.take(third) == assembly.take(third) == (b"", False)


def test_a_frame_that_gets_no_fragments_for_long_is_given_up():
    assembly = Assembly(1 << 30)
    data = Frames(codec()).pack([(TO, "x" * 300_000)])
    first, second, *_ = contents(b"".join(cut(data, 5)))
    assembly.take(first)
    assert not any(assembly.interval() for _ in range(MAX_PAUSES))
    assembly.take(second)
    assert not any(assembly.interval() for _ in range(MAX_PAUSES))
    (beginning,) = assembly.interval()
    assert data[4:].startswith(beginning[:1000])
    assert not assembly._partial


def test_a_message_whose_sender_was_killed_takes_no_memory_for_ever(epmd, caplog):
    with python(epmd, beam={"net_ticktime": 0.5}) as node, node.attached():
        peer = Peer(epmd, PY, flags=FLAGS)
        first, *_ = cut(peer.frame((6, peer.me, Atom(""), Atom("main")), "x" * 1_000_000), 5)
        peer.sock.sendall(first)

        def dropped():
            peer.sock.sendall(TICK)
            return "whose sender has ended in the middle of it" in caplog.text

        eventually(dropped, STEP_TIMEOUT)
        assert nodes.list_("hidden") == [peer.name]
        peer.close()


@pytest.mark.parametrize("size", [1, 60_000])
def test_unfinished_frames_together_have_a_limit_and_one_that_goes_on_is_kept(size):
    assembly = Assembly(1 << 20)
    data = Frames(codec()).pack([(TO, "x" * 900_000)])
    begun = 2 * assembly.room // (size + 500)
    pieces = contents(b"".join(cut(data, begun)))
    given_up, arrived = 0, b""
    for number in range(begun):
        assembly.take(FIRST + number.to_bytes(8) + (9).to_bytes(8) + bytes(1 + size))
        given_up += len(assembly.make_room())
        if pieces and number % (begun // 14) == 0:
            arrived += assembly.take(pieces.pop(0))[0]
    assert arrived == data[4:]
    assert begun - given_up == len(assembly._partial) < 0.6 * begun


@pytest.mark.parametrize("asked", [True, False], ids=["later", "just after the handshake"])
def test_frames_that_never_end_are_dropped_and_the_connection_stays(epmd, caplog, asked):
    options = {"beam": {"max_message": 1 << 20}, "timings": {"release_timeout": 600.0}}
    with python(epmd, **options) as node, node.attached():
        process.register(process.self_pid(), "main")
        peer = Peer(epmd, PY, flags=FLAGS, asked=asked)
        data = peer.frame((6, peer.me, Atom(""), Atom("main")), "x" * 900_000)
        for number in range(1, 26):
            peer.sock.sendall(b"".join(list(cut(data, number))[:-1]))
        peer.send_to("main", 7)
        assert process.receive(int, timeout=STEP_TIMEOUT) == 7
        eventually(
            lambda: caplog.text.count("unfinished messages took over 16777216 bytes") == 6,
            STEP_TIMEOUT,
        )
        peer.close()


def test_a_frame_over_the_limit_is_not_collected_just_after_the_handshake(epmd):
    options = {"beam": {"max_message": 1 << 20}, "timings": {"release_timeout": 600.0}}
    with python(epmd, **options) as node, node.attached():
        peer = Peer(epmd, PY, asked=False)
        peer.sock.sendall((1 << 30).to_bytes(4) + bytes(8 << 20))
        eventually(lambda: nodes.list_("hidden") == [peer.name], STEP_TIMEOUT)
        assert not node.router.beams._greetings
        peer.close()


@pytest.mark.parametrize("piece", [FIRST, LATER + bytes(16), FIRST + bytes(16) + b"\1"])
def test_malformed_fragments_are_refused(piece):
    with pytest.raises(ValueError, match="fragment"):
        Assembly(1 << 30).take(piece)


def test_frames_for_a_node_that_knows_no_fragments_are_changed():
    chance = random.Random(2)
    for _ in range(1000):
        terms = [frame(chance) for _ in range(3)]
        packed = Frames(codec()).pack(terms)
        assert packed.startswith(HEADER, 4)
        plain = Frames(codec(), False)
        assert plain.passed_through(packed) == plain.pack(terms)


def test_dist_13_a_short_message_passes_a_long_one(epmd, node):
    peer = Peer(epmd, PY, flags=FLAGS)
    to = At("any", peer.name)

    def sends():
        process.send(to, "x" * 50_000_000)
        process.send(to, "behind")

    process.spawn(sends)
    assert peer.receive() == [FRAGMENT]
    process.send(to, "beside")
    got = []
    while got[-1:] != ["behind"]:
        terms = peer.receive()
        if terms and terms != [FRAGMENT]:
            got.append(terms[1][:6])
    assert got == ["beside", "xxxxxx", "behind"]
    eventually(lambda: not node.connections.busy, STEP_TIMEOUT)
    peer.close()


def test_dist_12_a_message_stays_behind_the_long_one_of_its_sender(epmd, node):
    """Also if the sender does not wait until the long one is sent."""
    peer = Peer(epmd, PY, flags=FLAGS)
    eventually(lambda: nodes.list_("hidden"), STEP_TIMEOUT)
    (connection,) = node.router.beams.connections.values()
    one, other = (process.spawn(process.receive) for _ in range(2))
    to = At("any", peer.name)
    for sender, text in ((one, "x" * 50_000_000), (one, "behind"), (other, "beside")):
        connection.send(Message(sender, to, text))
    got = []
    while len(got) < 3:
        terms = peer.receive()
        if len(terms) == 2:
            got.append(terms[1][:6])
    assert got == ["beside", "xxxxxx", "behind"]
    peer.close()


def test_dist_13_a_message_arrives_between_the_fragments_of_another(epmd, node):
    process.register(process.self_pid(), "main")
    peer = Peer(epmd, PY, flags=FLAGS)
    to_main = (6, peer.me, Atom(""), Atom("main"))
    *first, last = cut(peer.frame(to_main, "x" * 1_000_000), 5)
    peer.sock.sendall(b"".join(first) + peer.frame(to_main, "short"))
    assert process.receive(timeout=STEP_TIMEOUT) == "short"
    peer.sock.sendall(last)
    assert process.receive(timeout=STEP_TIMEOUT) == "x" * 1_000_000
    peer.close()


@pytest.mark.parametrize("flags", [PLAIN, FLAGS, OTP_23])
def test_dist_12_and_13_messages_of_one_process_keep_their_order(epmd, node, flags):
    peer = Peer(epmd, PY, flags=flags)
    sizes = [1, 100, 70_000, 3_000_000]

    def sends(name):
        chance = random.Random(name)
        for number in range(40):
            text = "x" * chance.choice(sizes)
            process.send(At(chance.choice(["one", "two"]), peer.name), [name, number, text])

    for name in range(4):
        process.spawn(sends, name)
    got = {name: [] for name in range(4)}
    while any(len(numbers) < 40 for numbers in got.values()):
        terms = peer.receive()
        if len(terms) == 2:
            name, number, _ = terms[1]
            got[name].append(number)
    assert got == {name: list(range(40)) for name in range(4)}
    eventually(lambda: not node.connections.busy, STEP_TIMEOUT)
    peer.close()


def test_dist_13_elixir_and_python_exchange_messages_of_all_sizes_at_once(elixir, node):
    class Echo(GenServer):
        def init(self, arg):
            return Ok(arg)

        def handle_call(self, request, from_, state):
            return Reply(request, state)

    gen_server.start(Echo, None, name="echo")
    there, done = At("counter", elixir.name), []

    def calls(size):
        for number in range(20):
            text = chr(97 + number) * size
            assert gen_server.call(there, (Atom("echo"), text), STEP_TIMEOUT) == text
        done.append(size)

    sizes = [1, 65_000, 66_000, 200_000, 3_000_000]
    for size in sizes:
        process.spawn(calls, size)
    code = f"""
    for size <- {sizes} do
      Task.async(fn ->
        for letter <- ?a..?t do
          text = :binary.copy(<<letter>>, size)
          ^text = GenServer.call({{:echo, :"{PY}"}}, text, 60_000)
        end
      end)
    end
    |> Task.await_many(60_000)
    |> length()
    """
    assert elixir.run(code) == str(len(sizes))
    eventually(lambda: len(done) == len(sizes), STEP_TIMEOUT)
