"""Stored orders whose tasks charge a card, tell their key, and then answer the caller."""

import asyncio
import os

from otpy import Down, GenServer, NoReply, Ok, Reply, gen_server, horde, process, task

KEYS = 6
CHARGE_TIME = 0.6  # seconds; it also paces the clients


def children():
    return [horde.child_spec(name="orders", store=os.environ["STORE"])]


def charge(server, caller, number):
    process.sleep(CHARGE_TIME)
    gen_server.cast(server, number)
    gen_server.reply(caller, "paid")


class Orders(GenServer):
    def init(self, key):
        self.tasks = []
        return Ok([])

    def handle_call(self, number, from_, paid):
        if number is None:
            return Reply(paid)
        self.tasks.append(self.begin_charge(from_, number))
        return NoReply()

    def begin_charge(self, caller, number):
        return task.start_link(charge, process.self_pid(), caller, number)

    def handle_cast(self, number, paid):
        paid.append(number)

    def terminate(self, reason, paid):
        for _ in map(process.monitor, self.tasks):
            process.receive(Down)


class GreenOrders(Orders, green=True):
    pass


class AsyncOrders(Orders):
    async def init(self, key):
        return super().init(key)

    def begin_charge(self, caller, number):
        return asyncio.create_task(self.charge(caller, number))

    async def charge(self, caller, number):
        await asyncio.sleep(CHARGE_TIME)
        gen_server.cast(process.self_pid(), number)
        gen_server.reply(caller, "paid")

    async def terminate(self, reason, paid):
        await asyncio.gather(*self.tasks)


ALL = [(cls, key) for key in range(KEYS) for cls in (Orders, GreenOrders, AsyncOrders)]


def pay(number):
    assert horde.call("orders", ALL[number % len(ALL)], number, 90.0) == "paid"


def paid():
    return [number for key in ALL for number in horde.call("orders", key, None)]
