"""Directories of keys in a network with delays and faults, under a seed.

Each supervisor has the real machines of a horde without a quorum, and drives them as
``_hosting/shards.py`` does. But it does not wait for the map of a new peer, so that only the
directory protects its keys.

The cluster is *split* from the moment at which a supervisor gives up a living one, or an end may
hide one supervisor from another, until it has healed. Promises:

- Of two supervisors that know each other, at most one has a shard ready.
- A supervisor that wakes from a long freeze has no shard ready that another one has taken.
- Unless the cluster is split, no key starts while it is on another node or in a parcel. The
  exception is a parcel that had not reached the shard's owner when that gave up its sender.
- When the faults have ended, each shard is ready on one node, which knows where its keys are. No
  key is left on two nodes or in a parcel, and a short cut then delays no shard.
"""

from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from itertools import combinations, count
from random import Random

from otpy._crdt._machines.exchange import Exchange, Send, SendChanges
from otpy._crdt._machines.messages import packed, read
from otpy.horde._key._machines.key_records import KeyRecords, Moved
from otpy.horde._members._machines.liveness import LEAVING, Liveness
from otpy.horde._routing._machines.directory import REPEAT_TIME, Claim, Directory, Grant, Release
from otpy.terms.pid import Pid

KEYS = [bytes([number]) for number in range(32)]  # two in each shard
NODES = "abcde"
EXCLUDED = "excluded"  # the row that names a node which owns no shards
GRACE = 5  # seconds out of reach after which a supervisor is given up
HEALING_TIME = int(4 * REPEAT_TIME)  # seconds


class Up:
    """A session with the sender has begun."""


@dataclass
class Down:
    """The session with the sender is over."""

    has_ended: bool


class Supervisor:
    """A directory with its map, and the keys of its node."""

    def __init__(self, cluster, me):
        self.cluster = cluster
        self.me = me
        self.exchange = Exchange(me)
        self.map = self.exchange.map
        self.liveness = Liveness(self.exchange, GRACE, None, 0.0)
        self.records = KeyRecords(self.map)
        self.keys = {}  # "runs" or "rests" for each
        self.directory = cluster.make(me, self.map, self.keys.keys, GRACE)
        self.inbox = []
        self.is_frozen = False
        self.given_up = set()

    def is_leaving(self, pid):
        return bool(self.map.versions((LEAVING, pid)))

    def takes_keys(self, pid):
        excluded = max((one.value for one in self.map.versions(EXCLUDED)), default=None)
        return pid.node != excluded and not self.is_leaving(pid)

    def knows(self, other):
        return other.me in self.directory.known

    def ready_keys(self):
        return {key for key in KEYS if self.directory.is_ready(key, self.cluster.now)}

    def hear(self, sender, message):
        match message:
            case Up():
                for pid in self.cluster.supervisors:
                    if pid.node == sender.node:
                        self.cluster.send(self.me, pid, self.exchange.greeting())
            case Down(has_ended):
                self.do(self.exchange.lost(sender, has_ended, self.cluster.now))
            case Claim() | Grant() | Release():
                self.inbox.append((sender, message))
            case _:
                heard = read(message.to_tuple())
                is_connected = (sender, self.me) in self.cluster.sessions
                changed, effects = self.exchange.message(heard, self.cluster.now, is_connected)
                self.records.changed(changed)
                self.do(effects)

    def do(self, effects):
        for effect in effects:
            match effect:
                case Send(pid, message):
                    self.cluster.send(self.me, pid, message)
                case SendChanges(pid, changes):
                    self.cluster.send(self.me, pid, packed(self.me, changes, True))

    def tick(self):
        self.do(self.exchange.tick(self.cluster.now))
        self.contest()
        self.settle()

    def settle(self):
        now = self.cluster.now
        for sender, message in self.inbox:
            if not isinstance(message, Claim):
                self.directory.receive(sender, message, now)
        self.directory.advance(now)
        self.follow()
        for sender, message in self.inbox:
            if isinstance(message, Claim):
                self.directory.receive(sender, message, now)
        self.inbox.clear()
        self.directory.advance(now)
        self.cluster.check_shards(self)
        self.records.write(lambda: self.cluster.new_parcel(self.me))
        self.take_parcels()
        self.wake_keys()
        self.do(self.exchange.flush(ask=self.is_leaving(self.me)))
        for pid, message in self.directory.messages(now):
            self.cluster.send(self.me, pid, message)

    def follow(self):
        others = {peer.pid: peer.met_at for peer in self.exchange.peers.values()}
        for pid in sorted({*self.directory.known, *self.exchange.away} - {self.me, *others}):
            if not self.liveness.gone(pid, self.cluster.now):
                others[pid] = None
        servers = {pid: pid.node for pid in (self.me, *others) if self.takes_keys(pid)}
        for pid in self.directory.follow(servers, others):
            self.given_up.add(pid)
            self.cluster.is_split |= pid in self.cluster.supervisors

    def take_parcels(self):
        before = {*self.records.parcels}
        for moved in self.records.take(self.directory.ready):
            self.cluster.seen["moves"] += 1
            self.keys.setdefault(moved.identity, "rests")
            if self.directory.hosts(moved.identity):
                self.directory.contested[moved.identity] = None
        self.cluster.taken |= before - {*self.records.parcels}

    def wake_keys(self):
        for key, state in self.keys.items():
            if state == "rests" and not self.directory.hosts(key):
                self.start(key)

    def request(self, keys):
        """Start those of the keys that are this node's to start, and that nobody seems to have."""
        for key in keys:
            is_ready = self.directory.is_ready(key, self.cluster.now)
            if is_ready and key not in self.keys and not self.directory.hosts(key):
                self.start(key)

    def start(self, key):
        self.cluster.check_start(self, key)
        self.keys[key] = "runs"

    def release(self, key):
        del self.keys[key]
        self.directory.left.append(key)

    def pack(self, key):
        self.records.pack(Moved(key, None, False, None))
        self.release(key)

    def contest(self):
        """End all copies of a contested key but one. The hosts' own messages are left out."""
        for key in list(self.directory.contested):
            pids = self.directory.hosts(key) + [self.me] * (key in self.keys)
            if len(pids) < 2:
                del self.directory.contested[key]
            hosts = [one for one in self.cluster.awake() if one.me in pids and key in one.keys]
            for loser in hosts[1:]:
                self.cluster.seen["contests"] += 1
                loser.release(key)

    def has_handed_over(self):
        peers = [peer for peer in self.exchange.peers.values() if not self.is_leaving(peer.pid)]
        latest = self.map.seen(self.me)
        return not self.keys and any(peer.seen.get(self.me, 0) >= latest for peer in peers)


class Cluster:
    """Supervisors with an ordered channel from each to each."""

    def __init__(self, seed, make=Directory):
        self.make = make
        self.draw = Random(seed)
        self.now = 0.0
        self.numbers = count(1)
        self.seen = Counter()
        self.supervisors = {}
        self.sessions = set()  # pairs of pids, in both orders
        self.channels = defaultdict(deque)  # by sender and receiver
        self.slow = set()  # channels that deliver nothing at present
        self.packers = []  # of each parcel, by its number
        self.taken = set()  # the rows of parcels that somebody has taken
        self.is_split = False

    def play(self):
        """Play some rounds of faults, and return what has happened how often."""
        for _ in range(self.draw.randint(2, 4)):
            self.join()
        for _ in range(3):
            self.act(self.draw.randint(50, 150))
            self.draw.choice([self.split, self.freeze_for_long, self.tick])()
            self.act(self.draw.randint(0, 30))
            self.heal()
        self.check_short_cut()
        return self.seen

    def act(self, steps):
        weights = {
            self.deliver_some: 50,
            self.move_keys: 12,
            self.end_keys: 5,
            self.tick: 4,
            self.delay: 5,
            self.connect_two: 8,
        }
        changes = {
            self.set_members: 4,
            self.hold_back_parcels: 2,
            self.cut_two: 4,
            self.pause: 1,
            self.join: 4,
            self.leave: 2,
            self.kill: 1,
        }
        # With all kinds of change at once, few shards would ever be ready.
        weights.update(self.some(changes.items(), 0.5))
        for action in self.draw.choices([*weights], [*weights.values()], k=steps):
            action()

    def awake(self):
        return [one for one in self.supervisors.values() if not one.is_frozen]

    def staying(self):
        return [one for one in self.awake() if not one.is_leaving(one.me)]

    def pairs(self):
        return list(combinations(self.supervisors, 2))

    def some(self, items, share):
        return [one for one in items if self.draw.random() < share]

    # The network.

    def send(self, sender, receiver, message):
        if (sender, receiver) in self.sessions:
            self.channels[sender, receiver].append(message)

    def connect(self, one, other):
        for pair in ((one, other), (other, one)):
            if pair not in self.sessions:
                self.sessions.add(pair)
                self.channels[pair].append(Up())

    def cut(self, one, other, has_ended=False, loses=True):
        """End a session. Each side learns of that after the messages that still arrive."""
        for pair in ((one, other), (other, one)):
            if pair in self.sessions:
                self.sessions.remove(pair)
                queue = self.channels[pair]
                for _ in range(self.draw.randint(0, len(queue)) if loses else 0):
                    if not isinstance(queue[-1], Up):
                        queue.pop()
                queue.append(Down(has_ended))

    def deliver(self, sender, receiver):
        self.now += 1e-6  # no two meetings have the same time
        queue = self.channels[sender, receiver]
        one = self.supervisors[receiver]
        for _ in range(self.draw.randint(1, len(queue))):
            one.hear(sender, queue.popleft())
        if not queue:
            del self.channels[sender, receiver]
        one.settle()
        one.request(self.some(KEYS, 0.3))

    def deliver_some(self, limit=4):
        """Deliver messages, and return whether that has emptied the channels that work."""
        awake = {one.me for one in self.awake()}
        for _ in range(limit):
            waiting = [pair for pair in self.channels if pair[1] in awake and pair not in self.slow]
            if not waiting:
                return True
            self.deliver(*self.draw.choice(waiting))
        return False

    def tick(self):
        self.now += 1.0
        for one in self.awake():
            one.tick()
            if one.is_leaving(one.me) and one.has_handed_over():
                self.seen["leaves"] += 1
                self.end(one.me, is_killed=False)

    def wait(self, seconds):
        for _ in range(seconds):
            self.tick()
            assert self.deliver_some(5_000), "the supervisors never stop sending"

    # Keys.

    def new_parcel(self, packer):
        self.packers.append(packer)
        return len(self.packers) - 1

    def end_keys(self):
        one = self.draw.choice(self.awake())
        for key in self.some(one.keys, 0.3):
            one.release(key)
        one.settle()

    def move_keys(self):
        one = self.draw.choice(self.awake())
        self.hand_over(one, 0.7 if one.is_leaving(one.me) else 0.2)

    def hand_over(self, one, share):
        for key in self.some(one.keys, share):
            one.pack(key)
        one.settle()

    # Members.

    def join(self):
        """Start a supervisor. It meets one member at once, and the others sooner or later."""
        free = sorted({*NODES} - {pid.node for pid in self.supervisors})
        if not free:
            return
        members = [one.me for one in self.awake()]
        me = Pid(next(self.numbers), self.draw.choice(free), 0, 1)
        new = self.supervisors[me] = Supervisor(self, me)
        if members:
            contact = self.supervisors[self.draw.choice(members)]
            for pid in (contact.me, *self.some(members, 0.7)):
                self.connect(me, pid)
            contact.hear(me, new.exchange.greeting())
            new.hear(contact.me, contact.exchange.greeting())
            contact.settle()
        new.settle()

    def set_members(self):
        """Exclude another node. Until the row has spread, the views differ about the owners."""
        one = self.draw.choice(self.awake())
        one.map.put(EXCLUDED, self.draw.choice(NODES))
        one.settle()

    def leave(self):
        if len(self.staying()) > 2:
            one = self.draw.choice(self.staying())
            one.map.put((LEAVING, one.me), True)
            self.hand_over(one, self.draw.choice([0.0, 1.0]))

    def kill(self):
        if len(self.staying()) > 2:
            self.seen["kills"] += 1
            self.end(self.draw.choice(self.awake()).me, is_killed=True)

    def end(self, pid, is_killed):
        ended = self.supervisors.pop(pid)
        for other in self.supervisors:
            self.cut(pid, other, not is_killed or self.draw.random() < 0.5, loses=is_killed)
            self.channels.pop((other, pid), None)
        self.is_split |= not self.is_one_group() or self.was_hidden_link(ended)

    def was_hidden_link(self, ended):
        """Return whether somebody knows neither a supervisor nor one of those that it knew."""
        living = self.supervisors.values()
        strangers = [one for one in living if not one.knows(ended)]
        return any(ended.knows(x) and not one.knows(x) for one in strangers for x in living)

    def is_one_group(self):
        group = [*self.supervisors.values()][:1]
        for one in group:
            rest = [other for other in self.supervisors.values() if other not in group]
            group.extend(other for other in rest if one.knows(other) and other.knows(one))
        return len(group) == len(self.supervisors)

    # Faults.

    def delay(self):
        self.slow = {*self.some(sorted(self.sessions), 0.15)}

    def hold_back_parcels(self):
        """Let a grant overtake parcels, which wait at the new owner for a third node's change."""
        if len(self.awake()) < 3:
            return
        owner, host, third = self.draw.sample(self.awake(), 3)
        self.slow = {(owner.me, host.me)}
        host.map.put(EXCLUDED, host.me.node)
        host.settle()
        self.deliver_some(50)
        self.slow.add((third.me, owner.me))
        third.map.put("any row", self.now)
        third.settle()
        self.deliver_some(10)
        self.hand_over(host, 0.5)
        self.slow.remove((owner.me, host.me))

    def cut_two(self):
        self.cut(*self.draw.choice(self.pairs()))

    def connect_two(self):
        if apart := [pair for pair in self.pairs() if pair not in self.sessions]:
            self.connect(*self.draw.choice(apart))

    def pause(self):
        one = self.draw.choice(self.awake())
        one.is_frozen = True
        self.wait(self.draw.randint(1, 2))
        one.is_frozen = False

    def split(self):
        side = self.some(self.supervisors, 0.5)
        for one, other in self.pairs():
            if (one in side) != (other in side):
                self.cut(one, other)
        self.wait(GRACE + self.draw.randint(0, 3))
        for one in self.awake():
            one.request(KEYS)

    def freeze_for_long(self):
        """Freeze a supervisor until the others give it up. It wakes before it learns of that."""
        self.seen["freezes"] += 1
        one = self.draw.choice(self.awake())
        one.is_frozen = True
        for other in self.awake():
            self.cut(one.me, other.me)
        self.wait(GRACE + 2)
        one.is_frozen = False
        self.check_woken(one)
        one.settle()
        self.check_woken(one)

    def heal(self):
        self.slow = set()
        for pair in self.pairs():
            self.connect(*pair)
        for _ in range(HEALING_TIME):
            for one in self.awake():
                if one.is_leaving(one.me):
                    self.hand_over(one, 1.0)
            self.wait(1)
            if not (flaw := next(self.flaws(), None)):
                break
        assert not flaw, f"after the faults, {flaw}"
        self.is_split = False

    # Promises.

    def check_shards(self, one):
        for other in self.supervisors.values():
            if other is not one and one.directory.ready & other.directory.ready:
                are_acquainted = one.knows(other) and other.knows(one)
                assert not are_acquainted, f"a shard is ready on {one.me} and on {other.me}"

    def check_woken(self, one):
        for other in self.supervisors.values():
            if other is not one and one.knows(other):
                shared = one.ready_keys() & other.ready_keys()
                assert not shared, f"{one.me} wakes with a shard that {other.me} has taken"

    def check_start(self, one, key):
        if self.is_split:
            return
        self.seen["checked starts"] += 1
        for other in self.supervisors.values():
            assert other is one or key not in other.keys, f"{one.me} starts a key of {other.me}"
            for row in other.records.parcels.keys() - self.taken:
                if self.packers[row[1]] in one.given_up and row not in one.records.parcels:
                    continue
                is_packed = any(moved.identity == key for moved in other.records._read(row))
                assert not is_packed, f"{one.me} starts a key that is in a parcel"

    def flaws(self):
        """Yield what is not yet as it must be in a whole and quiet cluster."""
        everyone = self.awake()
        for one in everyone:
            if one.directory.known != {other.me for other in self.staying()}:
                yield f"{one.me} has a wrong view"
            if one.records.parcels or "rests" in one.keys.values():
                yield f"a move does not end on {one.me}"
        for key in KEYS:
            owners = [one for one in everyone if one.directory.is_ready(key, self.now)]
            hosts = {one.me for one in everyone if key in one.keys}
            if len(owners) != 1:
                yield f"a shard is ready on {len(owners)} nodes"
            elif {*owners[0].directory.hosts(key)} != hosts - {owners[0].me}:
                yield f"{owners[0].me} is wrong about the hosts of a key"
            if len(hosts) > 1:
                yield f"a key runs on {len(hosts)} nodes"

    def check_short_cut(self):
        for pair in self.pairs():
            self.cut(*pair)
        self.wait(GRACE - 1)
        flaw = next(self.flaws(), None)
        assert not flaw, f"in a short cut, {flaw}"
