"""An auction that keeps its bids through restarts, and closes on time without a request."""

import os
import time
from dataclasses import dataclass
from typing import Literal

from otpy import GenServer, Ok, gen_server, horde

STORE = os.environ.get("AUCTION_STORE", "sqlite:///auctions.db")
children = [horde.child_spec(name="auctions", store=STORE, idle_timeout=60)]


@dataclass
class Lot:
    item: str
    status: Literal["unknown", "open", "closed"] = "unknown"
    ends_at: float = 0.0  # seconds since 1970
    bidder: str | None = None
    price: int = 0


class Auction(GenServer[Lot], green=True):
    """The auction of one item. The horde saves each change before the reply."""

    def init(self, item: str) -> Ok[Lot]:
        return Ok(Lot(item))

    @gen_server.request
    def open(self, lot: Lot, seconds: float) -> bool:
        if lot.status != "unknown":
            return False
        lot.status, lot.ends_at = "open", time.time() + seconds
        horde.set_alarm(seconds)
        return True

    @gen_server.request
    def bid(self, lot: Lot, bidder: str, price: int) -> bool:
        # After an outage, a late bid can arrive before the overdue alarm.
        if lot.status != "open" or time.time() >= lot.ends_at or price <= lot.price:
            return False
        lot.bidder, lot.price = bidder, price
        return True

    @gen_server.request
    def show(self, lot: Lot) -> Lot:
        return lot

    def handle_alarm(self, lot: Lot) -> None:
        # This can run twice, so a real payment would use the item as its idempotency key.
        print(f"{lot.item} goes to {lot.bidder or 'nobody'} for {lot.price}", flush=True)
        lot.status = "closed"
