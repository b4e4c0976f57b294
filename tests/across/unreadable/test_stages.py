"""Stages between two releases of a program: an event that cannot be read harms only itself."""

import pytest

from otpy import At, GenStage, gen_stage, process
from otpy._runtime._current import current
from otpy.gen_stage import BroadcastDispatcher, Consumer, Emit, Producer, ProducerConsumer
from tests.across.unreadable.two_releases import (
    NEW,
    OLD,
    SEEN,
    deploying,
    install,
    make,
    no_crash,
    problems,
    seen,
)

KEPT = {"max_deliveries": 2, "max_demand": 4}


class Orders(GenStage):
    def init(self, broadcast):
        return Producer(None, dispatcher=BroadcastDispatcher() if broadcast else None)

    def handle_subscribe(self, kind, options, from_, state):
        SEEN.append("subscribed")

    def handle_demand(self, demand, state):
        return None

    def handle_call(self, events, from_, state):
        return Emit(events, reply=None)

    def handle_failed(self, events, reason, state):
        SEEN.append(reason)


class Packer(GenStage):
    def init(self, subscription):
        return Consumer(None, subscribe_to=[subscription])

    def handle_events(self, events, from_, state):
        SEEN.extend(map(name_of, events))

    def terminate(self, reason, state):
        SEEN.append(reason)


class Relay(GenStage):
    def init(self, subscription):
        return ProducerConsumer(None, subscribe_to=[subscription])

    def handle_events(self, events, from_, state):
        return Emit(events)


def name_of(event):
    return name_of(event["of"][0]) if isinstance(event, dict) else getattr(event, "name", event)


def start_orders(broadcast=False):
    gen_stage.start(Orders, broadcast, name="orders")


def consume(how, producer, options):
    subscription = (At("orders", producer), options)
    if how == "stream":
        return process.spawn(
            lambda: [SEEN.append(name_of(one)) for one in gen_stage.stream([subscription])]
        )
    if how == "relay":
        subscription = (gen_stage.start(Relay, subscription), options)
    return gen_stage.start(Packer, subscription)


def emit(text):
    gen_stage.call("orders", make(text))


def unconfirmed():
    """The number of events that the producer still keeps."""
    dispatcher = current().node.procs[process.whereis("orders")].server.dispatcher
    flights = [one.in_flight() or 0 for one in list(dispatcher.subscribers.values())]
    return dispatcher.buffered() + sum(flights)


def started(cluster, how="stage", options=KEPT, broadcast=False):
    """The new release produces on a, and the old one consumes on b."""
    c = deploying(cluster, __name__, NEW, OLD)
    c.call("a", start_orders, broadcast)
    consumer = c.call("b", consume, how, c.name("a"), options)
    c.wait_for(lambda: c.call("a", seen) == ["subscribed"])
    return c, consumer


MIXED = """[
    Item('tea'), Coupon('c0'), 'salt', *(Coupon(f'c{n}') for n in range(1, 9)),
    {'of': [Coupon('c9')]}, Item('rice'),
]"""
READABLE = ["tea", "salt", "rice"]
COUPONS = [f"c{number}" for number in range(10)]


@pytest.mark.parametrize(
    ("how", "options", "broadcast"),
    [
        ("stage", KEPT, False),
        ("stage", KEPT, True),
        ("stage", {"max_demand": 4}, False),
        ("stage", {**KEPT, "batch": (2, 0.05)}, False),
        ("relay", KEPT, False),
        ("stream", KEPT, False),
    ],
)
def test_the_other_events_go_on_and_the_rest_follows_the_import(cluster, how, options, broadcast):
    c, _ = started(cluster, how, options, broadcast)
    c.call("a", emit, MIXED)
    c.wait_for(lambda: c.call("b", seen) == READABLE)
    assert "shop:Coupon is not loaded" in c.call("b", problems)["stage_events_unreadable"]
    if not broadcast:
        assert c.call("a", unconfirmed) >= len(COUPONS)
    c.call("b", install, NEW)
    c.wait_for(lambda: sorted(c.call("b", seen)[3:]) == COUPONS)
    c.call("a", emit, "[*'abcdefghij']")
    c.wait_for(lambda: c.call("b", seen)[13:] == [*"abcdefghij"])
    c.wait_for(lambda: c.call("a", unconfirmed) == 0 and not c.call("a", problems))
    c.wait_for(lambda: not c.call("b", problems))
    assert c.call("a", seen) == ["subscribed"]
    no_crash(c)


def test_a_consumer_that_can_read_them_gets_the_events_while_the_other_one_runs(cluster):
    c, _ = started(cluster)
    c.call("a", emit, MIXED)
    c.wait_for(lambda: c.call("b", seen) == READABLE and c.call("a", unconfirmed) == len(COUPONS))
    c.wait_for(lambda: "shop:Coupon" in c.call("a", problems).get("stage_events_wait", ""))
    c.call("a", consume, "stage", c.name("a"), KEPT)
    c.wait_for(lambda: c.call("a", seen)[2:] == COUPONS)
    c.wait_for(lambda: c.call("a", unconfirmed) == 0 and not c.call("a", problems))


def test_events_that_were_not_read_go_to_the_successor_of_their_consumer(cluster):
    c, _ = started(cluster)
    c.call("a", emit, MIXED)
    c.wait_for(lambda: c.call("b", seen) == READABLE)
    c.kill("b")
    c.call("a", consume, "stage", c.name("a"), KEPT)
    c.wait_for(lambda: {*COUPONS} <= {*c.call("a", seen)})


def test_a_list_that_travels_in_pieces_loses_only_what_cannot_be_read(cluster):
    c, _ = started(cluster, options={"max_deliveries": 2, "max_demand": 4000})
    c.wait_for(lambda: c.call("a", credit) == 4000)
    c.call("a", emit, "[(Item if n % 1000 else Coupon)(f'{n:0300}') for n in range(3000)]")
    c.wait_for(lambda: len(c.call("b", seen)) == 2997 and c.call("a", unconfirmed) == 3)
    c.call("b", install, NEW)
    c.wait_for(lambda: sorted(map(int, c.call("b", seen))) == [*range(3000)])


def credit():
    return current().node.procs[process.whereis("orders")].server.dispatcher.wanted()


def stop_orders():
    gen_stage.stop("orders", "normal")


def test_the_loss_is_logged_if_a_producer_ends_that_takes_no_events_back(cluster):
    c, _ = started(cluster, options={"cancel": "temporary"}, broadcast=True)
    c.call("a", emit, MIXED)
    c.wait_for(lambda: c.call("b", seen) == READABLE)
    c.call("a", stop_orders)
    c.wait_for(lambda: "gives up 10, whose subscription ends" in c.logs("b"))


def subscribe_for_coupons(producer):
    process.flag(trap_exit=True)
    options = {"partition": make("Coupon('mine')")}
    gen_stage.start(Packer, (At("orders", producer), options))


def test_a_subscription_that_the_producer_cannot_read_is_refused(cluster):
    c = deploying(cluster, __name__, OLD, NEW)
    c.call("a", start_orders)
    c.call("b", subscribe_for_coupons, c.name("a"))
    ((word, why),) = c.wait_for(lambda: c.call("b", seen))
    assert (word, why.split()[0]) == ("unreadable", "shop:Coupon")
