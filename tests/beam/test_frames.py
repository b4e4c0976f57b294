"""What is remembered of control messages never changes a frame."""

import random

import pytest

from otpy.beam import Atom
from otpy.beam._machines.etf import BadTerm, ImproperList
from otpy.beam._machines.frames import LARGEST_FRAME, Frames
from otpy.beam._machines.link import Answer
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Pid
from tests.beam.frames import THERE, codec, frame, made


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
