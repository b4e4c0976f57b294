"""The machine of groups shared with BEAM nodes, against a model of Erlang's ``pg``."""

import random
from collections import Counter, deque

import pytest

from otpy.beam._machines import pg as beam_pg
from otpy.beam._machines.pg import BeamGroups, GroupName, read, term_of
from otpy.pg._machine import Send
from otpy.terms.atom import Atom
from otpy.terms.pid import Pid
from tests.helpers.seeds import batches

GROUPS = [Atom("users"), "users", (Atom("room"), 1), (Atom("room"), 1.0), [1, {"a": 2}]]
KEYS = [*map(GroupName, GROUPS)]


class ErlangPg:
    """Erlang's ``pg`` as it treats one peer. What it would not survive raises here."""

    def __init__(self, number):
        self.pid = Pid(0, "ex", 7, number)
        self.local = {key: [] for key in KEYS}
        self.remote = None  # the groups of the Python node, once it is known
        self.out = deque()

    def handle(self, term):
        match term:
            case ("discover", _):
                self.out.append(("sync", self.pid, self.groups()))
                if self.remote is None:
                    self.remote = {}
                    self.out.append(("discover", self.pid))
            case ("$gen_cast", ("sync", _, groups)):
                assert len({GroupName(group) for group, _ in groups}) == len(groups)
                assert all(pids for _, pids in groups)
                self.remote = {GroupName(group): list(pids) for group, pids in groups}
            case ("join", _, group, pids):
                if self.remote is not None:
                    self.remote.setdefault(GroupName(group), []).extend(pids)
            case ("leave", _, pids, groups):
                for key in map(GroupName, groups) if self.remote is not None else ():
                    left = Counter(self.remote[key]) - Counter(pids)  # ends ``pg`` if it is missing
                    self.remote[key] = list(left.elements())
                    if not left:
                        del self.remote[key]
            case _:
                raise AssertionError(f"pg ends: {term}")

    def groups(self):
        return [(key.value, list(pids)) for key, pids in self.local.items() if pids]

    def change(self, dice):
        key, pid = dice.choice(KEYS), Pid(0, "ex", 7, dice.randrange(50, 53))
        if pid in self.local[key]:
            self.local[key].remove(pid)
            message = ("leave", self.pid, dice.choice([pid, [pid]]), [key.value])
        else:
            self.local[key].append(pid)
            message = ("join", self.pid, key.value, dice.choice([pid, [pid]]))
        if self.remote is not None:
            self.out.append(message)


class Pair:
    """A Python node and a BEAM node. Messages of each side arrive in order."""

    def __init__(self, seed):
        self.dice = random.Random(seed)
        self.me = Pid(1_700_000_000_000, "py", 3, 1)
        self.machine = BeamGroups(self.me)
        self.mine = [Pid(self.me.started, "py", 3, number) for number in range(10, 13)]
        self.out = deque()
        self.pg = ErlangPg(100)
        self.greet()

    def do(self, effects):
        for effect in effects:
            if isinstance(effect, Send) and effect.pid == self.pg.pid:
                self.out.append(term_of(effect.message).term)

    def greet(self):
        if self.machine.unmet(["ex"]):
            self.out.append(("discover", self.me))

    def deliver(self, count):
        for _ in range(count):
            if self.dice.random() < 0.5 and self.out:
                self.pg.handle(self.out.popleft())
            elif self.pg.out:
                self.do(self.machine.message(read(self.pg.out.popleft())))

    def step(self):
        dice, machine = self.dice, self.machine
        pids = dice.choices(self.mine, k=dice.randint(1, 3))
        match dice.randrange(12):
            case 0 | 1 | 2:
                self.do(machine.join(dice.choice(KEYS), pids))
            case 3 | 4:
                self.do(machine.leave(dice.choice(KEYS), pids)[1])
            case 5:
                self.do(machine.pid_down(pids[0]))
            case 6 | 7 | 8:
                self.pg.change(dice)
            case 9:
                self.greet()
            case 10:  # the connection breaks, and both sides hear of it before anything else
                self.lose()
                self.pg.remote = None
            case 11 if dice.random() < 0.3:  # pg restarts
                self.lose()
                self.pg = ErlangPg(dice.randrange(100, 200))

    def lose(self):
        self.out.clear()
        self.pg.out.clear()
        self.do(self.machine.peer_down(self.pg.pid))
        self.greet()

    def settle(self):
        self.greet()
        while self.out or self.pg.out:
            self.deliver(1)


@pytest.mark.parametrize("batch", batches(4))
def test_bpg_05_pg_survives_every_order_of_events_and_both_sides_agree(batch):
    for seed in range(batch * 250, batch * 250 + 250):
        pair = Pair(seed)
        for _ in range(60):
            pair.step()
            pair.deliver(pair.dice.randrange(4))
        pair.settle()
        here = {key: Counter(pids) for key, pids in pair.machine.table.items()}
        there = {key: Counter(pids) for key, pids in pair.pg.local.items()}
        for key, pids in (pair.pg.remote or {}).items():
            there[key] += Counter(pids)
        assert here == {key: pids for key, pids in there.items() if pids}, f"seed {seed}"


def test_bpg_01_each_discover_is_answered_with_all_groups():
    pair = Pair(0)
    pair.machine.join(KEYS[0], pair.mine)
    for _ in range(2):
        effects = pair.machine.message(read((Atom("discover"), pair.pg.pid)))
        sent = [term_of(effect.message).term for effect in effects if isinstance(effect, Send)]
        assert ("$gen_cast", ("sync", pair.me, [("users", pair.mine)])) in sent


def test_bpg_05_a_new_pg_replaces_one_whose_end_is_not_known_yet():
    pair = Pair(0)
    for number, members in ((100, [50, 51]), (90, [60])):
        pids = [Pid(0, "ex", 7, member) for member in members]
        message = read((Atom("sync"), Pid(0, "ex", 7, number), [("users", pids)]))
        pair.machine.message(message)
        assert pair.machine.table == {GroupName("users"): pids}


def test_bpg_08_a_discover_with_a_version_is_understood():
    pid = Pid(0, "ex", 7, 100)
    assert read((Atom("discover"), pid, 1)) == read((Atom("discover"), pid))
    assert read((Atom("discover"), pid)).pid == pid


@pytest.mark.parametrize(
    "term",
    [
        Atom("hello"),
        (),
        (Atom("discover"), "x"),
        (Atom("sync"), Pid(0, "ex", 7, 1), Atom("x")),
        (Atom("leave"), Pid(0, "ex", 7, 1), [], Atom("x")),
    ],
)
def test_bpg_05_what_is_no_message_of_pg_is_ignored(term):
    assert read(term) is None


def test_bpg_02_members_of_other_nodes_are_left_out():
    pg = Pid(0, "ex", 7, 100)
    other = Pid(0, "other", 7, 100)
    message = read((beam_pg.JOIN, pg, "users", [pg, other, "x"]))
    assert message.numbers == [100]
