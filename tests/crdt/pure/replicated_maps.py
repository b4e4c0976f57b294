"""Random histories of a replicated map, and the simple model that says how each must end.

The model: a put survives unless an event that had seen it replaced it. Changes are lost, repeated
and reordered, deletes are forgotten, replicas end. Of the events of an ended replica, those count
that a living one has heard of.
"""

from collections import Counter
from random import Random

from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.terms.pid import Pid


def vector(replica):
    return {**replica.vector, **replica.dropped}


class History:
    """Replicas under a seed, and all events that there were."""

    def __init__(self, seed, make=ReplicatedMap):
        self.draw = draw = Random(seed)
        self.names = [Pid(1, f"n{number}", 0, 1) for number in range(draw.randint(2, 5))]
        self.replicas = {name: make(name) for name in self.names}
        self.ended = []
        self.wire = []
        self.events = {}  # (replica, number): key, value or None, the events that it replaced
        self.seen = Counter()
        self.keys = range(draw.choice([3, 10, 60]))
        self.absent = draw.choice([None, *self.names])  # a member that the others do not wait for

    def play(self):
        for step in range(self.draw.randint(20, 250)):
            self.step(step)
        self.exchange()
        self.check()
        return self.seen

    def step(self, step):
        draw, replica = self.draw, self.draw.choice(list(self.replicas.values()))
        what = draw.random()
        if what < 0.45:
            self.write(replica, step)
        elif what < 0.6:
            other = draw.choice(list(self.replicas.values()))
            if changes := replica.changes_since(vector(other)):
                self.wire.append((other.me, changes))
        elif what < 0.63:
            replica.forget(self.stable(self.absent))
        elif what < 0.68:
            for name in self.ended:
                if name in replica.vector and not self.on_its_way(name):
                    members = [dict(one.vector) for one in self.replicas.values()]
                    self.seen["dropped"] += replica.drop(name, members)
        elif what < 0.69 and len(self.replicas) > 2 and draw.random() < 0.5:
            del self.replicas[replica.me]
            self.ended.append(replica.me)
        elif self.wire:
            self.deliver()

    def stable(self, absent=None):
        waited = [one for name, one in self.replicas.items() if name != absent]
        return {
            name: min([vector(one).get(name, 0) for one in waited], default=0)
            for name in self.names
        }

    def on_its_way(self, name):
        """Lose the changes with versions of an ended replica; whether such changes still wait."""

        def has(changes):
            versions = [one for entry in changes.entries.values() for one in entry]
            return name in changes.after or any(one.replica == name for one in versions)

        self.wire = [(target, changes) for target, changes in self.wire if not has(changes)]
        return any(has(changes) for one in self.replicas.values() for changes in one.early)

    def write(self, replica, step):
        key, draw = draw_key(self), self.draw
        before = replica.versions(key)
        number = replica.vector.get(replica.me, 0)
        if draw.random() < 0.6:
            value = (replica.me, step)
            replica.put(key, value)
        elif draw.random() < 0.7:
            value = None
            assert replica.delete(key) == bool(before)
        else:
            value = None
            before = draw.sample(before, min(len(before), 1))
            assert replica.delete(key, before) == bool(before)
        if replica.vector.get(replica.me, 0) == number:
            return
        replaced = {(one.replica, one.number) for one in before}
        self.events[replica.me, number + 1] = (key, value, replaced)
        changes = replica.own_changes(number)
        self.wire += [(name, changes) for name in self.names if name != replica.me]

    def deliver(self):
        place = self.draw.randrange(len(self.wire))
        name, changes = self.wire[place]
        if self.draw.random() < 0.8:
            self.wire.pop(place)
        if name in self.replicas and self.draw.random() < 0.7:
            early = self.replicas[name].receive(changes) is None
            self.seen["early" if early else "applied"] += 1

    def exchange(self):
        """Let each replica hear from each other, until none lacks anything."""
        for _ in range(2 * len(self.replicas)):
            moved = False
            for one in self.replicas.values():
                for other in self.replicas.values():
                    if one is not other and (changes := one.changes_since(vector(other))):
                        assert other.receive(changes) is not None, "complete changes had to wait"
                        self.seen["whole"] += changes.whole
                        moved = True
            if not moved:
                return
        raise AssertionError("the exchange does not end")

    def check(self):
        living = self.replicas.values()
        known = {
            event: what
            for event, what in self.events.items()
            if any(event[1] <= vector(one).get(event[0], 0) for one in living)
        }
        gone = set().union(*(replaced for _, _, replaced in known.values()))
        expected = {}
        for event, (key, value, _) in known.items():
            if value is not None and event not in gone:
                expected.setdefault(key, {})[event] = value
        for one in living:
            found = {}
            for key in one.entries:
                if versions := one.versions(key):
                    found[key] = {(v.replica, v.number): v.value for v in versions}
            assert found == expected, f"{one.me} differs"


def draw_key(history):
    return history.draw.choice(history.keys)
