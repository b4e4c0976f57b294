"""An auction that keeps its bids through restarts, and closes on time without a request."""

import os
import time
from dataclasses import dataclass, replace
from typing import Literal

from otpy import GenServer, NoReply, Ok, Reply, horde
from otpy.gen_server import Request

STORE = os.environ.get("AUCTION_STORE", "sqlite:///auctions.db")
children = [horde.child_spec(name="auctions", store=STORE, idle_timeout=60)]


@dataclass(frozen=True)
class Lot:
    item: str
    status: Literal["unknown", "open", "closed"] = "unknown"
    ends_at: float = 0.0  # seconds since 1970
    bidder: str | None = None
    price: int = 0


@dataclass(frozen=True)
class Open(Request[bool]):
    seconds: float


@dataclass(frozen=True)
class Bid(Request[bool]):
    bidder: str
    price: int


@dataclass(frozen=True)
class Show(Request[Lot]):
    pass


class Auction(GenServer[Lot], green=True):
    """The auction of one item. The horde saves each change before the reply."""

    def init(self, item: str) -> Ok[Lot]:
        return Ok(Lot(item))

    def handle_call(self, request: Open | Bid | Show, from_: object, lot: Lot) -> Reply[Lot]:
        # After an outage, a late bid can arrive before the overdue alarm.
        takes_bids = lot.status == "open" and time.time() < lot.ends_at
        match request:
            case Open(seconds) if lot.status == "unknown":
                ends_at = time.time() + seconds
                horde.set_alarm(seconds)
                return Reply(True, replace(lot, status="open", ends_at=ends_at))
            case Bid(bidder, price) if takes_bids and price > lot.price:
                return Reply(True, replace(lot, bidder=bidder, price=price))
            case Show():
                return Reply(lot)
            case _:
                return Reply(False)

    def handle_alarm(self, lot: Lot) -> NoReply[Lot]:
        # This can run twice, so a real payment would use the item as its idempotency key.
        print(f"{lot.item} goes to {lot.bidder or 'nobody'} for {lot.price}", flush=True)
        return NoReply(replace(lot, status="closed"))
