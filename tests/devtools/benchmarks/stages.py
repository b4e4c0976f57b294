"""The row ``stages``: an event from a producer to a consumer, with a demand of 100.

GenStage itself is not packaged with the BEAM. Its peer here is a pair of GenServers that pass
events in the same lists, for the same requests.
"""

import asyncio
from contextlib import ExitStack
from functools import partial
from typing import Any

from otpy import NoReply, Pid, gen_stage, process, self_pid
from otpy.gen_stage import Consumer, Emit, GenStage, Next, Producer, Subscription
from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks.peers import on_node, timed
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, figures, show_peer

COUNT = 500_000
DEMAND = 100
BATCH = DEMAND // 2  # what a consumer asks for at a time, by default


class Source(GenStage[int], green=True):
    def init(self, arg: int, /) -> Producer[int]:
        return Producer(arg)

    def handle_demand(self, demand: int, state: int, /) -> Next[int]:
        return Emit([*range(state, state + demand)], state + demand)


class Sink(GenStage[int], green=True):
    """Sends a message when it has handled so many events."""

    def init(self, arg: tuple[Pid, int, Pid, dict[str, Any]], /) -> Consumer[int]:
        self.boss, count, source, options = arg
        return Consumer(count, subscribe_to=[(source, options)])

    def handle_events(self, events: list[int], from_: Subscription, state: int, /) -> Next[int]:
        left = state - len(events)
        if left <= 0 < state:
            process.send(self.boss, "done")
        return NoReply(left)


def _events(options: dict[str, Any], count: int) -> float:
    def body() -> float:
        source = gen_stage.start(Source, 0)

        def work() -> None:
            gen_stage.start(Sink, (self_pid(), count, source, {"max_demand": DEMAND, **options}))
            process.receive(str)

        return timed(count, work)

    return on_node(body, green=True, watchdog=False)


async def _through_queues(count: int) -> None:
    """Two tasks pass the same lists, for the same requests."""
    demands, batches = asyncio.Queue[int](), asyncio.Queue[list[int]]()

    async def produce() -> None:
        state = 0
        while True:
            demand = await demands.get()
            batches.put_nowait([*range(state, state + demand)])
            state += demand

    producer = asyncio.create_task(produce())
    for _ in range(DEMAND // BATCH):
        demands.put_nowait(BATCH)
    while count > 0:
        count -= len(await batches.get())
        demands.put_nowait(BATCH)
    producer.cancel()


def stages(plan: Plan) -> list[Figure]:
    """An event, with and without confirmation; beside GenServers of the BEAM."""
    count = plan.count(COUNT)
    candidates = {
        "otpy green": partial(_events, {}, count),
        "confirmed": partial(_events, {"max_deliveries": 3}, count),
        "asyncio queues": lambda: timed(count, lambda: asyncio.run(_through_queues(count))),
    }
    absent = beam.absent(plan)
    with ExitStack() as stack:
        if not absent:
            node = stack.enter_context(beam.alone())
            candidates["BEAM"] = partial(node.ask, f"stages {count} 0")
        made = figures("stages", "op", alternate(candidates, plan.rounds))
    if absent:
        made.append(Figure("stages", "BEAM", "op", skipped=absent))
    show_peer(made, "otpy green", "asyncio queues")
    return made
