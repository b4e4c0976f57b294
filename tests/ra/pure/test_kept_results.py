"""What a member knows about the results of commands, before and after a snapshot."""

import errno

import pytest

from otpy import NodeDown, NodeUp, ra
from otpy._distribution.codec import decode, encode_released, encode_stored
from otpy.ra._machines.commands import Command
from otpy.ra._machines.messages import COMMAND, NOTHING, pack
from otpy.ra._machines.user_machine import KEPT_BYTES, KEPT_REPLIES, Raised, Replicated
from otpy.ra._machines.verdicts import Verdicts
from tests.ra.machines import Counter, Echo


def member(machine, format=2, version=None):
    released = encode_released if format == 1 else None
    return Replicated(machine(), None, encode_stored, decode, version, released)


def reply(one, value, **fields):
    return one.apply(one.index + 1, 1, Command(0.0, one.encode(value), **fields)).reply


def restarted(one):
    other = member(one.newest)
    other.load(one.dump())
    return other


def verdict(term, kind, index):
    return (term, COMMAND, pack(Command(0.0, pack((index, "why")), kind=kind, settled=0)))


@pytest.mark.parametrize("format", [1, 2])
def test_the_latest_replies_and_failures_outlive_a_snapshot_and_a_new_format(format):
    one, numbers = member(Counter, format), range(KEPT_REPLIES + 1)
    first = [reply(one, "raise" if n == 3 else 1, client="me", number=n) for n in numbers]
    other = restarted(one)
    assert other.format == format
    other.use_format_2()
    oldest, *latest = (reply(other, 100, client="me", number=n) for n in numbers)
    assert (oldest.unknown, latest, other.state) == (True, first[1:], one.state)


def test_long_replies_that_have_left_the_window_take_no_room_from_others():
    one, size = member(Echo), KEPT_BYTES // (KEPT_REPLIES + 2)
    reply(one, size, client="quiet")
    for number in range(2 * KEPT_REPLIES):
        reply(one, size, client="busy", number=number)
    assert reply(one, 0, client="quiet") == bytes(size)


def test_a_huge_reply_displaces_the_long_ones_of_a_snapshot_but_no_short_one():
    one = member(Echo)
    reply(one, 1, client="short")
    reply(one, 10_000, client="long")
    one = restarted(one)
    reply(one, KEPT_BYTES + 1, client="huge")
    short, long, huge = (reply(one, 0, client=name) for name in ("short", "long", "huge"))
    assert (len(short), long.unknown, len(huge)) == (1, True, KEPT_BYTES + 1)


class Watcher(Counter):
    def apply(self, meta, command, state):
        return state, command, [ra.Monitor("b@h")]


def test_each_change_of_a_monitored_node_is_applied_once_across_snapshots():
    one, seen = member(Watcher), []
    reply(one, "watch")
    for up in (True, False, False, True, True):
        one = restarted(one)
        seen.append(reply(one, ("b@h", up), kind="node"))
    assert seen == [None, NodeDown("b@h"), None, NodeUp("b@h"), None]


def raising(error):
    class Raising(Counter):
        version = 1

        def apply(self, meta, command, state):
            raise error

    return Raising


@pytest.mark.parametrize(("format", "version"), [(1, 1), (2, 0)])
def test_a_failed_conversion_puts_its_version_in_force_only_in_format_1(format, version):
    one = member(raising(ValueError), format, version=0)
    assert reply(one, (0, None), kind="version") is None
    assert isinstance(reply(one, (1, None), kind="version"), ra.Failure)
    assert one.version == version


@pytest.mark.parametrize(
    ("error", "passing"),
    [(MemoryError, True), (OSError(errno.EMFILE, ""), True), (OSError, False), (KeyError, False)],
)
def test_only_an_error_of_the_computer_may_go_away_with_the_same_code(error, passing):
    with pytest.raises(Raised) as raised:
        member(raising(error)).attempt(1, 1, Command(0.0, encode_stored(1)))
    assert raised.value.passing == passing


def test_a_snapshot_keeps_which_leaders_may_have_applied_a_command():
    one = member(Counter)
    leaders = [(1, NOTHING, b"own"), (2, NOTHING, b"other"), (3, NOTHING, b"other")]
    one.verdicts.receive(1, [*leaders, verdict(3, "failed", 2)])
    one.verdicts.hear(0, 0, {2: 6, 3: 7})
    kept = restarted(one).verdicts
    assert (kept.doubts(7, 1, 4, b"own"), kept.last_verdict) == ([3], 4)


@pytest.mark.parametrize("proof", ["code", "seal", "undecided"])
def test_what_is_known_about_a_leader_is_forgotten_only_after_its_term(proof):
    known = Verdicts()
    code, index = b"own" if proof == "code" else b"other", 7 if proof == "undecided" else 8
    known.receive(8, [(2, NOTHING, code), verdict(2, "undecided", index)])
    known.hear(0, 0, {2: 6} if proof == "seal" else {})
    for term, doubts in ((2, []), (3, [2])):
        known.forget_before(term)
        assert known.doubts(7, 2, 3, b"own") == doubts
