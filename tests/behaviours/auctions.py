"""Servers with decorated methods, which other OS processes can import."""

import asyncio
from dataclasses import dataclass, field

from otpy import (
    CallExit,
    GenServer,
    Global,
    Leader,
    NoReply,
    Ok,
    Reply,
    Stop,
    gen_server,
    process,
    self_pid,
)
from otpy.gen_server import request


class TooLow(Exception):
    def __init__(self, *, price):
        super().__init__(f"bid more than {price}")
        self.price = price


@dataclass
class Lot:
    price: int = 0
    attempts: int = 0
    notes: list = field(default_factory=list)


class Bidding:
    """A plain class, whose requests a server inherits."""

    @request(raises=TooLow)
    def bid(self, lot, price, *, note=None):
        """Raise the price."""
        lot.attempts += 1
        if price <= lot.price:
            raise TooLow(price=lot.price)
        lot.price = price
        lot.notes += [note] if note else []
        return price


class Auction(Bidding, GenServer):
    def init(self, arg):
        return Ok(Lot())

    @request
    def show(self, lot):
        return lot.price, lot.attempts, [*lot.notes]

    @request
    def pid(self, lot):
        return self_pid()

    @request
    def echo(self, lot, value):
        return value

    @request
    def sell(self, lot):
        return Reply(lot.price, Lot(), continue_="sold")

    def handle_continue(self, note, lot):
        lot.notes.append(note)

    @request
    def later(self, lot):
        self.waiting = gen_server.caller()
        return NoReply(timeout=0)

    def handle_info(self, timeout, lot):
        if lot.price:
            gen_server.reply(self.waiting, "at last")
        else:
            gen_server.reply_error(self.waiting, TooLow(price=0))

    @request
    def close(self, lot):
        return Stop("normal", reply=lot.price)

    @request(raises=CallExit)
    def ask_nobody(self, lot):
        lot.attempts += 1
        return gen_server.call("nobody", "hello", 0.01, wait=True)

    def helper(self, lot):
        lot.price = -1


class Green(Auction, green=True):
    pass


class Trapping(Auction):
    def init(self, arg):
        process.flag(trap_exit=True)
        return super().init(arg)


class Async(Auction):
    @request(raises=TooLow)
    async def bid(self, lot, price, *, note=None):
        await asyncio.sleep(0)
        return super().bid(lot, price, note=note)

    @request
    async def sell(self, lot):
        return super().sell(lot)

    @request
    async def later(self, lot):
        await asyncio.sleep(0)
        return super().later(lot)


class Isolated(Auction, isolated=True):
    pass


class IsolatedAsync(Async, isolated=True):
    pass


class Leading(Auction, Leader, election=Global("auction")):
    pass


class Newer(GenServer):
    """The requests of a later release."""

    @request
    def bid(self, lot, currency="EUR", price=0): ...

    @request
    def show(self, lot, language): ...

    @request
    def helper(self, lot): ...
