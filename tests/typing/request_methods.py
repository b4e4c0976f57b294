"""Decorated methods: the type of each reply, and the mistakes that both checkers must find."""

from dataclasses import dataclass
from typing import Any, assert_type

from otpy import GenServer, NoReply, Pid, Reply, Stop, aio, gen_server, horde
from otpy.gen_server import Request, call


@dataclass
class Lot:
    price: int = 0


class Auction(GenServer[Lot]):
    @gen_server.request
    def bid(self, lot: Lot, price: int, *, bidder: str = "") -> bool:
        return price > lot.price

    @gen_server.request(raises=(KeyError, ValueError))
    def find(self, lot: Lot, /, name: str) -> Lot | None:
        return lot if self.bid(lot, 1) else None

    @gen_server.request
    def note(self, lot: Lot, anything: Any) -> None:
        pass

    @gen_server.request
    def reset(self, lot: Lot) -> Reply[Lot, int]:
        return Reply(lot.price, Lot())

    @gen_server.request
    def lower(self, lot: Lot) -> bool | Reply[Lot, bool]:
        return Reply(True, Lot()) if lot.price else False

    @gen_server.request
    def untyped(self, lot: Lot) -> Reply[Lot]:
        return Reply(lot.price, Lot())

    @gen_server.request
    def winner(self, lot: Lot) -> str | NoReply[Lot]:
        return NoReply()

    @gen_server.request
    def forget(self, lot: Lot) -> NoReply[Lot]:
        return NoReply(Lot())

    @gen_server.request
    def close(self, lot: Lot) -> Stop[Lot, int]:
        return Stop("normal", reply=lot.price)

    @gen_server.request(raises=OSError)
    async def prices(self, lot: Lot, count: int) -> list[int]:
        return [lot.price] * count

    @gen_server.request
    async def sell(self, lot: Lot) -> Reply[Lot, float] | Stop[Lot, float] | NoReply[Lot]:
        return Reply(1.5, Lot())

    @gen_server.request
    async def watch(self, lot: Lot) -> int | NoReply[Lot] | None:
        return NoReply()

    @gen_server.request(read_only=True)
    def price(self, lot: Lot) -> int:
        return lot.price

    @gen_server.request(read_only=True, raises=OSError)
    async def price_in(self, lot: Lot, currency: str) -> float:
        return lot.price

    @gen_server.request
    def wrong_reply(self, lot: Lot) -> Reply[Lot, int]:
        return Reply("five", lot)  # wrong

    @gen_server.request
    def wrong_state(self, lot: Lot) -> Reply[Lot, int]:
        return Reply(5, "lot")  # wrong


class Charity(Auction):
    @gen_server.request
    def bid(self, lot: Lot, price: int, *, bidder: str = "") -> bool:
        return super().bid(lot, price)


async def replies(pid: Pid) -> None:
    assert_type(Auction.bid(5), Request[bool])
    assert_type(call(pid, Charity.bid(price=5, bidder="ann")), bool)
    assert_type(call(pid, Auction.find("vase")), Lot | None)
    assert_type(call(pid, Auction.note(1)), None)
    assert_type(call(pid, Auction.reset()), int)
    assert_type(call(pid, Auction.lower()), bool)
    assert_type(call(pid, Auction.untyped()), Any)
    assert_type(call(pid, Auction.winner()), str)
    assert_type(call(pid, Auction.close()), int)
    assert_type(horde.call("lots", (Auction, 1), Auction.prices(2)), list[int])
    assert_type(await aio.call(pid, Auction.sell()), float)
    assert_type(await aio.horde.call("lots", (Auction, 1), Auction.watch()), int | None)
    assert_type(await Auction().prices(Lot(), 2), list[int])
    assert_type(call(pid, Auction.price()), int)
    assert_type(call(pid, Auction.price_in("EUR")), float)
    gen_server.cast(pid, Auction.forget())


def mistakes(pid: Pid) -> str:
    Auction.bdi(5)  # wrong
    Auction.bid("five")  # wrong
    Auction.bid()  # wrong
    Auction.bid(5, buyer="ann")  # wrong
    Auction.prices(Lot(), 2)  # wrong
    gen_server.request(raises="KeyError")  # wrong
    gen_server.request(read_only="yes")  # wrong
    return call(pid, Auction.bid(5))  # wrong
