"""A checkout over HTTP. Repeat any request, or kill the program at any time and start it again::

    pip install fastapi uvicorn sqlalchemy
    uvicorn examples.checkout.app:app
    curl -X POST -H 'Idempotency-Key: a' 'localhost:8000/stock/tea?count=5'
    curl -X POST -H 'Idempotency-Key: b' 'localhost:8000/orders?item=tea&card=visa'
    curl localhost:8000/orders/b
    curl 'localhost:8000/orders?status=paid'
    curl -X POST -H 'Idempotency-Key: c' localhost:8000/orders/b/refund
    curl localhost:8000/stock/tea

``POST /orders`` answers with the outcome, such as "paid" or "sold out". If that takes more than ten
seconds, it answers 202 instead. The order goes on, and the client can repeat its request.

A real client makes a random key for each request. The card ``expired`` is declined. If a charge
keeps failing for any other reason, the customer may have paid all the same. The order then gets the
status ``payment unknown`` and keeps its item, and the log names the charge for you to look up.

The data is in the SQLite file ``checkout.db``, unless ``CHECKOUT_STORE`` has another URL.
To run it on several hosts, set ``OTPY_CLUSTER`` to that URL too. Also give all hosts the same
random ``OTPY_COOKIE``; ``docs/cluster.md`` says why.
"""

from contextlib import suppress
from typing import Annotated

from fastapi import FastAPI, Header, HTTPException, Query, Request, Response
from fastapi.responses import JSONResponse

from examples.checkout.checkout import Order, Status, Stock, children
from examples.checkout.tables import Migration, find_orders
from otpy import aio, asgi
from otpy.horde import RequestIdReused

Key = Annotated[str, Header(alias="Idempotency-Key", pattern=r"^[\w-]{1,100}$")]
Wait = Annotated[float, Query(ge=0, le=25, description="seconds to wait for the outcome")]

tree = [Migration, *children]  # the table must exist before the first order starts
app = FastAPI(lifespan=asgi.lifespan(tree, strategy="one_for_one", node="checkout"))


@app.exception_handler(RequestIdReused)
async def refuse_reused_key(request: Request, error: RequestIdReused) -> JSONResponse:
    return JSONResponse({"detail": "another request has had this Idempotency-Key"}, 422)


@app.post("/stock/{item}")
async def restock(item: str, count: Annotated[int, Query(gt=0)], key: Key) -> int:
    return await aio.horde.call("shop", (Stock, item), Stock.add(count), request_id=key)


@app.get("/stock/{item}")
async def in_stock(item: str) -> int:
    return await aio.horde.call("shop", (Stock, item), Stock.add(0))


@app.post("/orders")
async def place(item: str, card: str, key: Key, response: Response, wait: Wait = 10) -> Status:
    """Return the order's outcome. The key is also its name, so a repeat reaches the same order."""
    await aio.horde.call("shop", (Order, key), Order.place(item, card), request_id=key)
    response.headers["Location"] = f"/orders/{key}"
    with suppress(TimeoutError):
        async for status in aio.horde.watch("shop", (Order, key), Order.status(), timeout=wait):
            if status != "placed":
                return status
    response.status_code = 202
    return "placed"


@app.get("/orders")
def list_orders(status: Status) -> list[dict[str, str]]:
    """Return the orders that have a status. This is a query in SQL, which starts none of them."""
    return find_orders(status)


@app.get("/orders/{order}")
async def show(order: str) -> Status:
    status = await aio.horde.call("shop", (Order, order), Order.status())
    if status == "unknown":
        raise HTTPException(404, "there is no such order")
    return status


@app.post("/orders/{order}/refund", status_code=202)
async def refund(order: str, key: Key) -> None:
    if not await aio.horde.call("shop", (Order, order), Order.refund(), request_id=key):
        raise HTTPException(409, "only a paid order can be refunded")
