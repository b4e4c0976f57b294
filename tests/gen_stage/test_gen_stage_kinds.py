"""Stages on threads, on an event loop and on several nodes, and streams in each of them."""

import asyncio
import threading

import pytest

from otpy import GenStage, Node, WouldBlockLoop, aio, gen_stage, process, self_pid
from otpy.gen_stage import Consumer, Emit, Producer, ProducerConsumer


class Numbers(GenStage):
    def init(self, arg):
        return Producer(0)

    def handle_demand(self, demand, state):
        return Emit([*range(state, state + demand)], state + demand)


class AsyncNumbers(Numbers):
    async def handle_demand(self, demand, state):
        await asyncio.sleep(0)
        return super().handle_demand(demand, state)


class Doubler(GenStage):
    def init(self, arg):
        return ProducerConsumer(None, subscribe_to=[(arg, {"max_demand": 10})])

    def handle_events(self, events, from_, state):
        return Emit([2 * event for event in events])


class AsyncDoubler(Doubler):
    async def handle_events(self, events, from_, state):
        await asyncio.sleep(0)
        return super().handle_events(events, from_, state)


class GreenDoubler(Doubler, green=True):
    pass


class Sink(GenStage):
    def init(self, arg):
        boss, producer = arg
        return Consumer(boss, subscribe_to=[(producer, {"max_demand": 10})])

    def handle_events(self, events, from_, state):
        for event in events:
            process.send(state, event)


class AsyncSink(Sink):
    async def handle_events(self, events, from_, state):
        await asyncio.sleep(0)
        return super().handle_events(events, from_, state)


@pytest.fixture
def node():
    with Node("a@127.0.0.1") as made, made.attached():
        yield made


@pytest.mark.parametrize("sink", [Sink, AsyncSink])
@pytest.mark.parametrize("middle", [Doubler, AsyncDoubler, GreenDoubler])
@pytest.mark.parametrize("source", [Numbers, AsyncNumbers])
def test_stages_of_all_kinds_work_together(node, source, middle, sink):
    first = gen_stage.start(source, None)
    second = gen_stage.start(middle, first)
    last = gen_stage.start(sink, (self_pid(), second))
    found = [process.receive(int, timeout=10) for _ in range(100)]
    assert found == [*range(0, 200, 2)]
    process.exit(last, "kill")


def test_a_plain_loop_on_a_thread_gives_back_what_it_did_not_take(node):
    producer = gen_stage.start(Numbers, None)
    taken = []

    def read():
        with node.attached():
            for event in gen_stage.stream(producer, max_demand=100):
                taken.append(event)
                if len(taken) % 25 == 0:
                    return

    for _ in range(3):
        thread = threading.Thread(target=read)
        thread.start()
        thread.join(10)
    assert taken == [*range(75)]
    gen_stage.stop(producer)


def test_a_loop_in_a_coroutine_has_back_pressure_and_gives_back_what_it_did_not_take():
    async def read():
        producer = await aio.gen_stage.start(Numbers, None)
        found = []
        async for event in gen_stage.stream(producer, max_demand=10):
            found.append(event)
            if event == 33:
                break
        async with aio.attached():
            async for event in gen_stage.stream(producer, max_demand=10):
                found.append(event)
                if event == 50:
                    break
        await aio.gen_stage.stop(producer)
        return found

    assert asyncio.run(read()) == [*range(51)]


def test_a_plain_loop_in_a_coroutine_is_refused():
    async def read():
        producer = await aio.gen_stage.from_enumerable([1])
        with pytest.raises(WouldBlockLoop, match="use async for"):
            next(gen_stage.stream(producer))

    asyncio.run(read())


def test_two_coroutines_share_the_events_of_a_producer():
    async def read(producer):
        return [event async for event in gen_stage.stream(producer, max_demand=4)]

    async def both():
        producer = await aio.gen_stage.from_enumerable(range(200))
        return await asyncio.gather(read(producer), read(producer))

    first, second = asyncio.run(both())
    assert sorted(first + second) == [*range(200)]
    assert first
    assert second


def test_a_cancelled_task_gives_back_what_it_did_not_take():
    async def main():
        producer = await aio.gen_stage.start(Numbers, None)
        found = []

        async def read():
            async for event in gen_stage.stream(producer, max_demand=10):
                found.append(event)
                if event == 15:
                    await asyncio.sleep(60)

        task = asyncio.create_task(read())
        while len(found) < 16:
            await asyncio.sleep(0.001)
        task.cancel()
        await asyncio.wait([task])
        async for event in gen_stage.stream(producer):
            await aio.gen_stage.stop(producer)
            return event

    assert asyncio.run(main()) in (15, 16)  # it was still handling 15


def test_an_iterable_that_waits_does_not_hold_back_its_first_events():
    gate = threading.Event()

    def events():
        yield 1
        gate.wait(10)
        yield 2

    stream = gen_stage.stream(gen_stage.from_enumerable(events()))
    assert next(stream) == 1
    gate.set()
    assert [*stream] == [2]
