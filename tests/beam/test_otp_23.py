"""What is different with OTP 23, whose nodes know neither long identifiers nor aliases.

A test plays such a node by itself. ``test_other_releases.py`` runs with real ones.
"""

import pytest

from otpy import At, Exit, NotSendable, gen_server, process
from otpy import node as nodes
from otpy.beam import Atom
from otpy.beam._machines.etf import Codec, ExternalFun, ImproperList, MapPairs, Port
from otpy.beam._machines.frames import Frames
from otpy.beam._machines.handshake import UNLINK_ID
from otpy.beam._machines.otp23 import check
from otpy.terms.pid import Pid, Ref
from otpy.terms.signals import CallSignal, Message
from otpy.testing import eventually
from tests.beam.nodes import STEP_TIMEOUT
from tests.beam.peer import OTP_23, Peer
from tests.beam.samples import FUN, SAMPLES

PY = "py@127.0.0.1"
OTP_23_2 = OTP_23 & ~UNLINK_ID
TO = (2, Atom(""), Pid(0, "old@h", 5, 7))
LONG = [
    Pid(0, "new@h", 5, 1 << 15),
    Pid(0, "new@h", 5, 1 << 45),
    Ref(4, "new@h", 5, 6),
    Ref(5, "new@h", 5, 6, 7),
    Port(Atom("new@h"), 1 << 28, 5),
]


@pytest.fixture
def old(epmd, node):
    """A node of OTP 23.3 that is connected with ``node``."""
    peer = Peer(epmd, PY, flags=OTP_23)
    eventually(lambda: nodes.list_("hidden"), STEP_TIMEOUT)
    yield peer
    peer.close()


def received(peer):
    """The terms of the next frame that is no tick."""
    return next(filter(None, iter(peer.receive, None)))


def packed(*terms):
    return Frames(Codec()).pack([(TO, term) for term in terms])


def test_dist_03_only_identifiers_that_are_too_long_are_found():
    texts = ["", "x" * 70_000, "Xw\4a@bc" * 9, "é" * 300]
    numbers = [0, 255, -1, 1 << 40, 1 << 3000, 1.5, True, None]
    short_samples = [data for data in [*SAMPLES, FUN] if b"xw\3a@b" not in data]  # no long port
    assert len(short_samples) == len(SAMPLES)
    others = [*map(Codec().decode, short_samples), ExternalFun("a", "b", 3)]
    short = [Pid(0, "a@b", 5, (1 << 13) - 1 << 32 | 32767), Ref(3, "a@b", 5, 6), Port("a@b", 9, 5)]
    ordinary = [texts, numbers, others, short, {1: tuple(short)}, MapPairs([(1, 2), (1.0, 3)])]
    check(packed(*ordinary))
    for long in LONG:
        for term in (long, (1, [long]), {"a": {long: 1}}, ImproperList((1,), long)):
            with pytest.raises(NotSendable, match=r"of new@h is too long for a node of OTP 23"):
                check(packed(ordinary, [ordinary, term, "behind"], ordinary))


def test_dist_03_a_long_identifier_costs_its_sender_no_connection(node, old):
    there = At("any", old.name)
    for long in LONG:
        with pytest.raises(NotSendable, match="too long for a node of OTP 23"):
            process.send(there, [long])
        with pytest.raises(NotSendable, match="too long for a node of OTP 23"):
            gen_server.call(there, long)
    process.send(there, "behind")
    assert received(old)[1] == "behind"


def test_dist_03_a_long_identifier_is_dropped_that_was_sent_before_the_node_was_up(
    node, old, caplog
):
    (connection,) = node.router.beams.connections.values()
    me, there = process.self_pid(), At("any", old.name)
    for signal in (
        Message(me, there, LONG[0]),
        CallSignal(me, there, me.request(1), "call", LONG),
    ):
        frames = Frames(connection.beams.codec).pack(connection.link.outward(signal))
        connection._enqueue(frames, signal)
    process.send(there, "behind")
    assert received(old)[1] == "behind"
    assert caplog.text.count("too long for a node of OTP 23") == 2
    assert not connection.link.calls


def test_bgs_05_a_late_answer_of_otp_23_reaches_no_mailbox(node, old):
    with pytest.raises(TimeoutError):
        gen_server.call(At("any", old.name), Atom("slow"), timeout=0.05)
    received(old)  # a monitor
    _, (_, (caller, tag), _) = received(old)
    received(old)  # the end of the monitor
    old.send((2, Atom(""), caller), (tag, "late"))
    old.send((2, Atom(""), caller), "behind")
    assert process.receive(timeout=STEP_TIMEOUT) == "behind"


def test_a_message_to_an_alias_of_otp_23_is_dropped(node, old):
    for text in ("nobody", "x" * 100_000):  # the sender of a long message waits until it is sent
        process.send(Ref(3, old.name, 7, 6), text)
    process.send(At("any", old.name), "behind")
    assert received(old)[1] == "behind"


def test_dist_15_the_end_of_a_link_before_otp_23_3(epmd, node):
    old = Peer(epmd, PY, flags=OTP_23_2)
    eventually(lambda: nodes.list_("hidden"), STEP_TIMEOUT)
    here = process.self_pid()
    there = Pid(0, old.name, 7, 100)
    for _ in range(2):  # the second link needs the end of the first
        process.link(there)
        process.unlink(there)
        assert [control[0] for (control,) in (received(old), received(old))] == [1, 4]
        old.send((3, old.me, here, Atom("too late")))
        old.send((1, old.me, here))
        old.send((3, old.me, here, Atom("boom")))
        assert process.receive(Exit, timeout=STEP_TIMEOUT) == Exit(there, "boom")
    old.send((1, old.me, here))
    old.send((4, old.me, here))
    old.send((3, old.me, here, Atom("too late")))
    old.send((2, Atom(""), here), "behind")
    assert process.receive(timeout=STEP_TIMEOUT) == "behind"
    process.send(there, "behind")
    assert received(old)[1] == "behind"  # there was no acknowledgement
    old.close()
