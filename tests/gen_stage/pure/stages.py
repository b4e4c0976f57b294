"""Random histories of one producer and its consumers, for ``gen_stage/_machine.py``.

Messages between them are delayed, so a consumer may end with events on their way. A history has a
random part, in which consumers subscribe, handle events, leave and crash. Then nothing fails any
more, and each consumer must get as many events as it has time for.
"""

import random
from collections import deque
from typing import Any

from otpy.gen_stage._machine import (
    BroadcastDispatcher,
    DemandDispatcher,
    Dispatcher,
    Intake,
    PartitionDispatcher,
)

PARTITIONS = 3
STEPS = 40
SIZES = (1, 2, 4, 5, 10, 30)


class Consumer:
    def __init__(self, most: int, least: int, confirms: bool) -> None:
        self.most = most
        self.intake = Intake(most, least, confirms=confirms)
        self.inbox: deque[tuple[list[int], bool]] = deque()
        self.got: list[int] = []
        self.place: Any = None


class History:
    """A producer that emits the numbers from 0 on, and its consumers."""

    def __init__(self, seed: int, kinds: tuple[type[Dispatcher], ...]) -> None:
        self.dice = random.Random(seed)
        kind = kinds[seed % len(kinds)]
        self.partitioned = issubclass(kind, PartitionDispatcher)
        self.broadcast = issubclass(kind, BroadcastDispatcher)
        if issubclass(kind, PartitionDispatcher):
            self.machine: Dispatcher = kind(PARTITIONS, lambda event: event % PARTITIONS)
        else:
            self.machine = kind()
        self.confirms = not self.broadcast and self.dice.random() < 0.5
        self.holds = self.dice.random() < 0.5  # demand is held back at the start
        self.consumers: dict[int, Consumer] = {}
        self.next = 0
        self.asked = 0  # events that the producer was asked for and has not emitted
        self.ids = 0
        self.handled: set[int] = set()
        self.crashes = 0

    # What both sides do.

    def advance(self) -> None:
        for key, events, alone in self.machine.step():
            self.consumers[key].inbox.append((events, alone))
        if not self.holds:
            self.asked += self.machine.request()

    def subscribe(self) -> None:
        taken = {one.place for one in self.consumers.values()}
        places = [one for one in range(PARTITIONS) if one not in taken]
        if self.partitioned and not places:
            return
        most = self.dice.choice(SIZES)
        consumer = Consumer(most, self.dice.randrange(most), self.confirms)
        consumer.place = self.dice.choice(places) if self.partitioned else None
        self.ids += 1
        limit = float("inf") if self.confirms else None
        refusal = self.machine.subscribe(self.ids, consumer.intake.most, limit, consumer.place)
        assert refusal is None, refusal
        self.consumers[self.ids] = consumer
        self.machine.ask(self.ids, most, 0)
        self.advance()

    def emit(self, most: int) -> None:
        count = min(most, self.asked)
        if count:
            self.asked -= count
            first, self.next = self.next, self.next + count
            events = [*range(first, self.next)]
            key = self.machine.emit_alone(events) if self.dice.random() < 0.5 else None
            if key is not None:
                self.consumers[key].inbox.append((events, False))
                return
            self.machine.emit(events)
            self.advance()

    def handle(self, key: int) -> None:
        """Let a consumer handle one list of events."""
        consumer = self.consumers[key]
        intake = consumer.intake
        if not intake.size and consumer.inbox:
            events, alone = consumer.inbox.popleft()
            for part in [[event] for event in events] if alone else [events]:
                intake.put(part, alone, 0.0)
        events = intake.take(0.0)
        if not events:
            return
        consumer.got += events
        self.handled.update(events)
        demand = intake.handled(len(events))
        if demand:
            handled = len(events) if self.confirms else 0
            if not self.holds and self.dice.random() < 0.5:
                missing = self.machine.ask_alone(key, demand, handled)
                if missing >= 0:
                    self.asked += missing
                    return
            self.machine.ask(key, demand, handled)
            self.advance()

    def leave(self, crashed: bool) -> None:
        key = self.dice.choice([*self.consumers])
        del self.consumers[key]
        self.crashes += 1
        self.machine.cancel(key, crashed)
        self.advance()

    # The history.

    def play(self) -> None:
        for _ in range(STEPS):
            draw = self.dice.random()
            if draw < 0.1 or not self.consumers:
                self.subscribe()
            elif draw < 0.15:
                self.leave(crashed=draw < 0.13)
            elif draw < 0.5:
                self.emit(self.dice.randint(1, 20))
            elif draw < 0.55:
                self.forward()
            else:
                self.handle(self.dice.choice([*self.consumers]))
        self.forward()
        self.rest()

    def forward(self) -> None:
        self.holds = False
        self.advance()

    def rest(self) -> None:
        """Let everything work, except one partition's consumer; each other must get events."""
        keys = [*self.consumers]
        if self.partitioned and len(keys) > 1:
            keys.remove(self.dice.choice(keys))
        before = {key: len(self.consumers[key].got) for key in keys}
        for _ in range(200):
            waiting = [key for key in keys if len(self.consumers[key].got) < before[key] + 2]
            if not waiting and not self.confirms:
                break
            if not waiting and not any(self.consumers[key].inbox for key in keys):
                break
            self.emit(20 if waiting else 0)
            for key in keys:
                self.handle(key)
        for key in keys:
            assert len(self.consumers[key].got) >= before[key] + 2, f"consumer {key} gets no more"
        self.check()

    def check(self) -> None:
        for consumer in self.consumers.values():
            got = consumer.got
            if not self.confirms or not self.crashes:
                assert got == sorted(got), "events out of order"
            if self.broadcast and got:
                assert got == [*range(got[0], got[0] + len(got))], "a gap in a broadcast"
            if self.partitioned:
                assert all(event % PARTITIONS == consumer.place for event in got)
            waits = consumer.intake.size + sum(len(events) for events, _ in consumer.inbox)
            assert waits <= consumer.most, "more events in flight than max_demand"
        if not self.broadcast and not self.crashes:
            total = sum(len(one.got) for one in self.consumers.values())
            assert total == len(self.handled), "an event twice"
        if self.confirms:
            machine = self.machine
            flights = [one.in_flight() for one in machine.subscribers.values()]
            left = machine.buffered() + sum(flights)
            assert self.next - len(self.handled) <= left, "lost events"


KINDS = (DemandDispatcher, BroadcastDispatcher, PartitionDispatcher)


def play(seed: int, kinds: tuple[type[Dispatcher], ...] = KINDS) -> None:
    History(seed, kinds).play()
