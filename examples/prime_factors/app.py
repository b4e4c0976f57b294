"""A FastAPI application that computes on every core, and survives what it computes.

``uvicorn examples.prime_factors.app:app``, then GET /factors/600851475143. A number that takes too
long costs its worker's OS process and nothing else, and the event loop is never blocked.
"""

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from examples.prime_factors.factors import Factors
from otpy import CallExit, aio, asgi, pool

TIME_LIMIT = 2.0  # seconds of computing for one number
WAIT = 30.0  # seconds that a request may take in all, with its wait for a free worker

workers = pool.child_spec(Factors, name="factors", max_waiting=50, timeout=TIME_LIMIT)
app = FastAPI(lifespan=asgi.lifespan([workers]))


@app.get("/factors/{number}")
async def factors(number: int) -> list[int]:
    return await aio.call("factors", Factors.find(number), WAIT)


@app.exception_handler(CallExit)
async def failed(request: Request, error: CallExit) -> JSONResponse:
    """Answer a request that the pool has refused, or whose worker has ended."""
    match error.reason:
        case ("worker_timeout", seconds):
            return JSONResponse({"detail": f"it takes more than {seconds:g} s"}, status_code=422)
        case ("pool_full", _) | "timeout":
            return JSONResponse({"detail": "all workers are busy"}, status_code=503)
        case _:
            return JSONResponse({"detail": "the worker has crashed"}, status_code=500)
