"""A member and its entries, for the tests of stores."""

from otpy.ra._machines.messages import COMMAND, Membership
from otpy.ra._machines.state import Write
from otpy.ra._store import MemberConfig

ABC = Membership(("a", "b", "c"))
CONFIG = MemberConfig("bank", "uid", b"machine", ABC)


def entries(count, term=1, text=b"x"):
    return [(term, COMMAND, text * 9) for _ in range(count)]


def write(first=1, new=(), term=1, vote="a", commit=0, snapshot=None, received=False):
    return Write(0, term, vote, commit, first, list(new), snapshot, received)


def written(nodes, short):
    return nodes.raft(short).commit_written
