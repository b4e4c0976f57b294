"""Stages on two nodes, over a real mesh. The ids are those of the contract of stages."""

import pytest

from otpy import At, GenStage, gen_stage, process, self_pid
from otpy.gen_stage import BroadcastDispatcher, Consumer, Emit, Producer
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("quiet_log")


class Numbers(GenStage, green=True):
    def init(self, arg):
        return Producer(0, dispatcher=BroadcastDispatcher() if arg == "broadcast" else None)

    def handle_demand(self, demand, state):
        return Emit([*range(state, state + demand)], state + demand)


class Sink(GenStage, green=True):
    """Sends each event to the test, and hangs at one of them."""

    def init(self, arg):
        self.boss, self.hangs, producer, options = arg
        return Consumer(None, subscribe_to=[(producer, options)])

    def handle_events(self, events, from_, state):
        for event in events:
            if event == self.hangs:
                process.sleep(1000)
            process.send(self.boss, event)


def is_even(event):
    return event % 2 == 0


def test_stage_11_and_exb_12_the_events_of_a_node_that_ends_go_to_the_next_consumer(cluster):
    cluster.start("ab")
    a, b = cluster.nodes["a"], cluster.nodes["b"]
    with a.attached():
        me = self_pid()
        producer = gen_stage.start(Numbers, None, name="numbers")
        options = {"max_demand": 20, "max_deliveries": 3}
        with b.attached():
            gen_stage.start(Sink, (me, 35, At("numbers", a.name), options))
        first = [process.receive(int, timeout=20) for _ in range(35)]
        cluster.partition("a", "b")
        gen_stage.start(Sink, (me, None, producer, options))
        assert first == [*range(35)]
        rest: list[int] = []
        while not {*first, *rest} >= {*range(100)}:
            rest.append(process.receive(int, timeout=20))
        assert len({*first} & {*rest}) <= 10  # at most one list was handled twice
        process.exit(producer, "kill")


def test_a_stream_reads_a_producer_of_another_node_by_its_name_there(cluster):
    cluster.start("ab")
    a, b = cluster.nodes["a"], cluster.nodes["b"]
    with a.attached():
        producer = gen_stage.start(Numbers, None, name="numbers")
    with b.attached(), gen_stage.stream(At("numbers", a.name), max_demand=10) as numbers:
        assert [next(numbers) for _ in range(25)] == [*range(25)]
    with a.attached():
        process.exit(producer, "kill")


def test_stage_16_a_selector_works_on_the_node_of_the_producer(cluster):
    cluster.start("ab")
    a, b = cluster.nodes["a"], cluster.nodes["b"]
    with a.attached():
        producer = gen_stage.start(Numbers, "broadcast")
    with b.attached():
        even = []
        for event in gen_stage.stream(producer, max_demand=10, selector=is_even):
            even.append(event)
            if len(even) == 50:
                break
        assert even == [*range(0, 100, 2)]
    with a.attached():
        eventually(lambda: not process.info(producer, "monitors")["monitors"])
        process.exit(producer, "kill")
