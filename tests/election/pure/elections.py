"""Candidates and a store, played from a seed: lost answers, pauses, clocks and restarts.

Time is true time; each candidate and the store have clocks that run at rates of their own. The
sentences that must always hold are checked after every event, because a term can only begin to
overlap with another one at an event.
"""

import heapq
import itertools
from random import Random

from otpy.election import _machine
from otpy.election._messages import Answer, CheckHolder, Elected, Ended, Resign, Send, Surrendered
from otpy.election.store import Acquired, Lost, Taken

TTL = 1.0
SKEW = 0.009  # of a clock's rate, up or down: together below the machine's margin


class KeyStore:
    """What the real stores promise: one holder, growing tokens, a key that ends after its ttl."""

    def __init__(self, draw):
        self.rate = 1 + draw.uniform(-SKEW, SKEW)
        self.holder = None  # candidate, token, until in true time
        self.tokens = itertools.count(1)

    def serve(self, request, who, sent, now):
        what, session = request.what, request.session
        holder = self.holder
        if holder is not None and holder[2] <= now:
            holder = self.holder = None
        until = now + TTL / self.rate
        if what == "acquire":
            if holder is None or holder[0] == who:
                self.holder = (who, next(self.tokens), until)
                return Acquired(sent, self.holder[1], self.holder[1])
            return Taken(holder[2] - now)
        if holder is None or holder[:2] != (who, session):
            return Lost("other_holder") if what == "renew" else None
        self.holder = (who, session, until) if what == "renew" else None
        return sent if what == "renew" else None

    def restart(self, now):
        if self.holder is not None:
            self.holder = (*self.holder[:2], now + TTL / self.rate)


class Player:
    """The clock, the mailbox and the process around the real machine of an elector."""

    def __init__(self, world, name, machine):
        self.world, self.name = world, name
        self.rate = 1 + world.draw.uniform(-SKEW, SKEW)
        self.offset = world.draw.uniform(0, 1000)
        self.campaign = machine.Campaign(TTL, self.clock(), world.draw.random)
        self.paused_until = 0.0
        self.timer = None  # the latest timer; the others are cancelled
        self.term = None
        self.begun = self.ended = 0

    def clock(self):
        return self.offset + self.world.now * self.rate

    @property
    def valid(self):
        return self.term is not None and self.clock() < self.term.until

    def apply(self, effects):
        for effect in effects:
            match effect:
                case Elected(term):
                    assert self.begun == self.ended, "elected twice without surrendered"
                    self.begun += 1
                    self.term = term
                    tokens = self.world.tokens
                    # Tokens cannot always rise here. If an operator deletes the key while the
                    # answer travels, a successor may hear first, and no candidate can know that.
                    # Only that token may be late, and no token may repeat.
                    may_be_late = term.token in self.world.deleted and term.token not in tokens
                    assert may_be_late or term.token > max(tokens, default=0), (
                        f"token {term.token} after {tokens}"
                    )
                    tokens.append(term.token)
                case Ended(term):
                    assert term is self.term, "a term ended that never began"
                    self.ended += 1
                    delay = self.world.draw.choice((0, 0.01, TTL))
                    self.world.after(delay, lambda: self.receive(Surrendered()))
                case Send():
                    self.world.request(self, effect)

    def receive(self, message=None):
        """Handle a message as soon as the node runs, and then sleep until something is due."""
        world, campaign = self.world, self.campaign
        if world.now < self.paused_until:
            world.after(self.paused_until - world.now, lambda: self.receive(message))
            return
        now = self.clock()
        self.apply(campaign.handle(message, now))
        self.apply(campaign.advance(now, may_lead=True, has_isolated_task=False))

        def timer():
            if self.timer is timer:
                self.receive()

        self.timer = timer
        seconds = campaign.wake_time(has_isolated_task=False) - now
        world.after(max(0.0001, seconds / self.rate), timer)


class World:
    def __init__(self, seed, machine, players=3):
        self.draw = Random(seed)
        self.now = 0.0
        self.events, self.numbers = [], itertools.count()
        self.tokens = []
        self.deleted = set()  # the tokens of the keys that an operator has deleted
        self.store = KeyStore(self.draw)
        self.calm = False
        self.by_hand = ("delete",) if seed % 4 == 0 else ()
        self.players = [Player(self, name, machine) for name in range(players)]
        for player in self.players:
            self.after(self.draw.random(), player.receive)

    def after(self, seconds, event):
        heapq.heappush(self.events, (self.now + seconds, next(self.numbers), event))

    def request(self, player, request):
        sent = player.clock()
        draw = self.draw
        slow = 0.001 if self.calm else draw.choice((0.001, 0.001, 0.01, 0.3, 1.5))
        lost = 0 if self.calm else draw.random()
        if lost > 0.9:
            return

        def arrive():
            result = self.store.serve(request, player.name, sent, self.now)
            if lost < 0.8:
                self.after(slow, lambda: player.receive(Answer(request.number, result)))

        self.after(draw.random() * slow, arrive)

    def fault(self):
        match self.draw.choice(("pause", "restart", "resign", "look", *self.by_hand)):
            case "pause":
                self.draw.choice(self.players).paused_until = self.now + self.draw.uniform(
                    0, 3 * TTL
                )
            case "restart":
                self.store.restart(self.now)
            case "delete":
                if self.store.holder is not None:
                    self.deleted.add(self.store.holder[1])
                self.store.holder = None
            case "resign":
                self.draw.choice(self.players).receive(Resign())
            case "look":
                self.draw.choice(self.players).receive(CheckHolder())
        if not self.calm:
            self.after(self.draw.expovariate(1 / TTL), self.fault)

    def run(self, seconds):
        until = self.now + seconds
        while self.events and self.events[0][0] <= until:
            self.now, _, event = heapq.heappop(self.events)
            event()
            valid = [player.name for player in self.players if player.valid]
            # Against an operator who deletes the key only the token helps.
            assert len(valid) < 2 or self.by_hand, f"{valid} lead at {self.now}"
        self.now = until


def play(seed, machine=_machine):
    """Play one history; return the number of terms."""
    world = World(seed, machine)
    world.after(1.0, world.fault)
    world.run(30.0)
    world.calm = True
    world.run(12.0)
    assert any(player.valid for player in world.players), "nobody leads although all is well"
    return len(world.tokens)
