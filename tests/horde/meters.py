"""Keys for the tests of ``horde.watch``, and a simulated cluster whose node C only watches."""

import asyncio
from dataclasses import dataclass

import pytest

from otpy import GenServer, NoReply, Ok, Reply, gen_server, horde, process
from otpy.horde._key.durable_loop import DurableLoop
from tests.horde.carts import Store
from tests.horde.key_shop import C, Shop
from tests.horde.stored_shop import URL

READS = []


@dataclass
class Reading:
    count: int = 0
    label: object = "new"


class Meter(GenServer, green=True):
    def init(self, key):
        self.key = key
        if key == "alarm":
            horde.set_alarm(3600)
        if key == "task":
            horde.start_task(int)
        return Ok(Reading())

    def handle_alarm(self, reading):
        pass

    def handle_call(self, request, from_, reading):
        return Reply(process.self_pid())

    def handle_info(self, timeout, reading):
        reading.label = "expired"

    @gen_server.request
    def add(self, reading, crashes=False, timeout=None):
        reading.count += 1
        if crashes:
            raise RuntimeError("crash")
        return Reply(reading.count, timeout=timeout)

    @gen_server.request
    def name(self, reading, label):
        reading.label = label

    @gen_server.request
    def pay(self, reading):
        reading.label = "paying"
        horde.start_task(str, "paid", then=Meter.name)

    @gen_server.request
    def finish(self, reading, has_task=False):
        reading.count = -1
        if has_task:
            horde.start_task(process.sleep, 0.5)
        horde.delete("carts", (type(self), self.key))

    @gen_server.request(read_only=True)
    def count(self, reading):
        READS.append("count")
        return reading.count

    @gen_server.request(read_only=True)
    def label(self, reading):
        READS.append("label")
        return reading.label

    @gen_server.request(read_only=True, raises=TimeoutError)
    def fragile(self, reading):
        if reading.label == "declared":
            raise TimeoutError("declared")
        return (lambda: 0) if reading.label == "unsendable" else 1 // (reading.label != "crash")

    @gen_server.request(read_only=True)
    def later(self, reading):
        process.spawn(gen_server.reply, gen_server.caller(), reading.count)
        return NoReply()

    @gen_server.request(read_only=True)
    def restless(self, reading):
        READS.append("restless")
        return len(READS)

    @gen_server.request(read_only=True)
    def in_order_of_node(self, reading):
        numbers = [0, 8] if process.self_pid().node[0] == "a" else [8, 0]
        return set(numbers), dict.fromkeys(numbers)

    @gen_server.request(raises=ValueError)
    def watch_itself(self, reading):
        horde.watch("carts", (type(self), self.key), Meter.count())


class ThreadMeter(Meter, green=False):
    pass


class AsyncMeter(Meter):
    @gen_server.request(read_only=True)
    async def count(self, reading):
        await asyncio.sleep(0)
        return reading.count


class Meters(Shop):
    def watch(self, request=None, key="ann", pause=0.0, timeout=None, node=C, settle=0.5):
        """Start a watcher; return the list of its values, which ends with the type of any error."""
        seen = []

        def run():
            try:
                for value in horde.watch(
                    "carts", (self.cls, key), request or Meter.count(), timeout
                ):
                    seen.append(value)
                    process.sleep(pause)
            except Exception as error:  # noqa: BLE001 - the test looks at it
                self.error = error
                seen.append(type(error))

        self.watcher = self.sim.call(node, process.spawn, run)
        self.sim.let_pass(settle)
        return seen

    def change(self, request=None, key="ann", settle=1.0):
        self.outcome(self.begin(C, request or Meter.add(), key))
        self.sim.let_pass(settle)

    def delete(self, key="ann"):
        self.sim.call(C, horde.delete, "carts", (self.cls, key))

    def replace_node(self, name):
        """Stop a node gracefully and start it again; return how long the stop took."""
        node = self.sim.nodes[name]
        self.stop_node(name)
        seconds = self.sim.wait(lambda: node.state == "stopped")
        self.sim.kill(name)
        self.sim.restart(name)
        self.sim.let_pass(2)
        return seconds

    def loops(self):
        servers = [x.server for node in self.sim.nodes.values() for x in node.procs.values()]
        return [one for one in servers if isinstance(one, DurableLoop)]


@pytest.fixture
def meters():
    made = []

    def make(cls=Meter, seed=1, **options):
        made.append(Meters(cls, seed, **{"store": URL, "hosts": "ab", **options}))
        return made[-1]

    Store.reset()
    READS.clear()
    yield make
    for one in made:
        one.sim.close()
