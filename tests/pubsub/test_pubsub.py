"""Pubsub on one node, and on nodes that are OS processes. The ids are those of its contract."""

import pytest

from otpy import (
    BadArgument,
    Down,
    NotRegistered,
    NotSendable,
    PubSub,
    ReceiveTimeout,
    aio,
    gen_server,
    process,
    pubsub,
    self_pid,
    supervisor,
)
from otpy.testing import Cluster, eventually
from tests.pubsub import inboxes
from tests.pubsub.inboxes import TOPIC, Inbox, ask, received

NEWS = (PubSub, {"name": "news"})


# On one node, with the test as a subscriber.


@pytest.fixture
def news(node):
    supervisor.start_link([NEWS], strategy="one_for_one")


def take():
    """Return all messages that have arrived."""
    found = []
    while True:
        try:
            found.append(process.receive(timeout=0))
        except ReceiveTimeout:
            return found


def test_pubsub_02_messages_arrive_unwrapped_until_the_process_unsubscribes(news):
    pubsub.subscribe("news", TOPIC)
    pubsub.subscribe("news", "other")
    for message in ("first", ("a", 1), None):
        pubsub.broadcast("news", TOPIC, message)
    pubsub.broadcast("news", "unknown", "lost")
    assert take() == ["first", ("a", 1), None]
    pubsub.unsubscribe("news", TOPIC)
    pubsub.unsubscribe("news", "unknown")
    pubsub.broadcast("news", TOPIC, "late")
    pubsub.broadcast("news", "other", "still")
    assert take() == ["still"]


def test_pubsub_02_a_subscription_ends_with_its_process(news):
    pid, ref = process.spawn_monitor(inboxes.idle_subscriber, "news")
    eventually(lambda: inboxes.count_subscribers("news") == 1)
    process.exit(pid, "kill")
    process.receive(Down, where=lambda down: down.ref == ref)
    eventually(lambda: inboxes.count_subscribers("news") == 0)


def test_pubsub_04_broadcast_from_skips_one_process(news):
    pubsub.subscribe("news", TOPIC)
    other = gen_server.start_link(Inbox, "news")
    for broadcast in (pubsub.broadcast_from, pubsub.local_broadcast_from):
        broadcast("news", self_pid(), TOPIC, "mine")
        broadcast("news", other, TOPIC, "yours")
    assert take() == ["yours", "yours"]
    assert received(other) == ["mine", "mine"]


def test_pubsub_08_an_unknown_pubsub_is_named(node):
    for function, args in (
        (pubsub.subscribe, (TOPIC,)),
        (pubsub.unsubscribe, (TOPIC,)),
        (pubsub.broadcast, (TOPIC, 1)),
        (pubsub.local_broadcast, (TOPIC, 1)),
        (pubsub.node_name, ()),
    ):
        with pytest.raises(NotRegistered, match="'weather'"):
            function("weather", *args)


def test_pubsub_09_and_exb_06_a_second_subscription_has_no_effect(news):
    pubsub.subscribe("news", TOPIC)
    pubsub.subscribe("news", TOPIC)
    pubsub.broadcast("news", TOPIC, "once")
    assert take() == ["once"]
    pubsub.unsubscribe("news", TOPIC)
    pubsub.broadcast("news", TOPIC, "never")
    assert take() == []


@pytest.mark.parametrize("child", ["news", "news.Servers"])
def test_pubsub_10_and_exb_10_subscribers_survive_a_crash_of_the_server(news, child):
    pubsub.subscribe("news", TOPIC)
    other, old = process.spawn(inboxes.idle_subscriber, "news"), process.whereis(child)
    eventually(lambda: inboxes.count_subscribers("news") == 2)
    process.exit(old, "kill")
    process.exit(other, "kill")  # nobody removes its subscription until the server is back
    sent = []

    def is_back():
        pubsub.broadcast("news", TOPIC, len(sent))
        sent.append(len(sent))
        return process.whereis(child) not in (None, old) and len(inboxes.servers("news")) == 1

    eventually(is_back)
    assert take() == sent
    eventually(lambda: inboxes.count_subscribers("news") == 1)


def test_exb_09_a_pubsub_has_no_options_in_which_nodes_could_differ(node):
    with pytest.raises(BadArgument, match="expected a name"):
        supervisor.child_spec((PubSub, {"name": "news", "pool_size": 2}))
    with pytest.raises(BadArgument, match="expected a name"):
        supervisor.child_spec(PubSub)


def test_bad_arguments_are_refused(news):
    with pytest.raises(BadArgument, match="the topic 1; expected a str"):
        pubsub.subscribe("news", 1)
    with pytest.raises(BadArgument, match="expected a Pid"):
        pubsub.broadcast_from("news", "me", TOPIC, 1)
    with pytest.raises(BadArgument, match="expected a node's name"):
        pubsub.direct_broadcast(None, "news", TOPIC, 1)


def test_a_coroutine_can_subscribe_and_broadcast(news):
    async def chat():
        pubsub.subscribe("news", TOPIC)
        pubsub.broadcast("news", TOPIC, "hello")
        assert await aio.receive(str) == "hello"

    _, ref = process.spawn(chat, monitor=True)
    assert process.receive(Down, where=lambda down: down.ref == ref).reason == "normal"


# On three nodes. Each test has a pubsub of its own, with an inbox of the same name on each node.


@pytest.fixture(scope="module")
def cluster_of_three(otpy_fork_server):
    with Cluster(3, modules=[inboxes], net_ticktime=60.0, forks=otpy_fork_server) as made:
        yield made


@pytest.fixture
def three(cluster_of_three, request):
    """The cluster, the name of the pubsub, and that of the inboxes."""
    name = request.node.name[:40]
    inbox = f"{name}.inbox"
    cluster_of_three.start_all([(PubSub, {"name": name}), (Inbox, (name, inbox))])
    cluster_of_three.wait_for(lambda: joined(cluster_of_three, name))
    return cluster_of_three, name, inbox


def joined(cluster, name):
    return all(len(cluster.call(node, inboxes.servers, name)) == 3 for node in "abc")


@pytest.mark.always
def test_pubsub_01_03_04_broadcasts_reach_all_nodes_or_some(three):
    cluster, name, inbox = three
    cluster.call("a", ask, inbox, pubsub.broadcast, name, TOPIC, "all")
    cluster.call("a", pubsub.local_broadcast, name, TOPIC, "a")
    for node in "abc":
        cluster.call("a", pubsub.direct_broadcast, cluster.name(node), name, TOPIC, ("to", node))
    cluster.call("a", pubsub.direct_broadcast, "unknown@127.0.0.1", name, TOPIC, "lost")
    cluster.call("a", pubsub.broadcast, name, "no subscribers", "lost")
    skipped = cluster.call("b", process.whereis, inbox)
    cluster.call("a", pubsub.broadcast_from, name, skipped, TOPIC, "not b")
    cluster.call("a", pubsub.broadcast, name, TOPIC, "end")
    expected = {
        "a": ["all", "a", ("to", "a"), "not b", "end"],
        "b": ["all", ("to", "b"), "end"],
        "c": ["all", ("to", "c"), "not b", "end"],
    }
    for node, messages in expected.items():
        cluster.wait_for(lambda node=node: cluster.call(node, received, inbox)[-1:] == ["end"])
        assert cluster.call(node, received, inbox) == messages
        assert cluster.call(node, pubsub.node_name, name) == cluster.name(node)


def test_pubsub_05_each_subscriber_gets_the_messages_of_a_sender_in_order(three):
    cluster, name, inbox = three
    cluster.call("a", inboxes.numbers, name, 5000)
    for node in "abc":
        cluster.wait_for(lambda node=node: len(cluster.call(node, received, inbox)) >= 5000)
        assert cluster.call(node, received, inbox) == list(range(5000))


def test_pubsub_06_a_broadcast_crosses_the_network_once_for_each_node(three):
    cluster, name, inbox = three
    cluster.call("b", inboxes.start_subscribers, name, 100)
    cluster.wait_for(lambda: cluster.call("b", inboxes.count_subscribers, name) == 101)
    before = cluster.call("a", inboxes.sent_to, cluster.name("b"))
    cluster.call("a", inboxes.numbers, name, 1, 50_000)
    cluster.wait_for(lambda: len(cluster.call("b", received, inbox)) == 1)
    sent = cluster.call("a", inboxes.sent_to, cluster.name("b")) - before
    assert 50_000 < sent < 100_000


def test_pubsub_07_a_node_out_of_reach_misses_messages_until_it_is_back(three):
    cluster, name, inbox = three
    cluster.partition({"a"}, {"b", "c"})
    cluster.call("a", pubsub.broadcast, name, TOPIC, "during the split")
    cluster.heal()
    cluster.wait_for(lambda: joined(cluster, name))
    cluster.call("a", pubsub.broadcast, name, TOPIC, "after it")
    for node in "bc":
        cluster.wait_for(lambda node=node: cluster.call(node, received, inbox))
        assert cluster.call(node, received, inbox) == ["after it"]
    assert cluster.call("a", received, inbox) == ["during the split", "after it"]


def test_pubsub_10_broadcasts_reach_the_only_other_node_while_the_server_restarts(three):
    cluster, name, inbox = three
    cluster.partition({"a", "b"}, {"c"})
    cluster.wait_for(lambda: len(cluster.call("a", inboxes.servers, name)) == 2)
    cluster.call("a", inboxes.leave, name)
    cluster.call("a", pubsub.broadcast, name, TOPIC, "hello")
    cluster.wait_for(lambda: cluster.call("b", received, inbox) == ["hello"])
    cluster.heal()


def test_exb_11_a_frozen_node_delays_nobody_and_an_event_reports_what_it_missed(three):
    cluster, name, inbox = three
    cluster.call("a", inboxes.limit_backlog, name, 10_000_000)
    cluster.pause("b")
    for sent in range(50, 550, 50):  # 5 MB each, so that node c has time to read them
        cluster.call("a", inboxes.numbers, name, 50, 100_000, sent - 50)
        cluster.wait_for(
            lambda sent=sent: len(cluster.call("c", inboxes.received_numbers, inbox)) == sent
        )
    cluster.wait_for(lambda: cluster.call("a", inboxes.missed))
    cluster.resume("b")
    cluster.wait_for(lambda: count_of_missed(cluster) + len(numbers_at_b(cluster, inbox)) == 500)
    arrived = numbers_at_b(cluster, inbox)
    assert arrived[:100] == list(range(100))
    # Later numbers may have gaps, because the backlog regains room until the socket is full.
    assert arrived == sorted(set(arrived))
    event = cluster.call("a", inboxes.missed)[0]
    assert (event["pubsub"], event["peer"]) == (name, cluster.name("b"))


def test_a_message_that_waits_for_a_slow_node_arrives_as_it_was_sent(three):
    cluster, name, inbox = three
    cluster.pause("b")
    count = cluster.call("a", inboxes.numbers_in_one_list, name)
    cluster.resume("b")
    cluster.wait_for(lambda: len(numbers_at_b(cluster, inbox)) == count)
    assert numbers_at_b(cluster, inbox) == list(range(count))


def numbers_at_b(cluster, inbox):
    return cluster.call("b", inboxes.received_numbers, inbox)


def count_of_missed(cluster):
    return sum(event["count"] for event in cluster.call("a", inboxes.missed))


def test_a_message_that_cannot_be_sent_is_refused_where_it_was_made(three):
    cluster, name, inbox = three
    assert cluster.call("a", refused, name)
    assert cluster.call("a", received, inbox) == []


def refused(name):
    with pytest.raises(NotSendable):
        pubsub.broadcast(name, TOPIC, lambda: None)
    return True
