"""A server for the tests of ``aio``."""

from typing import Any

from otpy import (
    GenServer,
    NoReply,
    Ok,
    Reply,
    Stop,
    process,
)
from otpy._behaviours.results import IGNORE


class Counter(GenServer[int], green=True):
    """``arg`` says what ``init`` does."""

    def init(self, arg: Any) -> Any:
        match arg:
            case "ignore":
                return IGNORE
            case "stop":
                return Stop("no")
            case "hang":
                process.sleep(float("inf"))
            case _:
                return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: int) -> Any:
        match request:
            case "hang":
                return NoReply()
            case "end":
                return Stop("ended", state)
            case _:
                return Reply((request, state))

    def handle_cast(self, request: Any, state: int) -> Any:
        return Stop("ended", state)
