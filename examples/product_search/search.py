"""A server that answers many calls with one run of a model.

Elixir gets the ids of the best products, with their scores::

    GenServer.call({:search, :"search@127.0.0.1"}, {:search, "a present for a toddler", 2})
    # => {:ok, [{19, 0.26}, {20, 0.26}]}

The calls that come while the model runs wait, and the next run answers them together. This takes
less time than a run for each call.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from otpy import (
    CallResult,
    From,
    GenServer,
    InitResult,
    Next,
    NoReply,
    Ok,
    Pid,
    Reply,
    Request,
    gen_server,
    self_pid,
)
from otpy.beam import Atom, tagged

BATCH = 32  # calls that one run answers at most
MAX_WAITING_CALLS = 256  # calls; any further one gets ``{:error, :busy}`` at once


@tagged("search")
@dataclass(frozen=True, slots=True)
class Query(Request[tuple[str, Any]]):
    """``{:search, text, limit}``. If a field is wrong, the call exits with ``{:badarg, why}``."""

    text: str
    limit: int

    def __post_init__(self) -> None:
        if not 1 <= self.limit <= 100:
            raise ValueError(f"limit: expected 1 to 100, got {self.limit}")
        if any("\ud800" <= char <= "\udfff" for char in self.text):
            raise ValueError("text: expected UTF-8")


Found = list[tuple[int, float]]  # ids and scores
Find = Callable[[Sequence[Query]], Sequence[Found]]  # one run of the model


@dataclass(slots=True)
class State:
    """The model, and the calls that wait for it."""

    find: Find
    waiting: list[tuple[From, Query]] = field(default_factory=list[tuple[From, Query]])


class Search(GenServer[State]):
    """``(Search, load)``: answers with the model that ``load()`` returns.

    The server has a thread of its own. So the node and its other processes go on while the model is
    loaded and while it runs.
    """

    @classmethod
    def start_link(cls, load: Callable[[], Find], /) -> Pid:
        return gen_server.start_link(cls, load, name="search")

    def init(self, load: Callable[[], Find]) -> InitResult[Any]:
        return Ok(None, continue_=load)  # so that the supervisor does not wait for the model

    def handle_continue(self, load: Callable[[], Find], state: object) -> Next[State]:
        return NoReply(State(load()))

    def handle_call(self, query: Query, from_: From, state: State) -> CallResult[State]:
        if len(state.waiting) == MAX_WAITING_CALLS:
            return Reply((Atom("error"), Atom("busy")))
        if not state.waiting:
            gen_server.cast(self_pid(), "answer")  # comes after the calls that are here already
        state.waiting.append((from_, query))
        return NoReply()

    def handle_cast(self, request: object, state: State) -> None:
        if not state.waiting:
            return  # another process has sent this
        now, state.waiting = state.waiting[:BATCH], state.waiting[BATCH:]
        found = state.find([query for _, query in now])
        for (from_, _), products in zip(now, found, strict=True):
            gen_server.reply(from_, (Atom("ok"), products))
        if state.waiting:
            gen_server.cast(self_pid(), "answer")
