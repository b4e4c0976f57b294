"""Events that a consumer cannot read, in the two machines of a subscription."""

import random
from collections import deque
from itertools import islice

import pytest

from otpy.gen_stage import _machine as stages
from otpy.gen_stage._machine import DemandDispatcher, Intake, PartitionDispatcher


def sent(dispatcher):
    return [
        (key, event)
        for key, events, _ in dispatcher.step_unread() + dispatcher.step()
        for event in events
    ]


@pytest.mark.parametrize("seed", range(200))
def test_each_event_is_handled_once_and_given_back_at_most_once_by_each_consumer(seed):
    draw = random.Random(seed)
    dispatcher = DemandDispatcher()
    unable = {key: {*draw.sample(range(40), draw.randrange(30))} for key in "abc"}
    flights = {key: deque() for key in unable}
    handled, given_back, source = [], [], iter(range(40))
    for key in unable:
        dispatcher.subscribe(key, 2, 1, None)
        dispatcher.ask(key, 4, 0)

    def play(steps):
        for _ in range(steps):
            if draw.random() < 0.2 and (events := [*islice(source, 3)]):
                dispatcher.emit(events)
            key = draw.choice("abc")
            flight = flights[key]
            positions = [at for at, event in enumerate(flight) if event in unable[key]]
            if positions:
                given_back.extend((key, flight[at]) for at in positions)
                flights[key] = deque(event for event in flight if event not in unable[key])
                dispatcher.give_back(key, positions)
            elif flight:
                handled.append(flight.popleft())
                dispatcher.ask(key, 1, 1)
            for to, event in sent(dispatcher):
                flights[to].append(event)
            assert all(len(one) <= 4 for one in flights.values())

    play(600)
    assert {*range(40)} - {*handled} == set.intersection(*unable.values())
    assert len(given_back) == len({*given_back})
    unable["a"].clear()
    dispatcher.offer_again("a")
    play(200)
    assert sorted(handled) == [*range(40)]
    assert (dispatcher.failed, dispatcher.oldest()) == ([], stages.NO_LIMIT)


def test_a_consumer_gets_no_more_events_while_too_many_wait_that_it_cannot_read():
    demand = stages.MAX_UNREAD // 2
    dispatcher = DemandDispatcher()
    dispatcher.subscribe("old", 2, 3, None)
    dispatcher.ask("old", demand, 0)
    for _ in range(10):  # an endless source
        if missing := dispatcher.request():
            dispatcher.emit(["unreadable"] * missing)
        dispatcher.give_back("old", [*range(len(sent(dispatcher)))])
        dispatcher.step_unread()
    assert (dispatcher.unread_count(), dispatcher.request()) == (3 * demand, 0)
    dispatcher.subscribe("new", 2, 3, None)
    dispatcher.ask("new", 3 * demand, 0)
    assert sent(dispatcher) == [("new", "unreadable")] * (3 * demand)
    assert dispatcher.request() == demand


def test_an_event_that_was_given_back_stays_in_its_partition():
    dispatcher = PartitionDispatcher(2, lambda event: event % 2)
    for key in (0, 1):
        dispatcher.subscribe(key, 2, 3, key)
        dispatcher.ask(key, 2, 0)
    dispatcher.emit([4])
    assert sent(dispatcher) == [(0, 4)]
    dispatcher.give_back(0, [0])
    assert sent(dispatcher) == []
    dispatcher.cancel(0, crashed=True)
    dispatcher.subscribe("successor", 2, 3, 0)
    dispatcher.ask("successor", 2, 0)
    assert sent(dispatcher) == [("successor", 4)]


def test_other_events_are_asked_for_until_the_unread_ones_have_been_read():
    intake = Intake(10, 5)
    assert intake.keep_unread(2) == 2
    assert intake.keep_unread(0) == -2
