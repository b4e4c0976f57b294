"""Every order of events in an election: real candidates, a model of the store, and the rules.

Time passes in ticks. Any event may be put off for ever, which covers freezes, outages, and slow or
lost messages. A request that was given up may still reach the store.

Candidates meet only in the store. So one real candidate, whose lease must never be valid without
the key, stands for any number: its rivals are simply whoever takes the key while it is free.
``docs/tests.md`` lists the rules, and what the model assumes of a store.
"""

import math
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import NamedTuple

from otpy.election import _machine
from otpy.election._machine import FOREVER
from otpy.election._messages import Elected, Ended, GiveUp, Send
from tests.election.pure.participants import TIMED, Packet, Participants
from tests.helpers.every_order import Violation, explore

TTL = 5.0
NEW = 99  # a session or token above all that ``renumbered`` leaves
RIVAL = -1  # in place of the index of a real candidate; also one that has crashed
TAKES_KEY = ("acquire", "take back")


@dataclass(frozen=True)
class Bounds:
    """What can happen, besides slow, lost and failed requests and replies, and freezes."""

    # Any of "resign", "stop", "crash", "drain", "notice", "late reply" and "conflict".
    faults: tuple[str, ...]
    candidates: int = 1
    late_requests: int = 1  # how many may be under way at once
    ttl: float = TTL
    tick: float = TTL / 3  # seconds of the store's clock
    clock_rate: float = 0.9801  # of the candidates; the manual allows them to be 2% slow
    stall_limit: float | None = None
    has_isolated_task: bool = False
    has_queue: bool = False  # whether a follower has a session in the store, as in etcd

    @property
    def has_ttl(self):
        return self.ttl < FOREVER

    @property
    def ticks_per_ttl(self):
        return math.ceil(self.ttl / self.tick) if self.has_ttl else FOREVER


class Key(NamedTuple):
    holder: int | None = None
    session: int = 0
    ticks_left: float = 0


FREE = Key()


class World(NamedTuple):
    candidates: tuple
    key: Key = FREE
    late: tuple = ()  # the requests that were given up, each with its sender
    last_token: int = 0  # of the latest term that has begun

    def with_candidate(self, who, one):
        candidates = (*self.candidates[:who], one, *self.candidates[who + 1 :])
        return World(candidates, self.key, self.late, self.last_token)


def check(bounds, machine=_machine):
    """Check all rules in every order of events, and return the number of states."""
    model = Election(bounds, machine)
    visited = explore(model)
    for hangs in (False, True):
        check_recovery(model, visited, hangs)
    return len(visited)


class Election:
    """The model for ``explore``. An event is a name, and the index of a candidate or a request."""

    def __init__(self, bounds, machine):
        self.bounds = bounds
        self.participants = Participants(bounds, machine)
        self.start = World((self.participants.new,) * bounds.candidates)
        self.serve = cache(self.serve)

    def events(self, world):
        for who, one in enumerate(world.candidates):
            for name in self.participants.events(one):
                yield name, who
        yield "tick", None
        for index in range(len(world.late)):
            yield "serve late", index
            yield "lose", index
        if world.key.holder == RIVAL:
            yield "rival leaves", None
        elif world.key == FREE and self.bounds.candidates == 1:
            yield "rival leads", None
        elif world.key != FREE and "conflict" in self.bounds.faults:
            yield "conflict", None

    def play(self, world, event):
        after = self.after(world, *event)
        if after.key.holder != world.key.holder and not self.bounds.has_ttl:
            notified = tuple(one._replace(has_notice=True) for one in after.candidates)
            after = after._replace(candidates=notified)
        if "conflict" not in self.bounds.faults:
            check_exclusion(after)
        return renumbered(after)

    def after(self, world, name, who):
        candidates, key, late, last_token = world
        match name:
            case "tick":
                candidates = tuple(self.participants.play(one, name).after for one in candidates)
                key = Key(key.holder, key.session, key.ticks_left - 1)
                return World(candidates, key if key.ticks_left > 0 else FREE, late, last_token)
            case "serve":
                key, packet = self.serve(key, who, candidates[who].packet)
                one = candidates[who]._replace(packet=packet)
                return world._replace(key=key).with_candidate(who, one)
            case "serve late" | "lose":
                if name == "serve late":
                    key, _ = self.serve(key, *late[who])
                return World(candidates, key, late[:who] + late[who + 1 :], last_token)
            case "rival leads":
                return world._replace(key=self.key_of(RIVAL, NEW), last_token=NEW)
            case "conflict":
                return world._replace(key=self.key_of(RIVAL, NEW))
            case "rival leaves":
                return world._replace(key=FREE)
            case "crash" | "restart":
                return self.restarted(world, who)
        outcome = self.participants.play(candidates[who], name)
        world = self.with_late(world.with_candidate(who, outcome.after), who, outcome.given_up)
        if outcome.token is None:
            return world
        if outcome.token <= last_token and "conflict" not in self.bounds.faults:
            raise Violation("A token does not rise")
        return world._replace(last_token=outcome.token)

    def with_late(self, world, who, packet):
        if packet and packet.is_request and len(world.late) < self.bounds.late_requests:
            return world._replace(late=(*world.late, (who, packet._replace(age=0))))
        return world

    def restarted(self, world, who):
        """Replace a candidate with a new process, to which whatever the old one left is foreign."""
        world = self.with_late(world, who, world.candidates[who].packet)
        late = tuple((RIVAL if sender == who else sender, packet) for sender, packet in world.late)
        key = world.key._replace(holder=RIVAL) if world.key.holder == who else world.key
        return world._replace(key=key, late=late).with_candidate(who, self.participants.new)

    # The store.

    def key_of(self, holder, session):
        return Key(holder, session, self.bounds.ticks_per_ttl)

    def serve(self, key, who, request):
        """Carry out a request. Return the key, and the reply or the next step of a withdrawal."""
        is_available = key.holder in (None, who)
        has_session = key != FREE and request.session == key.session
        match request.kind:
            case "acquire" if is_available:
                keeps_session = request.session and (key == FREE or has_session)
                key = self.key_of(who, request.session if keeps_session else NEW)
                reply = Packet("granted", key.session, NEW)
            case "acquire":
                reply = Packet("taken", (request.session or NEW) if self.bounds.has_queue else 0)
            case "renew" if has_session:
                key = self.key_of(key.holder, key.session)
                reply = Packet("renewed")
            case "renew":
                reply = Packet("lost")
            case "release" if has_session:
                key = FREE
                reply = Packet("done")
            # A withdrawal looks up the holder, takes its own key anew, and releases that session.
            case "withdraw" if key.holder == who:
                reply = Packet("take back")
            case "take back" if is_available:
                key = self.key_of(who, NEW)
                reply = Packet("release", NEW)
            case _:
                reply = Packet("done")
        return key, reply._replace(age=request.age if reply.kind in TIMED else 0)

    # Histories in words.

    def describe(self, world, event):
        name, who = event
        if name == "tick":
            expiry = ", and the key expires" if world.key.ticks_left == 1 else ""
            return f"{self.bounds.tick:.2f} s pass{expiry}."
        if who is None:
            return f"{SENTENCES[name]}."
        if name in ("serve late", "lose"):
            who, packet = world.late[who]
        else:
            one = world.candidates[who]
            packet = one.late_reply if name == "late reply" else one.packet
        subject = "a crashed candidate" if who == RIVAL else "AB"[who]
        sentences = [SENTENCES[name].format(who=subject, packet=packet and repr(packet.kind))]
        if name in ("serve", "serve late"):
            key, _ = self.serve(world.key, who, packet)
            if key.holder != world.key.holder:
                sentences.append("The key is free" if key == FREE else f"Now {subject} has the key")
        elif name != "lose":
            effects = self.participants.run_machine(self.participants.campaign(one), one, name)
            sentences += filter(None, map(describe_effect, effects))
        return f"{'. '.join(sentences)}."


SENTENCES = {
    "advance": "The elector of {who} runs",
    "send late": "The request {packet} of {who} leaves its node only now",
    "serve": "The store gets {packet} from {who}",
    "serve late": "The store gets {packet} from {who}, which has given that request up",
    "lose": "The request {packet} that {who} has given up is lost",
    "reply": "{who} gets the reply {packet}",
    "late reply": "{who} gets the reply {packet} to a request that it has given up",
    "error": "{who} gets an error while {packet} is on its way",
    "notice": "{who} hears that the holder may have changed",
    "here": "The process of {who} answers a probe",
    "stall": "A callback of {who} exceeds stall_limit",
    "see expiry": "The process of {who} sees that its lease has expired",
    "decline": "The process of {who} declines its term",
    "resign": "{who} resigns",
    "surrender": "The process of {who} finishes its surrender",
    "drain": "{who} begins to drain",
    "undrain": "{who} stops draining",
    "stop": "The process of {who} ends",
    "restart": "{who} starts again as a new process",
    "crash": "The node of {who} crashes, and starts again",
    "rival leads": "A rival takes the free key, and leads",
    "rival leaves": "The rival's key is released",
    "conflict": "A network split heals, and the key goes to a rival",
}


def describe_effect(effect):
    match effect:
        case Send(what=what):
            return f"It sends {what!r}"
        case GiveUp():
            return "It gives its request up"
        case Elected():
            return "Its term begins"
        case Ended(why=why):
            return f"Its term ends ({why})"
    return None


# Only the order of sessions and tokens matters. Their ranks keep the number of states finite.


def renumbered(world):
    candidates, key, late, last_token = world
    numbers = frozenset((0, key.session, last_token)).union(*map(numbers_of, candidates))
    # A late renewal or release can have no effect once nobody else knows its session.
    late = [
        (sender, packet)
        for sender, packet in late
        if packet.kind in TAKES_KEY or (packet.session and packet.session in numbers)
    ]
    order = tuple(sorted(numbers.union(packet.session for _, packet in late)))
    return World(
        tuple(ranked(one, order) for one in candidates),
        Key(key.holder, order.index(key.session), key.ticks_left),
        tuple(sorted((sender, ranked_packet(packet, order)) for sender, packet in late)),
        order.index(last_token),
    )


@lru_cache(maxsize=50_000)
def numbers_of(one):
    packets = filter(None, (one.packet, one.late_reply))
    return {one.session}.union(*((packet.session, packet.token) for packet in packets))


@lru_cache(maxsize=50_000)
def ranked(one, order):
    return one._replace(
        session=order.index(one.session),
        packet=one.packet and ranked_packet(one.packet, order),
        late_reply=one.late_reply and ranked_packet(one.late_reply, order),
    )


@cache
def ranked_packet(packet, order):
    return packet._replace(session=order.index(packet.session), token=order.index(packet.token))


# The rules.


def check_exclusion(world):
    """The key has one holder, so this rule implies that there are never two valid leases."""
    for who, one in enumerate(world.candidates):
        if world.key.holder != who:
            if one.lease:
                raise Violation("A lease is valid without the key")
            if one.reserved:
                raise Violation("A leader that resigns counts on a key that it does not have")


def check_recovery(model, visited, hangs):
    """End the faults in each state, and check how the election goes on for ever after.

    With ``hangs``, the process of the first candidate never reacts again. Without faults each state
    has one successor, so every history ends in a cycle.
    """
    recovering = set()
    for first in visited:
        if hangs and not must_be_replaced(model.bounds, first.candidates[0]):
            continue
        steps = {}
        world = first
        while world not in recovering and world not in steps:
            steps[world] = event = next_event(model, world, hangs)
            world = model.play(world, event)
        if world in steps:
            cycle = list(steps.items())[list(steps).index(world) :]
            if fault := fault_of(cycle, hangs):
                failure = visited.failure(fault, first, steps.items())
                raise Violation(f"{failure}\nThe last {len(cycle)} of these repeat for ever.")
        recovering.update(steps)


def must_be_replaced(bounds, one):
    """Return whether otpy promises a successor if the process hangs from now on."""
    if bounds.stall_limit is not None:
        return one.process in ("leads", "must surrender")
    return bounds.has_ttl and one.process == "must surrender"


def next_event(model, world, hangs):
    """Return what happens next if there are no more faults."""
    has_ttl = model.bounds.has_ttl
    if world.late:
        return "serve late", 0
    for who, one in enumerate(world.candidates):
        is_hanging = hangs and who == 0
        for name in model.participants.due(one):
            if not (is_hanging and name in ("here", "surrender")):
                return name, who
        # With a ttl, the probes must suffice, because the node does not see every stall.
        if is_hanging and not has_ttl and "stall" in model.participants.events(one):
            return "stall", who
    if world.key.holder == RIVAL and not has_ttl:
        return "rival leaves", None
    return "tick", None


def fault_of(cycle, hangs):
    """Return what is wrong with steps that repeat for ever, or None."""
    if all(name != "tick" for _, (name, _) in cycle):
        return "The elector never rests"
    for world, _ in cycle:
        candidates = dict(enumerate(world.candidates))
        if any(one.lease and who != world.key.holder for who, one in candidates.items()):
            return "A leader does not notice that it has lost the key"
        if any(one.process == "has ended" for one in candidates.values()):
            return "An elector outlives its process"
        if hangs:
            del candidates[0]
        if any(one.lease for one in candidates.values()):
            continue
        if not all(one.drains for one in candidates.values()):
            return "No leader lasts"
        if world.key != FREE:
            return "A candidate that hangs or drains keeps the key"
    return None
