"""The machine of process groups under every order of events a seed gives."""

import os
from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otpy.pg import _machine as pg
from otpy.pg._machine import Discovery, Entry, Join, Key, Leave, Sync, read
from otpy.terms.pid import Pid, Ref
from tests.pg.pure.groups import KEYS, play
from tests.pg.pure.pg_mistakes import MISTAKES, KeepsTheStale

A, B = Pid(1, "a", 0, 1), Pid(2, "b", 0, 1)


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pg.Groups, "sizes", pg.Sizes(groups=12, members=2))


@pytest.mark.search
@pytest.mark.parametrize("batch", range(2 * int(os.environ.get("OTPY_SEEDS_TIMES", "1"))))
def test_all_nodes_agree_at_rest_whatever_happened(batch: int) -> None:
    for seed in range(batch * 100, batch * 100 + 100):
        try:
            play(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


@pytest.mark.parametrize("broken", MISTAKES)
@pytest.mark.full_run
def test_a_seeded_mistake_is_found(broken: type[pg.Groups]) -> None:
    first = 400 if broken is KeepsTheStale else 0  # it shows late at present
    for seed in range(first, first + 1500):
        try:
            play(seed, broken)
        except AssertionError, KeyError, IndexError, RecursionError:
            return
    pytest.fail("1500 seeds found nothing")


def synced(machine: pg.Groups, entries: list[Entry], first: bool = True, last: bool = True) -> None:
    machine.message(Sync(B, first, last, entries))


def members(machine: pg.Groups, key: Key) -> list[int]:
    return [pid.number for pid in machine.table.get(key, [])]


def test_a_join_between_two_pieces_does_not_bring_back_what_an_earlier_session_told() -> None:
    """The group was empty when the pieces began, so none names it; the join is all there is."""
    machine = pg.Groups(A)
    machine.message(Discovery(B))
    synced(machine, [("x", [7]), ("y", [8])])
    synced(machine, [("y", [8])], last=False)
    machine.message(Join(B, "x", [9]))
    assert members(machine, "x") == [9]
    synced(machine, [], first=False)
    assert (members(machine, "x"), members(machine, "y")) == ([9], [8])


def test_a_group_that_no_piece_names_is_gone_and_its_monitor_hears_of_it() -> None:
    machine = pg.Groups(A)
    machine.message(Discovery(B))
    synced(machine, [("x", [7]), ("y", [8, 8, 9])])
    ref = Ref(1, "a", 0, 2)
    machine.monitor_scope(ref, Pid(1, "a", 0, 3))
    effects = machine.message(Sync(B, True, True, [("y", [8, 10])]))
    eight, nine, ten = (Pid(2, "b", 0, number) for number in (8, 9, 10))
    assert effects == [
        pg.Notify([ref], True, "y", (ten,)),
        pg.Notify([ref], False, "y", (eight, nine)),
        pg.Notify([ref], False, "x", (Pid(2, "b", 0, 7),)),
    ]


def test_a_monitor_hears_no_leave_before_the_piece_with_the_membership() -> None:
    """Process 7 was in the group twice, and has left once before the piece was sent."""
    machine = pg.Groups(A)
    machine.message(Discovery(B))
    ref, seven, eight = Ref(1, "a", 0, 2), Pid(2, "b", 0, 7), Pid(2, "b", 0, 8)
    machine.monitor("x", ref, Pid(1, "a", 0, 3))
    told = [
        effect
        for message in (
            Sync(B, True, False, [("y", [9])]),
            Join(B, "x", [8]),
            Leave(B, ["x"], [7]),
            Sync(B, False, True, [("x", [7, 8])]),
        )
        for effect in machine.message(message)
    ]
    assert told == [pg.Notify([ref], True, "x", (eight,)), pg.Notify([ref], True, "x", (seven,))]


def test_a_peer_that_was_told_is_not_told_again_however_often_it_asks() -> None:
    """Else a thousand nodes that start at once would ask for everything a thousand times."""
    machine = pg.Groups(A)
    machine.join("x", [Pid(1, "a", 0, 2)])
    assert len(machine.message(Discovery(B))) == 3  # watch, discover, and the only piece
    assert machine.message(Discovery(B)) == []


def test_pg_16_what_a_stranger_says_changes_nothing() -> None:
    """messages from non-overlay scopes rejected."""
    machine = pg.Groups(A)
    synced(machine, [("x", [7])])
    machine.message(Join(B, "x", [7]))
    machine.message(Leave(B, ["x"], [7]))
    assert machine.table == {}
    machine.message(Discovery(B))
    older, newer = Pid(2, "b", 0, 0), Pid(2, "b", 0, 2)
    machine.message(Join(newer, "x", [7]))
    assert machine.message(Discovery(older)) == []
    assert machine.table == {}


TRAVELS: list[tuple[pg.Message, tuple[Any, ...]]] = [
    (Discovery(B), ("discover", B)),
    (Sync(B, True, False, [("x", [7])]), ("sync", B, True, False, [("x", [7])])),
    (Join(B, (b"z",), [7, 7]), ("join", B, (b"z",), [7, 7])),
    (Leave(B, ["x", None], [7]), ("leave", B, ["x", None], [7])),
]
MALFORMED: list[Any] = [
    ("discover", (5, 2, "b", 0, 1)),
    ("discover", B, 1),
    ("sync", B, 1, True, []),
    ("sync", B, True, True, [["x", [7]]]),
    ("sync", B, True, True, [(("x",), [7])]),
    ("join", B, "x", [True]),
    ("join", B, "x", [7.0]),
    ("join", B, "x", (7,)),
    ("join", B, ["x"], [7]),
    ("join", B, True, [7]),
    ("leave", B, "x", [7]),
    ("leave", B, [1.0], [7]),
    ("unknown", B),
    (),
    "join",
    None,
]


def test_a_message_travels_as_the_tuple_that_released_nodes_know() -> None:
    for message, travelled in TRAVELS:
        assert message.to_tuple() == travelled
        assert repr(message.to_tuple()) == repr(travelled), "a class of its own would travel, too"
        assert read(travelled) == message
    assert {message.to_tuple()[0] for message, _ in TRAVELS} == pg.KINDS.keys()


@pytest.mark.parametrize("malformed", MALFORMED)
def test_a_malformed_message_is_refused(malformed: Any) -> None:
    assert read(malformed) is None


OPS = st.lists(
    st.tuples(
        st.sampled_from(("join", "leave", "down")),
        st.sampled_from(KEYS),
        st.lists(st.integers(2, 5), min_size=1, max_size=4),
    ),
    max_size=30,
)


@given(OPS)
def test_one_node_does_what_plain_lists_do(ops: list[tuple[str, Key, list[int]]]) -> None:
    """A second implementation, slow and simple; a mirror on another node follows every step."""
    machine, mirror = pg.Groups(A), pg.Groups(B)
    machine.message(Discovery(B))
    mirror.message(Discovery(A))
    carried(machine.more(B), mirror)
    plain: dict[Key, Counter[int]] = {}
    for op, key, numbers in ops:
        pids = [Pid(1, "a", 0, number) for number in numbers]
        held = plain.setdefault(key, Counter())
        if op == "join":
            effects = machine.join(key, pids)
            held.update(numbers)
        elif op == "leave":
            left, effects = machine.leave(key, pids)
            assert left == any(held[number] > 0 for number in numbers)
            held.subtract(numbers)
            plain[key] = +held
        else:
            effects = machine.pid_down(pids[0])
            for counter in plain.values():
                counter.pop(numbers[0], None)
        carried(effects, mirror)
        wanted = {k: sorted(c.elements()) for k, c in plain.items() if +c}
        assert {k: members(machine, k) for k in machine.table} == wanted
        assert {k: members(mirror, k) for k in mirror.table} == wanted


def carried(effects: pg.Effects, mirror: pg.Groups) -> None:
    for effect in effects:
        if isinstance(effect, pg.Send):
            checked = read(effect.message.to_tuple())
            assert checked is not None
            mirror.message(checked)


PARTS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-1, 3),
    st.binary(max_size=2),
    st.sampled_from(("x", "discover", "sync", "join", "leave", A, B)),
)
JUNK = st.recursive(
    PARTS,
    lambda part: st.lists(part, max_size=5) | st.lists(part, max_size=5).map(tuple),
    max_leaves=12,
)
KINDS = st.sampled_from(("discover", "sync", "join", "leave"))
MESSAGES = JUNK | st.tuples(KINDS, st.lists(JUNK, max_size=4)).map(lambda m: (m[0], B, *m[1]))


@given(st.lists(MESSAGES, max_size=6))
def test_no_message_that_can_be_read_makes_the_machine_raise(messages: list[Any]) -> None:
    machine = pg.Groups(A)
    machine.message(Discovery(B))
    for message in messages:
        checked = read(message)
        if checked is not None:
            machine.message(checked)
    for key, pids in machine.table.items():
        assert pids == sorted(pids), key
