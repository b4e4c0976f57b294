"""Candidates and a store, played from a seed: lost answers, pauses, clocks and restarts.

Time is true time; each candidate and the store have clocks that run at rates of their own. The
sentences that must always hold are checked after every event, because a term can only begin to
overlap with another one at an event.
"""

import heapq
import itertools
from random import Random

from otpy.election._machine import Candidate, Elected, Ended

TTL = 1.0
SKEW = 0.009  # of a clock's rate, up or down: together below the machine's margin
DEADLINE = TTL / 3


class KeyStore:
    """What the real stores promise: one holder, growing tokens, a key that ends after its ttl."""

    def __init__(self, draw):
        self.rate = 1 + draw.uniform(-SKEW, SKEW)
        self.holder = None  # candidate, token, until in true time
        self.tokens = itertools.count(1)

    def serve(self, what, who, session, now):
        holder = self.holder
        if holder is not None and holder[2] <= now:
            holder = self.holder = None
        until = now + TTL / self.rate
        if what == "acquire":
            if holder is None or holder[0] == who:
                self.holder = (who, next(self.tokens), until)
                return ("held", self.holder[1])
            return ("taken", holder[2] - now)
        if holder is None or holder[:2] != (who, session):
            return ("lost", None)
        self.holder = (who, session, until) if what == "renew" else None
        return ("done", None)

    def restart(self, now):
        if self.holder is not None:
            self.holder = (*self.holder[:2], now + TTL / self.rate)


class Player:
    """A candidate with its elector and its process."""

    def __init__(self, world, name, kind):
        self.world, self.name = world, name
        self.rate = 1 + world.draw.uniform(-SKEW, SKEW)
        self.offset = world.draw.uniform(0, 1000)
        self.machine = kind(TTL, self.clock())
        self.paused_until = 0.0
        self.asked = None
        self.number = 0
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
                    self.world.after(self.world.draw.choice((0, 0.01, TTL)), self.surrendered)

    def surrendered(self):
        self.machine.surrendered(self.clock())
        self.step()

    def step(self):
        """Do what is due, then sleep until something is."""
        world = self.world
        if world.now < self.paused_until:
            world.after(self.paused_until - world.now, self.step)
            return
        now = self.clock()
        self.apply(self.machine.tick(now))
        if self.asked is not None:
            return
        ask = self.machine.next(now)
        if ask is None:
            wake = min(self.machine.wake, now + 10)
            world.after(max(0.0001, (wake - now) / self.rate), self.step)
            return
        self.number += 1
        self.asked = (self.number, ask.what, now)
        world.request(self, self.number, ask.what, ask.session)
        world.after(max(ask.timeout, 0.001) / self.rate, lambda n=self.number: self.give_up(n))

    def give_up(self, number):
        if self.asked is not None and self.asked[0] == number:
            if self.world.now < self.paused_until:
                self.world.after(self.paused_until - self.world.now, lambda: self.give_up(number))
                return
            self.asked = None
            self.apply(self.machine.failed(self.clock(), self.world.draw.random()))
            self.step()

    def answer(self, number, result):
        if self.world.now < self.paused_until:
            self.world.after(
                self.paused_until - self.world.now, lambda: self.answer(number, result)
            )
            return
        if self.asked is None or self.asked[0] != number:
            return
        (_, what, sent), self.asked = self.asked, None
        now, machine = self.clock(), self.machine
        match what, result:
            case "acquire", ("held", token):
                self.apply(machine.acquired(sent, token, token, now))
            case "acquire", (_, left):
                machine.refused(left, None, now)
            case "renew", ("done", _):
                self.apply(machine.renewed(sent, now))
            case "renew", _:
                self.apply(machine.lost("other_holder", now))
            case _:
                machine.released(now)
        self.step()


class World:
    def __init__(self, seed, kind=Candidate, players=3):
        self.draw = Random(seed)
        self.now = 0.0
        self.events, self.numbers = [], itertools.count()
        self.tokens = []
        self.deleted = set()  # the tokens of the keys that an operator has deleted
        self.store = KeyStore(self.draw)
        self.calm = False
        self.by_hand = ("delete",) if seed % 4 == 0 else ()
        self.players = [Player(self, name, kind) for name in range(players)]
        for player in self.players:
            self.after(self.draw.random(), player.step)

    def after(self, seconds, event):
        heapq.heappush(self.events, (self.now + seconds, next(self.numbers), event))

    def request(self, player, number, what, session):
        draw = self.draw
        slow = 0.001 if self.calm else draw.choice((0.001, 0.001, 0.01, 0.3, 1.5))
        lost = 0 if self.calm else draw.random()
        if lost > 0.9:
            return

        def arrive():
            result = self.store.serve(what, player.name, session, self.now)
            if lost < 0.8:
                self.after(slow, lambda: player.answer(number, result))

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
            case what:
                player = self.draw.choice(self.players)
                if self.now >= player.paused_until:
                    if what == "resign":
                        player.apply(player.machine.resign(player.clock()))
                    else:
                        player.machine.changed(player.clock())
                    if player.asked is None:
                        player.step()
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


def play(seed, kind=Candidate):
    """Play one history; return the number of terms."""
    world = World(seed, kind)
    world.after(1.0, world.fault)
    world.run(30.0)
    world.calm = True
    world.run(12.0)
    assert any(player.valid for player in world.players), "nobody leads although all is well"
    return len(world.tokens)
