"""What is remembered of control messages never changes a frame."""

import random

import pytest

from otpy.beam import Atom
from otpy.beam._machines.etf import BadTerm, Codec, ImproperList, LocalNode
from otpy.beam._machines.frames import LARGEST_FRAME, Frames
from otpy.beam._machines.link import Answer
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Creation, Pid, Ref

HERE = Creation(1 << 40, "py@h", 5)
THERE = Creation(0, "ex@h", 9)


def made(chance, creation):
    """Some pids and references of a node, few enough to come again."""
    number = chance.randrange(4)
    pid = Pid(creation.started, creation.node, creation.bits, 7 + number)
    first = creation.started or chance.randrange(9) << 3 | 3
    owner = 8 if creation.started else 0
    return pid, Ref(first, creation.node, creation.bits, number + 1, owner)


def frame(chance):
    (ours, ref), (theirs, other) = made(chance, HERE), made(chance, THERE)
    name = Atom(chance.choice(["a", "server", "\x83"]))
    body = chance.choice(["text", 5, ref, (other, [ours]), request(chance, theirs, other)])
    return chance.choice(
        [
            ((2, Atom(""), theirs), body),
            ((6, ours, Atom(""), name), body),
            ((33, ours, other), body),
            ((19, ours, name, ref),),
            ((20, theirs, ours, other),),
            ((21, name, theirs, other, "reason"),),
            ((1, ours, theirs),),
        ]
    )


def request(chance, caller, ref):
    """A call of a BEAM, or nearly one. Often it has the reference of an earlier monitor."""
    tags = [ImproperList((Atom("alias"),), ref), ImproperList((Atom("x"),), ref), ref, [ref]]
    word = Atom(chance.choice(["$gen_call", "$gen_call", "system"]))
    return word, (caller, chance.choice([tags[0], *tags])), chance.choice(["text", 5, ref])


def codec():
    found = Codec(LocalNode(HERE, "py@h", 3))
    found.peers = {"ex@h": THERE}
    return found


@pytest.mark.parametrize("fragments", [False, True])
def test_frames_are_those_of_the_plain_codec(fragments):
    chance, frames = random.Random(3), Frames(codec(), fragments)
    for _ in range(5000):
        terms = frame(chance)
        plain = b"p" + b"".join(codec().encode(term) for term in terms)
        if fragments:
            plain = b"\x83D\0" + b"".join(codec().encode(term)[1:] for term in terms)
        assert frames.pack([terms]) == len(plain).to_bytes(4, "big") + plain
        assert frames.unpack(plain) == (terms[0], terms[1] if len(terms) == 2 else None)


def test_an_answer_to_an_alias_is_packed_as_its_term():
    (pid, ref), frames = made(random.Random(5), THERE), Frames(codec())
    for value in (5, ["text", pid]):
        control, tag = (33, Atom(""), ref), ImproperList((Atom("alias"),), ref)
        assert frames.pack([(control, Answer(ref, value))]) == frames.pack(
            [(control, (tag, value))]
        )


def plain(data, fragments):
    """Return what the plain codec reads in a frame; None for what is no term."""
    start = b"\x83D\0" if fragments else b"p"
    if not data.startswith(start):
        return None, None
    read = codec().term_at if fragments else codec().decode_at
    terms, at = [], len(start)
    for _ in range(2):
        try:
            term, at = read(data, at) if at < len(data) or not terms else (None, at)
        except BadTerm:
            term, at = None, len(data)
        terms.append(term)
    return tuple(terms)


@pytest.mark.parametrize("fragments", [False, True])
def test_damaged_frames_are_read_as_by_the_plain_codec(fragments):
    chance, frames = random.Random(4), Frames(codec(), fragments)
    for _ in range(5000):
        data = bytearray(frames.pack([frame(chance)])[4:])
        for _ in range(chance.randrange(3)):
            data[chance.randrange(len(data))] = chance.randrange(256)
        cut = (
            bytes(data[: chance.randrange(len(data) + 1)]) if chance.random() < 0.3 else bytes(data)
        )
        read = [None if isinstance(term, BadTerm) else term for term in frames.unpack(cut)]
        assert tuple(read) == plain(cut, fragments)


def test_an_empty_control_message_is_a_term():
    assert Frames(codec(), False).unpack(b"p\x83h\x00") == ((), None)


def test_a_frame_over_the_limit_cannot_be_sent():
    assert LARGEST_FRAME > 100
    with pytest.raises(NotSendable, match="at most 100"):
        Frames(codec(), largest=100).pack([((2, Atom(""), Pid(0, "ex@h", 9, 1)), "x" * 100)])
