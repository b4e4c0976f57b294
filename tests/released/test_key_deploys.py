"""Keys through a rolling upgrade and back, while all nodes race to start new ones.

Only its own node knows of a key that has started while no node of 0.3 was there. A roll-back to
0.3 must make all such keys known to the old nodes before the last new one has ended.
"""

from itertools import count

import pytest

from tests.released.members import ask_all
from tests.released.released import COMPATIBLE, THIRD

long = pytest.mark.long
QUORUM = {"quorum": [f"{short}@127.0.0.1" for short in "abc"]}


class Cluster:
    """Nodes whose names are letters. A capital letter stands for the current version."""

    def __init__(self, start, release):
        self.release = release
        self.start, self.options = start, {}
        self.nodes, self.answers, self.lives = {}, [], count()
        self.clients = set()

    def ask(self, letters, function, *args):
        return ask_all([self.nodes[one] for one in letters], function, *args)

    def connect(self, letters):
        versions = {one.lower(): "current" if one.isupper() else self.release for one in letters}
        self.nodes |= zip(letters, self.start({"imports": "racing_keys"}, **versions), strict=True)
        self.ask(letters, "racing_keys:log_only_harm")
        self.ask(self.nodes, "sees", [one.name for one in self.nodes.values()])

    def open_horde(self, letters):
        folder = str(self.nodes[letters[0]].folder)
        self.ask(letters, "racing_keys:open_horde", folder, self.options)

    def start_clients(self, letters):
        for one in letters:
            self.ask(one, "racing_keys:start_client", f"{one}{next(self.lives)}")
        self.clients |= {*letters}

    def stop_clients(self, letters):
        for answers in self.ask(self.clients & {*letters}, "racing_keys:stop_client"):
            self.answers += answers
        self.clients -= {*letters}

    def join(self, letters, answers):
        self.connect(letters)
        self.open_horde(letters)
        self.start_clients(letters)
        self.ask(self.clients, "racing_keys:await_answers", answers)

    def leave(self, letters):
        self.stop_clients(letters)
        self.ask(letters, "mixed_keys:close_horde")
        for member in map(self.nodes.pop, letters):
            member.stop()
            assert member.complaints() == ""

    def append_to_many(self, letter, keys):
        return self.nodes[letter].ask("racing_keys:append_to_many", keys)

    def check(self, letter):
        self.stop_clients(self.nodes)
        self.ask(letter, "mixed_keys:check_answers", self.answers)
        assert "".join(one.complaints() for one in self.nodes.values()) == ""


@pytest.fixture(params=COMPATIBLE)
def keys_cluster(request, start_members):
    cluster = Cluster(start_members(), request.param)
    yield cluster
    for member in cluster.nodes.values():
        member.kill()
        print(member.name, member.complaints()[-3000:])


@long
@pytest.mark.parametrize(
    "options",
    [{}, QUORUM, {"process_redistribution": "active"}, {"max_children": 100_000}],
    ids=lambda options: next(iter(options), "plain"),
)
def test_three_nodes_go_to_this_version_and_back_beside_clients_of_both(keys_cluster, options):
    cluster, keys = keys_cluster, 3000
    cluster.options = options
    cluster.connect("xY")  # they never run the horde
    cluster.join("abc", answers=40)
    cluster.start_clients("xY")
    for letter in "abcABC":
        if letter == "A":
            assert cluster.append_to_many("x", keys) == [1]
        cluster.leave(letter)
        cluster.join(letter.swapcase(), answers=40)
    assert cluster.append_to_many("Y", keys) == [2]
    cluster.check("a")


@pytest.mark.parametrize(
    ("before", "after", "keys"),  # the nodes that stop before and after the old one has joined
    [
        ("", "AB", 300),
        pytest.param("", "A", 4000, marks=long),
        pytest.param("A", "B", 4000, marks=long),
        pytest.param("A", "BC", 4000, marks=long),
        pytest.param("", "ABC", 4000, marks=long),
    ],
)
def test_the_last_new_nodes_stop_right_after_the_first_old_one_has_joined(
    keys_cluster, before, after, keys
):
    """The keys of a node that has stopped just before are still resting."""
    cluster = keys_cluster
    cluster.connect("x")
    cluster.join(before + after, answers=0)
    cluster.start_clients("x")
    cluster.ask("x", "racing_keys:await_answers", 8)
    cluster.stop_clients(before + after)
    assert cluster.append_to_many("A", keys) == [1]
    cluster.ask(before, "mixed_keys:close_horde")
    cluster.open_horde("x")
    cluster.nodes["x"].tell("racing_keys:append_to_many", keys)
    cluster.leave(after)
    assert cluster.nodes["x"].answer() == [2]
    assert cluster.append_to_many("x", keys) == [3]
    cluster.check("x")


@long
@pytest.mark.parametrize("keys_cluster", [THIRD], indirect=True)
def test_the_last_new_node_does_not_end_with_keys_that_are_still_on_their_way(keys_cluster):
    """The node C never grants its shards, so nobody takes the keys of A until C counts as lost."""
    cluster = keys_cluster
    cluster.options = {"takeover_after": 1.0}
    cluster.connect("ABCx")
    cluster.open_horde("A")
    assert cluster.append_to_many("A", 100) == [1]
    cluster.open_horde("BC")
    cluster.ask("ABC", "mixed_keys:has_members", 3)
    cluster.ask("C", "otpy.sys:suspend", "lists")
    cluster.leave("A")
    cluster.open_horde("x")
    cluster.ask("x", "mixed_keys:has_members", 2)
    cluster.nodes["C"].kill()
    cluster.ask("B", "mixed_keys:close_horde")
    assert cluster.append_to_many("x", 100) == [2]
