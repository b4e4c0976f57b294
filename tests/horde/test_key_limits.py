"""``max_queue`` and ``overflow`` for the process of a key."""

import asyncio

import pytest

from otpy import Busy, CallTimeout, NotHandled, aio, gen_server, horde, process, task
from otpy._runtime.limits import REPORT_INTERVAL
from otpy._runtime.mailbox import queue_length
from otpy.horde._routing.addresses import ROUTER
from otpy.horde._routing.targets import Targets
from tests.helpers.switching import eager_switching as eager_switching
from tests.horde.carts import Cart, ThreadCart, processes
from tests.horde.key_shop import A, B, errors
from tests.horde.key_shop import shop as shop

LIMIT = 5
FULL = ("mailbox_full", LIMIT)
each_sender = pytest.mark.parametrize("where", [0, 1], ids=["local", "remote"])


class Waits(Cart, max_queue=LIMIT):
    def handle_cast(self, request, items):
        if request != "to itself":
            return super().handle_cast(request, items)
        for number in range(3 * LIMIT):
            horde.cast("carts", (type(self), "ann"), number)
        return None


class Refuses(Waits, overflow="refuse"):
    pass


class DropsOldest(Waits, overflow="drop_oldest"):
    pass


class Exits(Waits, overflow="exit"):
    pass


class LimitsItself(Cart):
    def init(self, key):
        process.limit_mailbox(LIMIT, "refuse")
        return super().init(key)


def kept(s):
    """Return the number of casts that the nodes keep for keys."""
    nodes = [node.own(Targets) for node in s.sim.nodes.values()]
    unseen = sum(len(backlog.unseen) for one in nodes for backlog in one.backlogs.values())
    return unseen + sum(route.length for one in nodes for route in one.routes.values())


def occupied(s, where):
    """Keep the process busy for a second; return its node, or another one."""
    node = s.places()[where]
    s.cast(node, ("slow", 1.0, "x"))
    s.sim.let_pass(0.1)
    return node


def produce(s, node, requests, pause=0.0):
    """Begin to cast; return the pid of the sender, and the list of what it has cast."""
    sent = []

    def send():
        for request in requests:
            horde.cast("carts", (s.cls, "ann"), request)
            sent.append(request)
            process.sleep(pause)

    return s.sim.call(node, process.spawn, send), sent


@each_sender
@pytest.mark.parametrize("cls", [Waits, Refuses, DropsOldest, Exits])
def test_a_producer_that_is_ten_times_too_fast_fills_no_queue(shop, quiet_log, cls, where):
    s = shop(cls)
    _, sent = produce(s, s.places()[where], [("slow", 0.01, x) for x in range(150)], 0.001)
    most = longest = 0
    while len(sent) < 150:
        s.sim.let_pass(0.01)
        most = max(most, kept(s))
        procs = [proc for node in s.sim.nodes.values() for proc in node.procs.values()]
        longest = max(longest, *map(queue_length, procs))
    assert most == LIMIT
    assert longest <= LIMIT + 1  # and a greeting
    s.sim.let_pass(3.0)
    items = s.call(A, "items")
    assert items == ([*range(150)] if cls is Waits else sorted(set(items)))
    assert [node.own(Targets).backlogs for node in s.sim.nodes.values()] == [{}] * 3


@each_sender
@pytest.mark.parametrize(
    ("cls", "expected"),
    [
        (Refuses, [0, 1, 2, 3, 4]),
        (LimitsItself, [0, 1, 2, 3, 4]),
        (DropsOldest, [0, 16, 17, 18, 19]),  # the first one was sent ahead
    ],
)
def test_the_first_or_the_last_casts_stay_and_the_loss_is_a_problem(
    shop, cls, expected, where, caplog
):
    s = shop(cls)
    node = occupied(s, where)
    produce(s, node, range(20), 0.01)
    s.sim.let_pass(1.0)
    assert s.call(node, "items") == ["x", *expected]
    (problem,) = s.sim.nodes[node].problems.current()
    assert problem["kind"] == "mailbox_full"
    assert "'ann' of the horde carts is full (max_queue=5)" in problem["text"]
    assert "lost 15 requests" in problem["text"]
    s.sim.let_pass(REPORT_INTERVAL)
    assert (s.problems(), errors(caplog)) == ([], [])


@each_sender
def test_a_call_is_refused_at_once_behind_casts_or_calls(shop, where):
    s = shop(Refuses)
    for fill in (s.cast, s.begin):
        node = occupied(s, where)
        for number in range(LIMIT):
            fill(node, number)
        s.sim.let_pass(0.1)
        with pytest.raises(NotHandled) as raised:
            s.call(node, "refused", timeout=0.1)
        assert raised.value.reason == FULL
        s.sim.let_pass(1.0)
    assert s.call(A, "items") == ["x", *range(LIMIT)] * 2


@each_sender
def test_a_call_waits_behind_the_casts_no_longer_than_its_timeout(shop, where):
    s = shop(Waits)
    node = occupied(s, where)
    produce(s, node, range(20))
    s.sim.let_pass(0.1)
    with pytest.raises(NotHandled) as raised:
        s.call(node, "late", timeout=0.1)
    assert isinstance(raised.value, CallTimeout)
    assert s.call(node, "items")[: LIMIT + 1] == ["x", *range(LIMIT)]


@each_sender
def test_an_overflow_ends_the_process_and_its_successor_begins_without_the_casts(
    shop, where, caplog
):
    s = shop(Exits)
    node = occupied(s, where)
    s.cast(node, *range(LIMIT))
    s.sim.let_pass(0.1)
    assert len(processes(s.sim)) == 1
    s.cast(node, "too many")
    s.sim.let_pass(0.1)
    assert processes(s.sim) == []
    assert errors(caplog)[0].endswith("ends, because its mailbox is full (max_queue=5)")
    s.cast(node, 1)
    assert s.call(node, 2) == [1, 2]


def test_an_overflow_spares_a_process_that_is_moving(shop):
    s = shop(Exits)
    home, node, _ = s.places()
    occupied(s, 1)
    s.stop_node(home)
    s.sim.let_pass(0.2)
    s.cast(node, *range(20))
    s.sim.let_pass(3.0)
    assert s.call(node, "items") == ["x", *range(LIMIT)]


def test_senders_get_room_in_turn_and_one_that_is_killed_takes_none(shop):
    s = shop(Waits)
    node = occupied(s, 1)
    s.cast(node, *range(LIMIT))
    senders = []
    for item in (10, 11, 12):
        senders.append(produce(s, node, [item]))
        s.sim.let_pass(0.01)
    s.sim.call(node, process.exit, senders[1][0], "kill")
    assert [sent for _, sent in senders] == [[], [], []]
    s.sim.let_pass(2.0)
    assert s.call(node, "items") == ["x", *range(LIMIT), 10, 12]


@pytest.mark.parametrize("event", ["move", "split", "crash"])
def test_a_sender_waits_through_a_fault_and_loses_nothing(shop, quiet_log, event):
    s = shop(Waits)
    home, *others = s.places()
    requests = [("slow", 0.01, number) for number in range(40)]
    if event == "crash":
        requests[:0] = [("slow", 0.2, "lost with the state"), "crash"]
    _, sent = produce(s, others[0], requests)
    s.sim.let_pass(0.1)
    if event == "move":
        s.stop_node(home)
    elif event == "split":
        s.sim.partition([home], others)
        s.sim.let_pass(2.0)
        assert (kept(s), len(sent) < 40) == (LIMIT, True)
        s.sim.heal()
    s.sim.wait(lambda: sent == requests)
    assert s.call(others[0], "items") == [*range(40)]


def test_a_sender_goes_on_when_casts_are_given_up(shop, caplog):
    s = shop(Waits, hosts="")
    _, sent = produce(s, B, range(LIMIT + 1))
    s.sim.let_pass(1.0)
    assert len(sent) == LIMIT
    s.sim.let_pass(301.0)
    assert len(sent) == LIMIT + 1
    assert errors(caplog)[0].startswith("5 casts")


def test_a_process_does_not_wait_for_room_at_its_own_key(shop):
    s = shop(Waits)
    s.cast(A, "to itself")
    s.sim.let_pass(1.0)
    assert s.call(A, "items") == [*range(3 * LIMIT)]


def test_a_coroutine_awaits_room_or_learns_how_to(shop):
    async def send():
        for number in range(LIMIT):
            aio.horde.cast("carts", (Waits, "ann"), number)
        with pytest.raises(Busy, match=r"'ann' of the horde carts is full.*aio\.sending\(horde\."):
            aio.horde.cast("carts", (Waits, "ann"), "busy")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await aio.sending(horde.cast, "carts", (Waits, "ann"), "cancelled")
        await aio.sending(horde.cast, "carts", (Waits, "ann"), LIMIT)
        return await aio.horde.call("carts", (Waits, "ann"), "items")

    s = shop(Waits)
    items = s.sim.call(occupied(s, 1), lambda: task.await_(task.async_(send)))
    assert items == ["x", *range(LIMIT + 1)]


@pytest.mark.parametrize("cls", [Refuses, DropsOldest])
def test_casts_do_not_pile_up_in_front_of_the_router(shop, cls):
    def flood():
        for number in range(100):
            horde.cast("carts", (cls, "ann"), number)
        return kept(s), process.info(gen_server.whereis(ROUTER))["message_queue_len"]

    s = shop(cls)
    s.places()
    assert s.sim.call(A, flood) == (LIMIT, 1)


class WaitsOnThread(ThreadCart, max_queue=LIMIT):
    pass


def test_racing_threads_keep_their_order_and_lose_nothing(start_supervised, eager_switching):
    def send(sender):
        for number in range(100):
            horde.cast("carts", (WaitsOnThread, "ann"), (sender, number))

    start_supervised(horde.child_spec(name="carts"))
    task.await_many([task.async_(send, sender) for sender in range(4)], 60.0)
    items = horde.call("carts", (WaitsOnThread, "ann"), "items", 60.0)
    assert sorted(items, key=lambda item: item[0]) == [(x, y) for x in range(4) for y in range(100)]
