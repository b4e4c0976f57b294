"""Auctions over HTTP. Stop or kill the program at any time, and start it again::

    uvicorn examples.auction.app:app
    curl -X PUT 'localhost:8000/auctions/vase?seconds=60'
    curl -X POST 'localhost:8000/auctions/vase/bids?bidder=ann&price=10'
    curl localhost:8000/auctions/vase

The auctions are in the SQLite file ``auctions.db``, unless ``AUCTION_STORE`` has the URL of another
database, such as ``postgresql://localhost/shop``. Several workers share the auctions.
"""

from typing import Annotated

from fastapi import FastAPI, HTTPException, Query

from examples.auction.auction import Auction, Lot, children
from otpy import aio, asgi

YEAR = 365 * 24 * 3600

app = FastAPI(lifespan=asgi.lifespan(children, strategy="one_for_one", node="auctions"))


@app.put("/auctions/{item}", status_code=204)
async def open_auction(item: str, seconds: Annotated[float, Query(gt=0, le=YEAR)]) -> None:
    if not await aio.horde.call("auctions", (Auction, item), Auction.open(seconds)):
        raise HTTPException(409, "the item already has an auction")


@app.post("/auctions/{item}/bids", status_code=204)
async def bid(item: str, bidder: str, price: int) -> None:
    if not await aio.horde.call("auctions", (Auction, item), Auction.bid(bidder, price)):
        raise HTTPException(409, "the bid is too low, or the auction is not open")


@app.get("/auctions/{item}")
async def show(item: str) -> Lot:
    lot = await aio.horde.call("auctions", (Auction, item), Auction.show())
    if lot.status == "unknown":
        raise HTTPException(404, "the item has no auction")
    return lot
