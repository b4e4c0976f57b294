"""The machine of names in ``global``, against a model of three BEAM nodes."""

import random

import pytest

from otpy.beam._machines.names import (
    MAX_FAILED_CHECKS,
    Answer,
    Apply,
    BeamNames,
    End,
    ExitLoser,
    Name,
    TermOver,
)
from otpy.terms.atom import Atom
from otpy.terms.pid import Pid

SHOP = Name(Atom("shop"))
HOLDER, ELECTOR = Pid(0, "py", 1, 1), Pid(0, "py", 1, 0)
NODES = ("a", "b", "c")


class Cluster:
    """BEAM nodes that know one name each, and a Python node whose process wants it."""

    def __init__(self, elector=None):
        self.names = BeamNames()
        self.known = dict.fromkeys(NODES)
        self.pids = iter(range(2, 10_000))
        self.applying = []
        self.answers, self.punished, self.notified = [], [], []
        self.do(self.names.claim(SHOP, HOLDER, elector))

    def do(self, effects):
        for effect in effects:
            match effect:
                case Apply(claim):
                    face = Pid(0, "py", 1, next(self.pids))
                    self.names.began(claim, face)
                    self.applying.append(face)
                case End(face, _):
                    self.free(face)
                case Answer(_, result):
                    self.answers.append(result)
                case TermOver(elector, _):
                    self.notified.append(elector)
                case ExitLoser(claim, reason):
                    self.punished.append(reason)
                    self.do(self.names.holder_ended(claim.holder, reason))

    def free(self, pid):
        for node in NODES:
            if self.known[node] == pid:
                self.known[node] = None

    def apply(self):
        """Let an application go on, which may have been given up in the meantime."""
        face = self.applying.pop(0)
        free = not any(self.known.values())
        if free and face in self.names.faces:
            self.known = dict.fromkeys(NODES, face)
        self.do(self.names.applied(face, free))

    def lose(self, node):
        """End the connection with one BEAM node, which frees the name at once."""
        monitored = {self.known[node]}
        if self.known[node] is not None and self.known[node].node == "py":
            self.known[node] = None
        self.do(self.names.lost(monitored))

    def rival(self, node):
        """Register another process through a node that does not know the name."""
        if self.known[node] is None:
            self.known = dict.fromkeys(NODES, Pid(0, node, 1, next(self.pids)))


@pytest.mark.parametrize("seed", range(300))
def test_bglob_05_all_nodes_agree_on_one_holder_whatever_breaks(seed):
    dice, cluster = random.Random(seed), Cluster()
    for _ in range(40):
        node = dice.choice(NODES)
        match dice.randrange(8):
            case 0 | 1 | 2 if cluster.applying:
                cluster.apply()
            case 3:
                cluster.lose(node)
            case 4:  # the node gives the name away before Python hears of the break
                monitored = {cluster.known[node]}
                if cluster.known[node] is not None and cluster.known[node].node == "py":
                    cluster.known[node] = None
                    cluster.rival(node)
                cluster.do(cluster.names.lost(monitored))
            case 5 if not dice.randrange(8):
                cluster.rival(node)
            case 6:
                cluster.do(cluster.names.tick())
    while cluster.applying:
        cluster.apply()
    (holder,) = {*cluster.known.values()}
    claim = cluster.names.claims.get(SHOP)
    if claim is None:  # Python has lost, and its process knows it
        assert holder is None or holder.node != "py"
        assert cluster.punished == ["kill"] or cluster.answers == [False]
    else:
        assert holder == claim.face
        assert len(cluster.answers) == 1
        assert not cluster.punished


def test_bglob_05_a_term_is_over_when_a_connection_breaks():
    cluster = Cluster(elector=ELECTOR)
    cluster.lose("b")  # before the name is held this only costs another attempt
    while cluster.applying:
        cluster.apply()
    assert cluster.answers == [cluster.known["a"]]
    assert not cluster.notified
    cluster.lose("b")
    assert cluster.notified == [ELECTOR]
    assert not cluster.names.claims
    assert not cluster.names.held
    assert not cluster.applying
    assert {*cluster.known.values()} == {None}


def test_bglob_04_a_name_that_some_node_does_not_know_is_given_up():
    cluster = Cluster()
    cluster.apply()
    face = cluster.known["a"]
    for _ in range(MAX_FAILED_CHECKS - 1):
        cluster.do(cluster.names.checked(face, None))
    cluster.do(cluster.names.checked(face, True))
    for _ in range(MAX_FAILED_CHECKS - 1):
        cluster.do(cluster.names.checked(face, None))
    assert cluster.known["a"] == face
    cluster.do(cluster.names.checked(face, None))
    assert cluster.known["a"] is None
    assert cluster.applying


def test_bglob_05_a_name_that_another_process_has_is_given_up_soon():
    cluster = Cluster()
    cluster.apply()
    face = cluster.known["a"]
    cluster.known["b"] = Pid(0, "b", 1, 1)
    cluster.do(cluster.names.checked(face, False))
    cluster.do(cluster.names.checked(face, True))  # ``global`` has settled it
    cluster.do(cluster.names.checked(face, False))
    assert cluster.known["a"] == face
    cluster.do(cluster.names.checked(face, False))
    assert cluster.known["a"] is None
    cluster.apply()
    assert cluster.punished == ["kill"]


def test_a_server_that_starts_again_gives_up_all_names():
    cluster = Cluster()
    cluster.do(cluster.names.restarted())
    assert not cluster.names.claims  # its process was notified of the end of the server
    assert not cluster.answers
    cluster = Cluster()
    cluster.apply()
    face = cluster.known["a"]
    cluster.do(cluster.names.restarted())
    cluster.apply()
    assert {*cluster.known.values()} == {*cluster.names.faces} != {face}
    leader = Cluster(elector=ELECTOR)
    leader.apply()
    leader.do(leader.names.restarted())
    assert leader.notified == [ELECTOR]
    assert {*leader.known.values()} == {None}


def test_bglob_08_an_exit_signal_to_a_face_is_meant_for_its_holder():
    cluster = Cluster()
    cluster.apply()
    cluster.do(cluster.names.face_ended(cluster.known["a"], "noconnection"))
    assert not cluster.punished  # it was the link of ``global``
    cluster.free(cluster.known["a"])
    cluster.apply()
    cluster.do(cluster.names.face_ended(cluster.known["a"], "killed"))
    assert cluster.punished == ["kill"]
