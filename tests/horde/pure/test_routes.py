"""The route from a node to the process of a key, rule by rule."""

import pytest

from otpy.horde._routing._machines.routes import (
    CAST_TIMEOUT,
    MAX_IDLE_ROUTES,
    NO_LIMIT,
    PAUSES,
    REMINDER_INTERVAL,
    SILENCE_TIMEOUT,
    Answer,
    Dropped,
    Locate,
    Lost,
    Post,
    Remind,
    Routes,
    Unwatch,
)
from otpy.terms.pid import Pid
from otpy.terms.reasons import MAILBOX_FULL, NOCONNECTION

KEY = ("carts", b"ann")
FIRST, SECOND = Pid(0, "a", 0, 1), Pid(1, "b", 0, 1)


class Router:
    """The machine with one route and a clock."""

    def __init__(self, limit=NO_LIMIT):
        self.machine = Routes(lambda _: ["a", "b"], lambda _: limit)
        self.limit, self.now = limit, 1000.0

    @property
    def route(self):
        return self.machine.routes[KEY]

    def do(self, event, *args):
        return getattr(self.machine, event)(self.route, *args, self.now)

    def cast(self, *bodies):
        return [one for body in bodies for one in self.machine.cast(KEY, None, body, self.now)]

    def find(self, again=False, starts=True):
        return self.machine.find(KEY, None, "caller", again, starts, self.now)

    def connect(self, pid=FIRST, taken=0):
        return self.do("located", pid) + self.do("acknowledged", taken, True, self.limit)

    def acknowledge(self, post):
        return self.do("acknowledged", post.number, False, self.limit)

    def tick(self, seconds, wanted=True):
        self.now += seconds
        return self.machine.tick(lambda _: wanted, self.now)


def connected(limit=NO_LIMIT):
    router = Router(limit)
    router.find()
    router.connect()
    return router


def posted(effects):
    return [one.body for one in effects if isinstance(one, Post) and one.body]


def counted(kind, effects):
    return [one.count for one in effects if isinstance(one, kind)]


def test_a_silent_process_is_reminded_of_a_caller_only_while_that_waits():
    router = connected()
    router.cast(b"1")
    assert router.tick(1.0) == []
    router.find()
    reminder = Remind(router.route, router.route.target)
    assert router.tick(0.0) == [reminder]
    assert router.tick(REMINDER_INTERVAL / 2) == []
    assert router.tick(REMINDER_INTERVAL / 2) == [reminder]
    assert router.tick(REMINDER_INTERVAL, wanted=False) == []


def test_a_caller_waits_for_the_casts_before_it_and_for_no_later_one():
    router = connected()
    one, two = router.cast(b"1", b"2")
    assert (one.previous, two.previous) == (0, one.number)
    assert router.find() == []
    router.cast(b"3")
    assert router.acknowledge(one) == []
    assert router.acknowledge(two) == [Answer(router.route, "caller", router.route.target)]


def test_the_successor_gets_the_casts_that_an_ended_process_has_not_taken():
    router = connected()
    router.acknowledge(router.cast(b"1", b"2", b"3")[0])
    assert router.do("down", "crash") == [Locate(router.route, "a", FIRST, True)]
    assert posted(router.do("located", SECOND) + router.cast(b"4")) == []
    assert posted(router.do("acknowledged", 0, True, NO_LIMIT)) == [b"2", b"3", b"4"]


def test_after_a_lost_connection_the_same_process_gets_what_it_has_not_taken():
    router = connected()
    one, _ = router.cast(b"1", b"2")
    assert router.do("down", NOCONNECTION) == []
    assert router.tick(PAUSES.first) == [Locate(router.route, "a", None, True)]
    assert posted(router.connect(FIRST, taken=one.number)) == [b"2"]
    assert counted(Dropped, router.do("down", "crash")) == []


@pytest.mark.parametrize("found_again", [False, True])
def test_casts_that_a_lost_process_may_have_handled_are_reported_and_not_repeated(found_again):
    router = connected()
    router.cast(b"1", b"2")
    effects = router.do("down", NOCONNECTION) + router.cast(b"3")
    if found_again:
        effects += router.do("located", FIRST) + router.do("down", "noproc")
    effects += router.connect(SECOND)
    assert (counted(Dropped, effects), posted(effects)) == ([2], [b"3"])


def test_a_silent_process_is_greeted_and_then_gets_its_casts_again():
    router = connected()
    router.tick(10 * SILENCE_TIMEOUT)  # the process owes no answer in this time
    router.cast(b"1")
    assert router.tick(SILENCE_TIMEOUT) == []
    router.cast(b"2")
    assert router.tick(0.1) == [Post(router.route.target, 0, 0, None)]
    assert posted(router.do("acknowledged", 0, True, NO_LIMIT)) == [b"1", b"2"]


def test_the_oldest_idle_route_is_dropped_and_a_busy_one_is_not():
    router = connected()
    router.cast(b"1")
    machine, dropped = router.machine, []
    for number in range(MAX_IDLE_ROUTES + 2):
        (locate,) = machine.find(("carts", number), None, "caller", False, True, 0.0)
        machine.located(locate.route, FIRST, 0.0)
        effects = machine.acknowledged(locate.route, 0, True, NO_LIMIT, 0.0)
        dropped += [one for one in effects if isinstance(one, Unwatch)]
    assert (len(dropped), len(machine.routes)) == (2, MAX_IDLE_ROUTES + 1)
    assert list(machine.routes)[:2] == [KEY, ("carts", 2)]


def test_each_node_is_asked_once_before_a_pause():
    router = Router()
    assert router.find(starts=False) == [Locate(router.route, "a", None, False)]
    assert router.do("elsewhere", "leaving") == [Locate(router.route, "b", None, False)]
    assert not router.route.no_host
    assert router.do("elsewhere", None) == []
    assert (router.route.no_host, router.route.cause) == (True, "leaving")
    assert router.tick(PAUSES.first) == [Locate(router.route, "a", None, False)]
    router.do("pending", "starting")
    assert not router.route.no_host


def test_the_pause_after_a_failed_start_doubles_up_to_a_limit():
    router = Router()
    router.find()
    for failures in range(8):
        pause = min(PAUSES.first * 2**failures, PAUSES.longest)
        assert router.do("failed", "crash", None) + router.tick(0.9 * pause) == []
        assert router.tick(0.2 * pause) == [Locate(router.route, "a", None, True)]


def test_a_cast_without_a_process_is_given_up_in_the_end_with_the_cause():
    router = Router()
    router.cast(b"1", b"2")
    router.do("pending", "no quorum")
    assert router.tick(CAST_TIMEOUT) == []
    router.cast(b"3")
    (dropped,) = router.tick(1.0)
    assert (dropped.count, "no quorum" in dropped.why) == (2, True)
    assert posted(router.connect()) == [b"3"]


def test_a_route_is_forgotten_when_its_caller_has_given_up_and_its_question_is_answered():
    router = Router()
    router.find()
    router.tick(1.0, wanted=False)
    assert router.do("absent") == []
    assert (router.machine.routes, router.machine.busy) == ({}, {})


def test_a_lookup_behind_a_cast_waits_for_the_process_that_the_cast_starts():
    router = Router()
    router.find(starts=False)
    router.cast(b"1")
    assert router.do("absent") == [Locate(router.route, "a", None, True)]


def test_drop_oldest_drops_neither_a_sent_cast_nor_the_newest():
    router = connected((1, "drop_oldest"))
    (sent,) = router.cast(b"1", b"2")
    assert router.cast(b"3") == [Lost(router.route, 1)]
    assert posted(router.acknowledge(sent)) == [b"3"]


def test_a_full_route_refuses_a_new_call_but_not_a_lookup_or_a_repeated_call():
    router = connected((2, "refuse"))
    router.cast(b"1", b"2")
    route = router.route
    assert router.find() == [Answer(route, "caller", (MAILBOX_FULL, 2)), Lost(route, 1)]
    assert counted(Lost, router.find(starts=False) + router.find(again=True)) == []


@pytest.mark.parametrize(("reason", "lost"), [((MAILBOX_FULL, 2), [2]), (("crash", 2), [])])
def test_a_full_process_is_ended_once_and_only_that_end_loses_its_casts(reason, lost):
    router = connected((2, "exit"))
    router.cast(b"1", b"2")
    assert [router.find()[1].ends for _ in range(2)] == [FIRST, None]
    assert counted(Lost, router.do("down", reason)) == lost
