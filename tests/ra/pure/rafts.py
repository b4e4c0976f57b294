"""Whole Raft clusters in one thread: members, disks, a network, clients and faults under a seed.

After every event the promises of the algorithm are checked, and at the end the history that the
clients saw. Each seed draws its own world: how often things break, how late messages are, how many
entries fit into one. In half of the worlds a fault soon follows each election.
In some worlds members lose their disks or are replaced, and in some they restart at new addresses.
"""

import heapq
import random
from collections import Counter
from types import SimpleNamespace

import msgspec

from otpy.ra._addresses import Addresses
from otpy.ra._machines.commands import Command, read_command, write_command
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import (
    MEMBERS,
    Appended,
    AskPreVote,
    Install,
    Membership,
    PreVote,
    Vote,
    pack,
    read_membership,
)
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.replication import BULK_BYTES
from otpy.ra._machines.state import (
    Apply,
    Done,
    Forgot,
    Identity,
    Load,
    Read,
    ReadsLost,
    RoleChanged,
    Send,
    SendSnapshot,
    Stored,
    Timings,
    Wanted,
    Write,
)
from otpy.ra._machines.user_machine import Machine, Replicated

from .linearizable import linearizable, observed, register

TIMINGS = Timings(heartbeat=0.05, election=0.15, disk=0.4, snapshot=0.1)
ENCODE, DECODE = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder().decode
TICK = 0.02
LENGTH = 2.0  # seconds with faults
REST = 1.0  # seconds without, in which a command must succeed


class Broken(AssertionError):
    """A promise of the algorithm was broken."""


def check(holds, *what):
    if not holds:
        raise Broken(" ".join(map(str, what)))


class Register(Machine):
    """One value, and how often it was written. The state is changed in place."""

    def init(self, config):
        return [0, 0]

    def apply(self, meta, command, state):
        before, state[0] = state[0], command
        state[1] += 1
        if command == 0:
            state[0], state[1] = before, state[1] - 1  # noise
        elif command % 11 == 0:
            state[1] = -1000  # to be taken back
            raise ValueError("a multiple of 11")
        return state, state[1]


class Disk:
    """What a member has written, and what it is writing."""

    def __init__(self, snapshot):
        self.snapshot = snapshot
        self.entries = []  # after the snapshot
        self.term, self.vote, self.commit = 0, None, 0

    def write(self, write):
        if write.snapshot is not None:
            keep = [] if write.received else self.entries
            self.entries = keep[write.snapshot.index - self.snapshot.index :]
            self.snapshot = write.snapshot
        first = write.first - self.snapshot.index - 1
        self.entries[max(0, first) :] = write.entries[max(0, -first) :]
        self.term, self.vote, self.commit = write.term, write.vote, write.commit

    @property
    def last(self):
        return self.snapshot.index + len(self.entries)

    @property
    def end(self):
        """What an election compares."""
        return (self.entries[-1][0] if self.entries else self.snapshot.term), self.last

    @property
    def members(self):
        for _, kind, data in reversed(self.entries):
            if kind == MEMBERS:
                return read_membership(data)
        return self.snapshot.members

    def has(self, index, entry):
        at = index - self.snapshot.index - 1
        return at < 0 or self.entries[at : at + 1] == [entry]

    def stored(self):
        return Stored(self.snapshot, tuple(self.entries), self.term, self.vote, self.commit)


class Member:
    """A member's core, its disk and its state, while it runs."""

    def __init__(self, world, born, disk):
        self.world, self.born, self.name, self.disk = world, born, born.name, disk
        self.node = born.name  # its address
        self.first_members = disk.snapshot.members
        self.checkpoint = None  # index, term and state, written at a stop
        self.life = 0
        self.raft = None
        self.paused_until = 0.0

    def start(self):
        world = self.world
        self.life += 1
        if self.life > 1 and world.forgets:
            self.disk = Disk(Snapshot(0, 0, self.first_members))
            self.checkpoint = None
        self.skew = world.dice.uniform(0.95, 1.05)  # clocks run apart
        self.asked, self.reads, self.writes = {}, [], []
        self.on_disk = 0  # a write that the core does not know to be on the disk
        self.state = world.replicated(self.release()(), None, ENCODE, DECODE)
        if self.disk.snapshot.data:
            self.state.load(self.disk.snapshot.data)
        self.snapshot_at = self.disk.snapshot.index
        self.raft = world.kind(
            self.born, self.disk.stored(), self.now(), world.dice.random(), world.timings
        )
        node = SimpleNamespace(name=self.node, clock=SimpleNamespace(wall=self.now))
        self.addresses = Addresses(node, "cluster", "uid", self.born)
        if world.moves:
            world.announce(self)
        if self.checkpoint is not None:
            index, term, data = self.checkpoint
            if self.raft.resume(index, term):
                self.state.load(data)
        self.start_applying()
        self.do("start")
        world.later(world.dice.random() * TICK, self.tick, self.life)

    def release(self):
        """Return the class of the machine with which the member starts."""
        return Register

    def start_applying(self):
        """Let a subclass prepare for the first entries."""

    def stop(self):
        """Stop at any instant; in some worlds with a checkpoint that survives."""
        if self.raft is not None and self.world.checkpoints:
            index = self.state.index
            self.checkpoint = (index, self.raft.log.term(index), self.state.dump())
        self.raft = None
        self.life += 1

    @property
    def end(self):
        """What the log of a candidate must reach for this member's vote."""
        return max(self.disk.end, (self.born.term, self.born.index))

    def now(self):
        return self.world.now * self.skew

    def do(self, event, *args):
        """Give the member an event, and carry its effects out."""
        raft = self.raft
        commit, members = raft.commit, raft.members
        draw = self.world.dice.random()
        if self.on_disk:
            raft.note_written(self.on_disk, self.now(), draw)
            self.on_disk = 0
        effects = getattr(raft, event)(*args, self.now(), draw)
        check(raft.commit >= commit, "commit index went back")
        self.world.check_leader(self)
        if raft.role == "leader" and raft.members != members:
            self.world.check_change(self)
        for effect in effects:
            self.carry_out(effect)
        if self.on_disk and raft.awaits_disk:
            self.do("written", self.on_disk)
        self.answer_reads()
        every = self.world.snapshots
        if every and self.state.index >= self.snapshot_at + every:
            self.snapshot_at = self.state.index
            # Written by another thread, so the member may have applied more when it is ready.
            args = (self.life, self.state.index, self.state.save())
            self.world.later(self.world.dice.random() * 0.01, self.snapshot_taken, *args)

    def snapshot_taken(self, life, index, data):
        if life == self.life:
            self.do("snapshot_taken", index, data)

    def tick(self, life):
        if life == self.life and not self.wait(self.tick, life):
            if self.now() >= self.raft.wake_at:
                self.do("tick")
            self.world.later(TICK, self.tick, life)

    def wait(self, what, *args):
        """While the member is paused, put something off."""
        if self.paused_until > self.world.now:
            # What has piled up is not handled in the order in which it arrived.
            after = self.paused_until - self.world.now + self.world.dice.random() * 0.005
            self.world.later(after, what, *args)
            return True
        return False

    def ask(self, life, key, command):
        """Take a command, or a read if it is None. Members that are paused do so later."""
        raft = self.raft
        if raft is None or self.wait(self.ask, life, key, command):
            return
        if command is None:
            self.world.floors.setdefault(key, len(self.world.truth))
            self.do("read", [key])
        elif raft.takes_commands:
            self.asked[raft.log.last + 1] = (raft.term, key)
            command = msgspec.structs.replace(command, settled=self.state.index)
            noise = [Command(0.0, ENCODE(0), answer=self.world.padding)] * self.world.noise
            self.do("propose", [write_command(one) for one in (command, *noise)])

    def receive(self, life, message):
        if self.raft is not None and not self.wait(self.receive, life, message):
            self.do("receive", message)

    def carry_out(self, effect):
        world = self.world
        match effect:
            case Send(to, message):
                self.check_promise(message)
                self.check_identity(to, message)
                world.send(self.name, to, message)
            case Write():
                self.writes.append(effect)
                if len(self.writes) == 1:
                    self.sync()
            case Apply(first, entries):
                check(first == self.state.index + 1, "a gap in what is applied")
                last = first + len(entries) - 1
                if last not in world.truth:
                    world.check_safe(last, entries[-1])
                for index, entry in enumerate(entries, first):
                    self.apply(index, entry)
            case Load(snapshot):
                self.state.load(snapshot.data)
            case SendSnapshot(to, term):
                one = self.disk.snapshot
                message = Install(term, self.name, one.index, one.term, pack(one.members), one.data)
                world.send(self.name, to, message)
            case Read(keys, index):
                floor = max(world.floors[key] for key in keys)
                check(index >= floor, "a read misses the entry", floor)
                self.reads.append((keys, index))
            case ReadsLost():
                pass  # the client asks again
            case Done(key, result):
                world.results[result if isinstance(result, str) else result[0]] += 1
                world.changed(self, key, result)
            case Forgot(name):
                lost = world.forgets or world.members[name].born.index
                check(lost, name, "is wrongly said to have lost entries")
            case RoleChanged():
                pass

    def check_promise(self, message):
        """Check that the disk has what a message promises."""
        disk = self.disk
        if isinstance(message, Vote) and message.granted:
            kept = disk.term > message.term or disk.vote is not None
            check(disk.term >= message.term and kept, "a vote that is not on the disk")
        elif isinstance(message, Appended) and message.term == disk.term:
            check(disk.last >= message.index, "an entry was acknowledged that is not on the disk")

    def check_identity(self, to, message):
        """Check that an empty member does not act as the one that it has replaced.

        That loses an entry only if several members are replaced while one is cut off.
        """
        born = (self.born.term, self.born.index)
        if isinstance(message, Appended):
            check(message.term >= self.born.term, self.name, "follows a leader of its predecessor")
        elif isinstance(message, AskPreVote):
            check((message.last_term, message.last) >= born, self.name, "stands as its predecessor")
        elif isinstance(message, (PreVote, Vote)) and message.granted:
            check(self.world.members[to].end >= born, self.name, "votes as its predecessor")

    def sync(self):
        """Begin to write all that waits; it is on the disk together, or not at all."""
        dice = self.world.dice
        slow = dice.choice((0.0002, 0.001, 0.005, 0.03, self.world.hang))
        self.world.later(slow * dice.random(), self.written, self.life, len(self.writes))

    def written(self, life, count):
        if life == self.life and not self.wait(self.written, life, count):
            done, self.writes = self.writes[:count], self.writes[count:]
            for write in done:
                self.disk.write(write)
            if self.writes:
                self.sync()
            for write in done:
                for effect in write.promises:
                    self.carry_out(effect)
            # The disk sends the promises itself, so the member may hear of its write after others.
            delay = self.world.dice.choice((0, 0.005)) * self.world.dice.random()
            self.world.later(delay, self.confirmed, self.life, done[-1].number)

    def confirmed(self, life, number):
        if life == self.life and not self.wait(self.confirmed, life, number):
            if self.world.late and not self.raft.awaits_disk:
                # Noted with the next event, as by a real member.
                self.on_disk = max(self.on_disk, number)
            else:
                self.do("written", number)

    def apply(self, index, entry):
        self.note_committed(index, entry)
        if entry[1] != 1:
            self.state.index = index
            return
        outcome = self.state.apply(index, entry[0], read_command(entry[2]))
        self.note_applied(index, entry[0], outcome)

    def note_committed(self, index, entry):
        world = self.world
        check(world.truth.setdefault(index, entry) == entry, "different entries at", index)
        world.since.setdefault(index, self.raft.term)

    def note_applied(self, index, term, outcome):
        world = self.world
        count = self.state.state[1]
        check(world.counts.setdefault(index, count) == count, "different states at", index)
        asked = self.asked.pop(index, None)
        if asked is not None and asked[0] == term:
            world.later(world.dice.random() * 0.005, world.answer, asked[1], None, outcome.reply)

    def answer_reads(self):
        if self.reads and self.raft is not None:
            ready = [one for one in self.reads if one[1] <= self.state.index]
            self.reads = [one for one in self.reads if one[1] > self.state.index]
            for keys, _ in ready:
                for key in keys:
                    delay = self.world.dice.random() * 0.005
                    self.world.later(delay, self.world.answer, key, self.state.state[0], None)


class World:
    """A cluster of three members or more, three clients, and what breaks."""

    member = Member

    def __init__(self, seed, kind=Raft, replicated=Replicated, size=3, forgets=False, **given):
        self.dice, self.kind, self.replicated = random.Random(seed), kind, replicated
        self.forgets = forgets  # disks lose all when their member restarts
        dice = self.dice
        self.now, self.queue, self.count = 0.0, [], 0
        self.pace = dice.choice((0.1, 0.25, 0.7))
        self.tail = dice.choice((0.06, 0.06, 0.8))  # seconds that a late message may take
        self.chunk = dice.choice((1, 2, 20))
        self.hang = dice.choice((0.03, 0.03, 1.0))  # seconds that a write may take
        self.grudge = dice.choice((0, 0.5, 1.0))
        self.mercy = dice.choice((0.01, 0.03))  # seconds until such a fault, at most
        self.noise = dice.choice((0, 0, 3))  # entries after each command
        self.snapshots = dice.choice((0, 5, 40))
        self.changes = dice.choice((0.0, 0.0, 0.3))  # seconds between changes of the members
        self.checkpoints = seed % 3 == 0
        self.late = seed % 2 == 0  # members note writes as late as they may
        self.fate = fate = random.Random(f"fate {seed}")
        self.replaces = fate.random() < 0.3  # members lose their disks, or are replaced
        self.moves = fate.random() < 0.25  # members restart at other addresses
        self.padding = bytes(BULK_BYTES if fate.random() < 0.2 else 0)  # of the noise
        self.replacement = None  # that is under way
        for name, value in given.items():  # a world made for one kind of mistake
            assert hasattr(self, name)
            setattr(self, name, value)
        self.replaces &= not self.changes and not forgets
        self.timings = msgspec.structs.replace(TIMINGS, message_entries=self.chunk)
        self.loss = 0.03  # of messages
        self.cut, self.leaders, self.truth, self.counts = set(), {}, {}, {}
        self.since = {}  # the term in which an entry of ``truth`` was first applied
        self.floors = {}  # the last entry that was applied anywhere when a read was first asked
        self.history, self.waiting, self.results = [], {}, Counter()
        self.members, self.names = {}, 0
        names = tuple(f"m{number}@h" for number in range(1, size + 1))
        for name in names:
            self.add(name, Membership(names))
        self.begin()
        for client in range(3):
            self.later(0.1 * dice.random(), self.ask, client, 1)
        self.later(0.3, self.harm, None)
        if self.changes:
            self.later(0.5, self.change, None)
        if self.replaces:
            self.later(0.2, self.operate)

    def add(self, name, membership, term=0, index=0):
        self.names += 1
        member = self.member(self, Identity(name, term, index), Disk(Snapshot(0, 0, membership)))
        if name in self.members:
            member.node = self.members[name].node
        self.members[name] = member
        member.start()

    def begin(self):
        """Ask the members to elect the first leader, until they have one."""
        if not self.leaders:
            for member in self.members.values():
                if member.raft is not None:
                    member.do("stand_now")
                    break
            self.later(0.2, self.begin)

    def later(self, after, what, *args):
        self.count += 1
        heapq.heappush(self.queue, (self.now + after, self.count, what, args))

    def run(self):
        """Return what was broken, or None."""
        try:
            self._run(LENGTH)
            self.heal()
            self._run(LENGTH + REST)
            ended = [call[2] for call in self.history if call[2] is not None]
            check(ended and max(ended) > LENGTH + REST / 2, "no command succeeds any more")
        except AssertionError as broken:  # the core has a few of its own
            return str(broken) or "an assertion of the core"
        calls = observed([tuple(call) for call in self.history if call[3] != ("failed",)])
        return None if linearizable(calls, register, 0) else "not linearizable"

    def _run(self, until):
        while self.queue and self.queue[0][0] < until:
            self.now, _, what, args = heapq.heappop(self.queue)
            what(*args)
        self.now = until

    def check_leader(self, member):
        raft = member.raft
        if raft.role != "leader":
            return
        known = self.leaders.get(raft.term)
        if known is None:
            self.leaders[raft.term] = member.name
            changes = [entry[2] for entry in raft.log.entries if entry[1] == MEMBERS]
            if changes:
                logged = read_membership(changes[-1])
                check(raft.members == logged, "a membership that is not in the log")
            for index, entry in self.truth.items():
                # A vote can arrive so late that a later term has had leaders meanwhile.
                if index > raft.log.base and self.since[index] <= raft.term:
                    has = index <= raft.log.last and raft.log.between(index, index)[0] == entry
                    check(has, "a leader lacks the committed entry", index)
            if self.dice.random() < self.grudge:
                self.later(self.dice.random() * self.mercy, self.harm, member)
            if self.changes and self.dice.random() < 0.5:
                self.later(self.dice.random() * 0.01, self.change, member)
        else:
            check(known == member.name, "two leaders in term", raft.term)

    def check_safe(self, index, entry):
        """Check that no member without a committed entry could be elected if all restarted now.

        This finds a mistake long before the faults come that would turn it into a loss.
        """
        for name, member in self.members.items():
            if not member.disk.has(index, entry):
                elected = self.could_lead(member)
                check(not elected, name, "could lead without the committed entry", index)

    def check_change(self, leader):
        """Check that no member of an earlier term could lead with a majority of its own.

        The leader has just changed the members. As in ``check_safe``, a loss needs further faults.
        """
        new = leader.raft.members
        for name, member in self.members.items():
            if member.disk.end[0] < leader.raft.term and self.could_lead(member):
                old = member.disk.members
                overlap = old.majority + new.majority > len({*old.voters, *new.voters})
                check(overlap, name, "and", leader.name, "could have disjoint majorities")

    def could_lead(self, member):
        """Return whether the member could be elected if all restarted now."""
        end = member.disk.end
        votes = {name for name, one in self.members.items() if one.end <= end}
        if len(votes) < 2 or member.name not in votes:
            return False
        members = member.disk.members
        votes.intersection_update(members.voters)
        return member.name in votes and len(votes) >= members.majority

    def send(self, sender, to, message):
        fate = self.dice.random()
        for _ in range(0 if fate < self.loss else 2 if fate < 0.06 else 1):
            if (sender, to) not in self.cut and to in self.members:
                delay = self.dice.choice((0.001, 0.005, 0.005, self.tail)) * self.dice.random()
                address, tag = self.members[sender].addresses.route(to)
                self.later(delay, self.receive, address.node, tag, message)

    def receive(self, node, tag, message):
        """Give a message to the member that is at an address now, if it is meant for that one."""
        for member in self.members.values():
            if member.node == node and tag in member.addresses.tags:
                member.receive(member.life, message)

    def announce(self, member):
        """Exchange addresses between a member and those that it reaches."""
        for other in self.members.values():
            if other is not member and other.raft and (member.name, other.name) not in self.cut:
                other.addresses.place(member.name, member.node)
                member.addresses.place(other.name, other.node)

    # Faults.

    def harm(self, victim):
        dice, members = self.dice, list(self.members.values())
        if self.now >= LENGTH:
            return
        what, one = dice.random(), victim or dice.choice(members)
        if victim is not None:
            what *= 0.4  # most often only the new leader crashes
        if what < 0.5:
            for member in [one] if what < 0.3 else members:
                if member.raft is not None:
                    member.stop()
                    self.later(dice.random() * 0.4, self.restart, member)
        elif what < 0.6:
            one.paused_until = self.now + dice.random() * 0.5
        elif what < 0.9:
            pairs = [(one.name, other.name) for other in members if other is not one]
            pairs += [(to, sender) for sender, to in pairs]
            self.cut = {pair for pair in pairs if what < 0.8 or dice.random() < 0.5}
        else:
            self.cut = set()
        if victim is None:
            self.later(dice.random() * self.pace, self.harm, None)

    def restart(self, member):
        if member.raft is None and self.members.get(member.name) is member:
            if self.replacement and self.replacement.emptied is member:
                return
            if self.moves and self.fate.random() < 0.5:
                self.move(member)
            member.start()

    def move(self, member):
        """Give a member a new address, or swap it with that of another one that is down."""
        down = [one for one in self.members.values() if one.raft is None and one is not member]
        if down and self.fate.random() < 0.7:
            other = self.fate.choice(down)
            member.node, other.node = other.node, member.node
        else:
            member.node = f"n{self.count}@h"
        self.results["moved"] += 1

    def operate(self):
        """Take a step in the replacement of a member, whose disk may be lost, or begin one."""
        self.later(self.fate.random() * 0.06, self.operate)
        leader, plan = self.leader(), self.replacement
        if leader is None or leader.paused_until > self.now:
            return
        changes = [entry[2] for _, entry in sorted(self.truth.items()) if entry[1] == MEMBERS]
        whole = changes and len(read_membership(changes[-1]).voters) == len(self.members)
        if plan is None:
            busy = any(one.raft and one.raft.changes for one in self.members.values())
            if whole and not busy and self.now < LENGTH:
                victim = self.fate.choice(list(self.members.values()))
                emptied = victim if self.fate.random() < 0.5 else None
                self.replacement = SimpleNamespace(name=victim.name, emptied=emptied, made=False)
                if emptied is not None:
                    emptied.stop()
                    self.results["emptied"] += 1
        elif not plan.made:
            leader.do("change", Wanted(plan, plan.name, None))
        elif whole:
            self.replacement = None
        elif not leader.raft.changes:
            leader.do(
                "change", Wanted(None, plan.name, self.fate.choice(("now", "later", "later")))
            )

    def changed(self, leader, key, result):
        """Delete the data of a member that is being replaced as soon as its removal is reported."""
        plan = self.replacement
        if plan and key is plan and not plan.made and (result == "not_member" or result[0] == "ok"):
            plan.made = True
            born = (leader.raft.term, leader.raft.commit)
            self.later(0.0, self.make_empty, plan.name, *born)

    def make_empty(self, name, term, index):
        self.members[name].stop()
        self.add(name, Membership(()), term, index)
        self.results["replaced"] += 1

    def heal(self):
        """End all faults, so that the members elect in time.

        Messages that are very late are lost, and disks that hang finish what they write.
        """
        self.cut.clear()
        soon = self.now + 0.05
        self.queue = [one for one in self.queue if one[0] < soon or one[2].__name__ != "receive"]
        self.queue = [
            (soon, *one[1:]) if one[2].__name__ == "written" and one[0] > soon else one
            for one in self.queue
        ]
        heapq.heapify(self.queue)
        self.hang, self.tail, self.grudge, self.loss = 0.001, 0.005, 0, 0
        away = None
        if not self.changes and self.dice.random() < 0.4 and not self.replaces:
            away = self.dice.choice(list(self.members.values()))  # a majority must do without it
            away.stop()
        for member in self.members.values():
            member.paused_until = 0.0
            if member is not away:
                self.restart(member)
        for member in self.members.values():
            if self.moves and member.raft is not None:
                self.announce(member)

    def leader(self):
        """Return a member that believes that it leads; another one may be right."""
        members = list(self.members.values())
        self.dice.shuffle(members)
        for member in members:
            if member.raft is not None and member.raft.role == "leader":
                return member
        return None

    def change(self, elected):
        """Add or remove a member, or hand leadership over."""
        if self.now >= LENGTH:
            return
        leader, what = elected or self.leader(), self.dice.random()
        if leader is None or leader.raft is None or leader.raft.role != "leader":
            leader = None
        if leader is not None and leader.paused_until <= self.now:
            names = list(leader.raft.members.names)
            if what < 0.3 and len(names) < 5:
                name = f"m{self.names + 1}@h"
                self.add(name, Membership(()))
                leader.do("change", Wanted(name, name, self.dice.choice(("now", "later"))))
            elif what < 0.7 and len(names) > 2:
                name = self.dice.choice(names)
                leader.do("change", Wanted(name, name, None, self.fate.choice((True, False))))
            else:
                leader.do("transfer", "transfer", self.dice.choice(names))
        if elected is None:
            self.later(self.dice.random() * self.changes, self.change, None)

    # Clients.

    def ask(self, client, number):
        write = self.dice.random() < 0.5
        value = client * 1_000_000 + number
        argument = ("write", value) if write else ("read",)
        self.history.append([client, self.now, None, argument, None])
        self.waiting[client, number] = (len(self.history) - 1, write)
        self.attempt(client, number, value, write, 6)

    def attempt(self, client, number, value, write, left):
        """Ask a leader, and again after a while. The command has the same number each time."""
        if (client, number) not in self.waiting:
            return
        if not left:
            del self.waiting[client, number]
            self.ask(client, number + 1)
            return
        member = self.leader()
        if member is not None:
            command = Command(self.now, ENCODE(value), f"c{client}", number) if write else None
            member.ask(member.life, (client, number), command)
        self.later(0.12, self.attempt, client, number, value, write, left - 1)

    def answer(self, key, value, reply):
        if key in self.waiting:
            at, write = self.waiting.pop(key)
            call = self.history[at]
            if reply is not None and not isinstance(reply, int):
                call[3] = ("failed",)  # it has changed nothing
            call[2], call[4] = self.now, None if write else value
            self.later(self.dice.random() * 0.04, self.ask, key[0], key[1] + 1)
