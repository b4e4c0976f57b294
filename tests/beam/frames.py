"""Frames as a BEAM node sends them."""

from otpy.beam import Atom
from otpy.beam._machines.etf import Codec, ImproperList, LocalNode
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
