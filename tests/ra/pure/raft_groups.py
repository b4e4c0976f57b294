"""A few members of a Raft cluster in one thread, on a network and disks without delay.

``rafts.py`` plays clusters under random faults. Here a test decides what happens, step by step.
"""

from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import Install, Membership, pack
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.state import Done, Send, SendSnapshot, Stored, Write

STEP = 0.02  # seconds between two looks at the members' timers


class Group:
    """Members by their name, each with its time-outs."""

    def __init__(self, names="abc", members=None):
        self.now = 10.0
        self.cut = set()  # names that no message reaches or leaves
        self.lost = []  # messages that a test wants to be lost, as (receiver, kind)
        self.results = {}
        self.rafts, self.disks, self.draws = {}, {}, {}
        self.members = members or Membership(tuple(names))
        for name in names:
            self.add(name, Stored(Snapshot(0, 0, self.members)))

    def add(self, name, stored):
        """Start a member with what its disk has."""
        self.draws.setdefault(name, len(self.draws) / 5)
        self.disks[name] = stored
        self.rafts[name] = Raft(name, stored, self.now, self.draws[name])
        self.do(name, "start")

    def restart(self, name):
        """End a member, and start it with what its disk has."""
        self.add(name, self.disks[name])

    def do(self, name, event, *args):
        """Give a member an event, and deliver everything that follows from it."""
        waiting = [(name, event, args)]
        while waiting:
            to, event, args = waiting.pop(0)
            effects = getattr(self.rafts[to], event)(*args, self.now, self.draws[to])
            for effect in effects:
                match effect:
                    case Write(number):
                        self.write(to, effect)
                        effects += effect.promises  # which this loop then carries out
                        waiting.append((to, "written", (number,)))
                    case Send(other, message):
                        if self.arrives(to, other, message):
                            waiting.append((other, "receive", (message,)))
                    case SendSnapshot(other, term):
                        one = self.disks[to].snapshot
                        members = pack(one.members)
                        message = Install(term, to, one.index, one.term, members, one.data)
                        if self.arrives(to, other, message):
                            waiting.append((other, "receive", (message,)))
                    case Done(key, result):
                        self.results[key] = result

    def write(self, name, write):
        disk = self.disks[name]
        entries, snapshot = list(disk.entries), disk.snapshot
        if write.snapshot is not None:
            kept = [] if write.received else entries
            entries, snapshot = kept[write.snapshot.index - snapshot.index :], write.snapshot
        skip = write.first - snapshot.index - 1
        entries[max(0, skip) :] = write.entries[max(0, -skip) :]
        self.disks[name] = Stored(snapshot, entries, write.term, write.vote, write.commit)

    def arrives(self, sender, to, message):
        if (to, type(message)) in self.lost:
            self.lost.remove((to, type(message)))
            return False
        return to in self.rafts and not self.cut & {sender, to}

    def play(self, seconds):
        """Let time pass."""
        until = self.now + seconds
        while self.now < until:
            self.now += STEP
            for name, raft in list(self.rafts.items()):
                if self.now >= raft.wake_at:
                    self.do(name, "tick")

    def elect(self, name):
        """Make a member the leader."""
        self.do(name, "stand_now")
        assert self.rafts[name].role == "leader"
        self.play(0.2)

    @property
    def leaders(self):
        return [name for name, raft in self.rafts.items() if raft.role == "leader"]

    def logs(self):
        """Return the logs of all members, without those that are equal."""
        found = []
        for raft in self.rafts.values():
            log = raft.log.between(raft.log.base + 1, raft.log.last)
            if log not in found:
                found.append(log)
        return found
