"""A server that replies with the request."""

from typing import Any

from otpy import (
    GenServer,
    Ok,
    Reply,
)


class Echo(GenServer[int], green=True):
    """Answers."""

    def init(self, arg: int, /) -> Any:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: int, /) -> Any:
        return Reply(request, state)
