"""The control messages of a connection, as the machine reads and writes them."""

import pytest

from otpy import At
from otpy.beam import Atom
from otpy.beam._machines.etf import ImproperList
from otpy.beam._machines.link import (
    ALIAS_SEND,
    DEMONITOR,
    FRAGILE,
    MONITOR,
    MONITOR_EXIT,
    REG_SEND,
    SEND,
    UNUSED,
    Answer,
    BeamLink,
)
from otpy.beam._machines.release import NEWEST_RELEASE, Question
from otpy.terms.pid import Creation, Pid, Ref
from otpy.terms.signals import (
    CallSignal,
    CancelCallSignal,
    DemonitorSignal,
    DownSignal,
    Message,
    MonitorSignal,
    ReplySignal,
)

HERE, THERE = "py@h", "ex@h"
ME, CALLER = Pid(1 << 40, HERE, 5, 7), Pid(0, THERE, 9, 3 << 32 | 8)
REF = Ref(77 << 3 | 5, THERE, 9, 5 << 32 | 6, 7 << 32 | 8)
SERVER, CALL, ALIAS = Atom("server"), Atom("$gen_call"), Atom("alias")


def to_server(body):
    return (REG_SEND, CALLER, UNUSED, SERVER), body


@pytest.fixture
def link():
    return BeamLink(HERE, THERE, lambda entry, args: None, FRAGILE)


@pytest.mark.parametrize(
    ("tag", "sent"),
    [
        (ImproperList((ALIAS,), REF), (ALIAS_SEND, UNUSED, REF)),
        (REF, (SEND, UNUSED, CALLER)),
        (Atom("any"), (SEND, UNUSED, CALLER)),
        (Ref(9, "third@h", 1, 2, 3), (SEND, UNUSED, CALLER)),
    ],
)
def test_an_answer_has_the_tag_of_its_call(link, tag, sent):
    (call,), _ = link.inward(*to_server((CALL, (CALLER, tag), "next")))
    assert isinstance(call, CallSignal)
    assert (call.sender, call.dest, call.request) == (CALLER, At("server", HERE), "next")
    told = Answer(REF, 5) if sent[0] == ALIAS_SEND else (tag, 5)
    assert link.outward(ReplySignal(CALLER, call.ref, True, 5)) == [(sent, told)]
    assert not link.tags


def test_a_monitor_and_the_call_behind_it_are_one_signal(link):
    assert link.inward((MONITOR, CALLER, SERVER, REF), None) == ([], [])
    (call,), _ = link.inward(*to_server((CALL, (CALLER, ImproperList((ALIAS,), REF)), 1)))
    assert isinstance(call, CallSignal)
    ended = ReplySignal(CALLER, call.ref, False, "boom", ME)
    assert link.outward(ended) == [((MONITOR_EXIT, SERVER, CALLER, REF, "boom"),)]
    assert link.inward((DEMONITOR, CALLER, SERVER, REF), None) == ([], [])
    assert not link.asked


def test_a_caller_that_gives_up_cancels_its_call(link):
    link.inward((MONITOR, CALLER, SERVER, REF), None)
    (call,), _ = link.inward(*to_server((CALL, (CALLER, ImproperList((ALIAS,), REF)), 1)))
    signals, _ = link.inward((DEMONITOR, CALLER, SERVER, REF), None)
    assert signals == [CancelCallSignal(CALLER, At("server", HERE), call.ref)]


def test_a_monitor_keeps_its_place_before_other_messages(link):
    link.inward((MONITOR, CALLER, ME, REF), None)
    signals, _ = link.inward((SEND, UNUSED, ME), "hello")
    assert [type(signal) for signal in signals] == [MonitorSignal, Message]
    down = DownSignal(CALLER, REF, "normal", ME)
    assert link.outward(down) == [((MONITOR_EXIT, ME, CALLER, REF, Atom("normal")),)]
    assert not link.watched


def test_a_monitor_without_a_frame_behind_it_is_taken_later(link):
    link.inward((MONITOR, CALLER, SERVER, REF), None)
    assert link.take_held() == [MonitorSignal(CALLER, At("server", HERE), REF)]
    signals, _ = link.inward((DEMONITOR, CALLER, SERVER, REF), None)
    assert signals == [DemonitorSignal(CALLER, At("server", HERE), REF)]
    assert not link.watched


@pytest.mark.parametrize("is_refused", [True, False])
def test_a_call_finds_its_monitor_that_came_in_an_earlier_read(link, is_refused):
    link.inward((MONITOR, CALLER, SERVER, REF), None)
    link.take_held()
    (call,), _ = link.inward(*to_server((CALL, (CALLER, ImproperList((ALIAS,), REF)), 1)))
    if is_refused:
        refusal = ReplySignal(CALLER, call.ref, False, "full")
        assert link.outward(refusal) == [((MONITOR_EXIT, SERVER, CALLER, REF, "full"),)]
    else:
        signals, _ = link.inward((DEMONITOR, CALLER, SERVER, REF), None)
        assert [type(signal) for signal in signals] == [CancelCallSignal, DemonitorSignal]
    assert not link.asked


def test_bgs_05_a_late_answer_is_no_answer(link):
    ref = ME.request(3)
    call = CallSignal(ME, At("server", THERE), ref, "call", 1)
    link.outward(call)
    link.outward(CancelCallSignal(ME, call.dest, ref))
    signals, _ = link.inward((ALIAS_SEND, CALLER, ref), (ImproperList((ALIAS,), ref), 5))
    assert [type(signal) for signal in signals] == [Message]  # to an alias that nobody has
    assert signals[0].dest == ref
    assert not link.calls


def test_an_answered_call_leaves_nothing_behind(link):
    ref = ME.request(3)
    link.outward(CallSignal(ME, At("server", THERE), ref, "call", 1))
    signals, frames = link.inward((SEND, UNUSED, ME), (ImproperList((ALIAS,), ref), 5))
    assert signals == [ReplySignal(ME, ref, True, 5)]
    assert frames == [((DEMONITOR, ME, SERVER, ref),)]
    assert not link.calls


@pytest.mark.parametrize(
    "control",
    [
        5,
        (),
        [],
        (99,),
        (Atom("send"),),
        (SEND,),
        (MONITOR, 1, 2, 3),
        (MONITOR, 1),
        (REG_SEND, 1),
        (1, 2, 3),
    ],
)
def test_what_is_no_control_message_is_refused(link, control):
    with pytest.raises(ValueError, match="control message"):
        link.inward(control, None)


def test_the_release_is_learned_from_the_answer_only():
    home = Creation(1 << 40, HERE, 5)
    question = Question(home, THERE)
    _, (_, (_, (_, tag), _)) = question.frames()
    assert question.answered((SEND, UNUSED, ME), "hello") is None
    assert question.answered((SEND, UNUSED, ME), (tag, [50, 56])) == 28
    assert question.answered((SEND, UNUSED, ME), (tag, "?")) == NEWEST_RELEASE
    (_, me, _, ref), *_ = question.frames()[0]
    assert question.answered((MONITOR_EXIT, Atom("rex"), me, ref, "noproc"), None) == NEWEST_RELEASE
