"""Supervisors of a horde in a network of sessions, under a seed.

Once the cluster is whole and quiet, each child whose start was answered and that was not terminated
runs exactly once, and a terminated one does not run. A silence shorter than the time of grace
starts and stops nothing.
"""

from collections import Counter

from otpy._crdt._machines.messages import read
from otpy.horde._children._machines.entries import FINAL, place
from otpy.horde._children._machines.entry_index import REMEMBERED_TIME
from otpy.horde._children._machines.supervisor import Children, Start, Stop
from otpy.horde._members._machines.liveness import Liveness
from tests.crdt.pure.replicas import Network

GRACE = 5.0


class Supervisor:
    """A machine with what runs on its node, and what it has lost."""

    def __init__(self, network, name, make):
        self.network = network
        self.exchange = network.replicas[name]
        self.me = self.exchange.me
        self.children = make(self.exchange.map, self.me)
        self.children.join()
        self.runs = Counter()
        self.liveness = Liveness(self.exchange, GRACE, None, 0.0)

    def members(self):
        return [self.me, *(peer.pid for peer in self.exchange.peers.values())]

    def gone(self, owner):
        return self.liveness.gone(owner, self.network.now)

    def forget(self):
        """Forget ended children after ten seconds."""
        faster, now = REMEMBERED_TIME / 10, self.network.now
        absent = [self.exchange.absent_since(pid, now) for pid in self.children.joined]
        lost_at = max((since * faster for since in absent if since is not None), default=None)
        self.children.forget(now * faster, self.members(), lost_at)

    def compare(self, keys=None):
        keys = list(self.children.entries) if keys is None else keys
        for effect in self.children.reconcile(keys, self.members(), self.gone):
            match effect:
                case Start(key):
                    self.runs[key] += 1
                    self.network.seen["starts"] += 1
                    self.network.later.append((self.me, key))
                case Stop(key):
                    self.runs[key] -= 1
                    self.network.seen["stops"] += 1
                    self.children.stopped(key)
        self.network.do(self.me.node, self.exchange.flush())


class Horde(Network):
    def __init__(self, seed, make=Children, gentle=True):
        self.seen = Counter()
        self.later = []  # children whose start is under way
        self.supervisors = {}
        self.make_children = make
        self.gentle = gentle
        self.next = 0
        self.waiting = {}  # (key, "start" or "end"): the supervisor that was asked
        self.acknowledged, self.ended, self.perhaps = set(), set(), set()
        self.unknown = set()
        self.killed_at = self.whole_at = -100.0
        super().__init__(seed, size=None)

    def start(self, name):
        super().start(name)
        self.supervisors[name] = Supervisor(self, name, self.make_children)

    def end(self, name):
        super().end(name)
        me = self.supervisors.pop(name).me
        living = self.supervisors.values()
        for key in self.acknowledged:  # are all that knew of the child, or of its end, gone?
            entries = [entry for one in living if (entry := one.children.entry(key)) is not None]
            if not entries:
                self.unknown.add(key)
            elif key in self.ended and not any(entry.state in FINAL for entry in entries):
                self.ended.remove(key)
        self.waiting = {what: asked for what, asked in self.waiting.items() if asked != me}

    def deliver(self, one, other):
        message = read(self.sessions[one, other].popleft())
        supervisor = self.supervisors[other]
        changed, effects = supervisor.exchange.message(message, self.now)
        self.do(other, effects)
        supervisor.children.changed(changed)
        supervisor.compare([key for key in changed if not isinstance(key, tuple)])

    def tick(self):
        super().tick()
        for supervisor in self.supervisors.values():
            supervisor.forget()
            supervisor.compare()

    def finish_starts(self):
        self.later, later = [], self.later
        for me, key in later:
            supervisor = self.supervisors.get(me.node)
            if supervisor is not None and supervisor.me == me and supervisor.runs[key]:
                supervisor.children.started(key, me)
                supervisor.compare([key])

    def answer(self):
        """Answer those requests of which two nodes know the result."""
        for (key, what), asked in list(self.waiting.items()):
            wanted = ("running",) if what == "start" else ("ended",)
            know = [
                one
                for one in self.supervisors.values()
                if (entry := one.children.entry(key)) is not None and entry.state in wanted
            ]
            if len(know) >= 2 and any(one.me == asked for one in know):
                (self.acknowledged if what == "start" else self.ended).add(key)
                del self.waiting[key, what]

    def play(self):
        for _ in range(self.draw.randint(100, 500)):
            self.act()
            self.finish_starts()
            self.answer()
        self.whole()
        self.check()
        return self.seen

    def act(self):
        draw, names = self.draw, list(self.supervisors)
        what = draw.random()
        apart = len(self.sessions) < len(names) * (len(names) - 1)
        if apart:
            self.whole_at = self.now
        if what < 0.15:
            asked, key = self.supervisors[draw.choice(names)], self.next
            self.next += 1
            spec = b"%d" % key
            asked.children.add(key, spec, place(spec, asked.members()))
            self.waiting[key, "start"] = asked.me
            asked.compare([key])
        elif what < 0.2 and self.acknowledged:
            asked, key = (
                self.supervisors[draw.choice(names)],
                draw.choice(sorted(self.acknowledged)),
            )
            if asked.children.terminate(key):
                self.perhaps.add(key)
                self.waiting[key, "end"] = asked.me
                asked.compare([key])
        elif what < 0.3:
            self.tick()
        elif what < 0.33:
            self.cut(*draw.sample(self.names, 2))
        elif what < 0.4:
            self.connect(*draw.sample(self.names, 2))
        elif what < 0.42 and len(names) > 2:
            quiet = self.now - self.killed_at > 15 and self.now - self.whole_at > 8
            if quiet or not self.gentle:
                self.end(draw.choice(names))
                self.killed_at = self.now
                self.seen["kills"] += 1
        elif what < 0.45 and len(names) < len(self.names):
            self.start(draw.choice([name for name in self.names if name not in names]))
        else:
            for _ in range(5):
                waiting = [pair for pair, queue in self.sessions.items() if queue]
                if waiting:
                    self.deliver(*draw.choice(waiting))

    def whole(self, ticks=30):
        for name in self.names:
            if name not in self.replicas:
                self.start(name)
            for other in self.names:
                self.connect(name, other)
        for _ in range(ticks):
            self.deliver_all()
            self.finish_starts()
            self.tick()
        self.deliver_all()
        self.finish_starts()

    def check(self):
        runs = sum((one.runs for one in self.supervisors.values()), Counter())
        for key in self.acknowledged - self.perhaps - self.unknown:
            assert runs[key] == 1, f"child {key} runs {runs[key]} times"
        for key in self.ended:
            assert runs[key] == 0, f"the terminated child {key} runs"
        assert all(count == 1 for count in runs.values()), f"{runs}"
        before = self.seen["starts"], self.seen["stops"]
        for one in self.names:
            for other in self.names:
                self.cut(one, other)
        for _ in range(int(GRACE) - 1):
            self.tick()
        self.whole(10)
        assert before == (self.seen["starts"], self.seen["stops"]), "a short silence moved children"
        self.seen["children"] += len(self.acknowledged)
