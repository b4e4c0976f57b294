"""A call of a decorated method, beside the same call with a dataclass and ``match``."""

from dataclasses import dataclass
from functools import partial

from otpy import GenServer, Reply, gen_server
from tests.devtools.benchmarks.peers import on_node, timed
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge

PEER = "dataclass and match"


@dataclass
class Bid(gen_server.Request[bool]):
    bidder: str
    price: int


class Auction(GenServer, green=True):
    def handle_call(self, request, from_, highest):
        match request:
            case Bid(_, price):
                return Reply(price > highest)

    @gen_server.request
    def bid(self, highest, bidder, price):
        return price > highest


def by_method(pid, count):
    for price in range(count):
        gen_server.call(pid, Auction.bid("ann", price))


def by_dataclass(pid, count):
    for price in range(count):
        gen_server.call(pid, Bid("ann", price))


def seconds(calls, count):
    def body():
        return timed(count, partial(calls, gen_server.start(Auction, 0), count))

    return on_node(body, green=True)


def call(plan: Plan) -> list[Figure]:
    """Calls between green processes, where the request is the largest part of the cost."""
    ways = {"otpy method": by_method, PEER: by_dataclass}
    candidates = {name: partial(seconds, way, plan.count(5_000)) for name, way in ways.items()}
    made = figures("call_method", "op", alternate(candidates, 8 * plan.rounds))
    judge(made, "otpy method", Reach(f"<= 1.2 x {PEER}", 1.2, PEER))
    return made
