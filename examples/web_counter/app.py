"""A FastAPI application that owns a supervision tree.

``uvicorn examples.web_counter.app:app``, then GET /next. A counter that crashes is started
again by its supervisor; SIGTERM stops the tree, the latest child first.
"""

import logging

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from otpy import CallExit, GenServer, Ok, Pid, Reply, aio, asgi, gen_server

LOG = logging.getLogger("uvicorn.error")


class Journal(GenServer[list[int]]):
    """Keeps what the counter gave out; it may block, it has a thread of its own."""

    @classmethod
    def start_link(cls, arg: object, /) -> Pid:
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg: object, /) -> Ok[list[int]]:
        return Ok([])

    @gen_server.request
    def count(self, given: list[int]) -> int:
        return len(given)

    @gen_server.request
    def add(self, given: list[int], number: int) -> None:
        given.append(number)

    def terminate(self, reason: object, given: list[int], /) -> None:
        LOG.info("journal closed with %d entries: %s", len(given), reason)


class Counter(GenServer[int]):
    """Counts. It runs on the web server's event loop, because its requests are async."""

    @classmethod
    def start_link(cls, start: int, /) -> Pid:
        return gen_server.start_link(cls, start, name=cls)

    def init(self, start: int, /) -> Ok[int]:
        return Ok(start)

    @gen_server.request
    async def next(self, count: int) -> Reply[int, int]:
        gen_server.cast(Journal, Journal.add(count + 1))
        return Reply(count + 1, count + 1)  # the reply, and the new state

    @gen_server.request
    async def crash(self, count: int) -> None:
        raise RuntimeError("asked to crash")

    def terminate(self, reason: object, count: int, /) -> None:
        LOG.info("counter closed at %d: %s", count, reason)


app = FastAPI(
    lifespan=asgi.lifespan([(Journal, None), (Counter, 0)], strategy="one_for_one", shutdown=5.0)
)


@app.get("/next")
async def next_number() -> int:
    return await aio.call(Counter, Counter.next())


@app.get("/entries")
async def entries() -> int:
    return await aio.call(Journal, Journal.count())


@app.get("/crash")
async def crash() -> None:
    await aio.call(Counter, Counter.crash())


@app.exception_handler(CallExit)
async def not_now(request: Request, exit_: CallExit) -> JSONResponse:
    """Answer a request whose server has ended, or is being started again."""
    return JSONResponse({"detail": f"ended: {exit_.reason}"}, status_code=503)
