"""Replicas of a map in a network of sessions, under a seed.

A session delivers in order and loses nothing until it breaks. Then the rest is lost, and each side
is notified after what has arrived. Replicas end and start again as new processes.
"""

from collections import Counter, deque
from random import Random

from otpy._crdt._machines.exchange import Exchange, Send, SendChanges
from otpy._crdt._machines.messages import packed, read
from otpy.global_._machines.names import Unwatch, Watch
from otpy.terms.pid import Pid

KEYS = [*range(8), (b"encoded",), ("meta", "x")]


class Network:
    def __init__(self, seed, size=None, make=Exchange):
        self.draw = Random(seed)
        self.make = make
        self.now = 0.0
        self.names = [f"n{number}" for number in range(size or self.draw.randint(2, 5))]
        self.replicas = {}
        self.sessions = {}  # (from, to): queue of messages
        self.started = 0
        self.bytes = Counter()
        for name in self.names:
            self.start(name)

    def start(self, name):
        self.started += 1
        self.replicas[name] = self.make(Pid(self.started, name, 0, 1))
        for other in self.names:
            self.connect(name, other)

    def connect(self, one, other):
        if one == other or one not in self.replicas or other not in self.replicas:
            return
        if (one, other) in self.sessions:
            return
        self.sessions[one, other], self.sessions[other, one] = deque(), deque()
        for here, there in ((one, other), (other, one)):
            self.send(here, there, self.replicas[here].greeting())

    def cut(self, one, other, ended=False):
        if (one, other) not in self.sessions:
            return
        for here, there in ((one, other), (other, one)):
            del self.sessions[here, there]
        for here, there in ((one, other), (other, one)):
            if here in self.replicas:
                peer = self.replicas[here].peers.get(there)
                if peer is not None:
                    self.do(here, self.replicas[here].lost(peer.pid, ended, self.now))

    def end(self, name):
        for other in self.names:
            self.cut(name, other, ended=self.draw.random() < 0.5)
        del self.replicas[name]

    def do(self, name, effects):
        for effect in effects:
            match effect:
                case Send(pid, message):
                    self.send(name, pid.node, message)
                case SendChanges(pid, changes):
                    self.send(name, pid.node, packed(self.replicas[name].me, changes, True))
                case Watch() | Unwatch():
                    pass

    def send(self, name, node, message):
        queue = self.sessions.get((name, node))
        if queue is not None:
            queue.append(message.to_tuple())

    def deliver(self, one, other):
        message = read(self.sessions[one, other].popleft())
        assert message is not None
        _, effects = self.replicas[other].message(message, self.now)
        self.do(other, effects)

    def tick(self):
        self.now += 1.0
        for name, replica in self.replicas.items():
            self.do(name, replica.tick(self.now))

    def deliver_all(self):
        for _ in range(20_000):
            waiting = [pair for pair, queue in self.sessions.items() if queue]
            if not waiting:
                return
            self.deliver(*self.draw.choice(waiting))
        raise AssertionError("the replicas never stop sending")

    def write(self, name):
        replica, key = self.replicas[name], self.draw.choice(KEYS)
        if self.draw.random() < 0.6:
            replica.map.put(key, (replica.me, self.draw.random()))
        else:
            replica.map.delete(key)
        if self.draw.random() < 0.7:
            self.do(name, replica.flush())

    def step(self):
        draw, living = self.draw, list(self.replicas)
        what = draw.random()
        if what < 0.35:
            self.write(draw.choice(living))
        elif what < 0.42:
            self.tick()
        elif what < 0.46:
            self.cut(*draw.sample(self.names, 2))
        elif what < 0.52:
            self.connect(*draw.sample(self.names, 2))
        elif what < 0.535 and len(living) > 1:
            self.end(draw.choice(living))
        elif what < 0.56 and len(living) < len(self.names):
            self.start(draw.choice([name for name in self.names if name not in self.replicas]))
        else:
            waiting = [pair for pair, queue in self.sessions.items() if queue]
            if waiting:
                self.deliver(*draw.choice(waiting))

    def settle(self, ticks=40):
        """Make the cluster whole, and give it time without any write."""
        for name in self.names:
            if name not in self.replicas:
                self.start(name)
            for other in self.names:
                self.connect(name, other)
        for name in self.names:
            self.do(name, self.replicas[name].flush())
        for _ in range(ticks):
            self.deliver_all()
            self.tick()
        self.deliver_all()

    def check(self):
        first, *others = self.replicas.values()
        living = {replica.me for replica in self.replicas.values()}
        for one in (first, *others):
            assert values(one) == values(first), f"{one.me} differs from {first.me}"
            assert one.map.vector == first.map.vector, f"the vector of {one.me} differs"
            assert not any(one.map.deletes.values()), f"{one.me} keeps deletes"
            assert not one.map.early, f"changes wait on {one.me}"
            used = {v.replica for versions in one.map.entries.values() for v in versions}
            assert set(one.map.vector) <= living | used, f"{one.me} keeps ended replicas"


def values(replica):
    return {key: set(versions) for key, versions in replica.map.entries.items()}


def play(seed, make=Exchange):
    network = Network(seed, make=make)
    for _ in range(network.draw.randint(50, 400)):
        network.step()
    network.settle()
    network.check()
