"""One Raft member, with which a test exchanges messages by hand."""

from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import (
    COMMAND,
    Appended,
    Membership,
    PreVote,
    Vote,
)
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.state import (
    Send,
    Stored,
    Timings,
    Write,
)

ABC = Membership(("a", "b", "c"))
START = Snapshot(0, 0, ABC)


def command(term, text=b"x"):
    return (term, COMMAND, text)


class Bench:
    """One member under test: events with a clock, and effects by their type."""

    def __init__(
        self,
        entries=(),
        term=1,
        vote=None,
        members=ABC,
        commit=0,
        snapshot=None,
        me="a",
        timings=None,
    ):
        self.now = 10.0
        start = snapshot or Snapshot(0, 0, members)
        timings = timings or Timings()
        self.raft = Raft(me, Stored(start, entries, term, vote, commit), self.now, 0.5, timings)
        self.effects, self.promised = [], []  # what the writes under way promise
        self.do("start")

    def do(self, event, *args, after=0.0):
        self.now += after
        self.effects = getattr(self.raft, event)(*args, self.now, 0.5)
        self.promised += [one for write in self.of(Write) for one in write.promises]
        return self.effects

    def receive(self, message, after=0.0):
        self.do("receive", message, after=after)
        return self.sent()

    def of(self, kind):
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def sent(self, *kinds):
        return [one.message for one in self.of(Send) if not kinds or type(one.message) in kinds]

    def written(self):
        """Let the disk finish all writes; return the messages that waited for it."""
        promised, self.promised = self.promised, []
        self.do("written", self.raft.number)
        return [one.message for one in promised] + self.sent()

    def elect(self):
        """Make the member the leader by the vote of ``b``."""
        self.do("stand_now")
        self.receive(PreVote(self.raft.term, "b", self.raft.poll, True))
        self.written()
        self.receive(Vote(self.raft.term, "b", True))
        assert self.raft.role == "leader"
        return self

    def commit_all(self, *names):
        """Let members acknowledge everything."""
        self.written()
        for name in names or ("b",):
            self.receive(Appended(self.raft.term, name, self.raft.log.last, 0))
        assert self.raft.commit == self.raft.log.last
