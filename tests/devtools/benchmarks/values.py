"""Rows about values: the codec beside msgspec, and small and large values in calls."""

import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

import msgspec

from otpy._distribution.codec import decode, encode
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_floor, show_peer
from tests.devtools.benchmarks.worker import worker

BARE = "bare ZeroMQ, CURVE"


@dataclass
class Row:
    id: int
    name: str
    price: float
    tags: list


def codec(plan: Plan) -> list[Figure]:
    """The CPU time to encode and decode 100 small rows."""
    rows = [Row(number, "some name", 12.5, ["a", "b"]) for number in range(100)]
    made = []
    for name, value in (("dicts", msgspec.to_builtins(rows)), ("dataclasses", rows)):
        reader = msgspec.msgpack.Decoder(list[type(value[0])])
        ways = {"otpy": (encode, decode), "msgspec": (msgspec.msgpack.encode, reader.decode)}
        candidates = {
            way: partial(_round_trip, value, plan.count(1000), *pair) for way, pair in ways.items()
        }
        found = figures(f"codec, 100 {name}", "op", alternate(candidates, 3 * plan.rounds))
        judge(found, "otpy", Reach("<= 4 x msgspec", 4.0, "msgspec"))
        made += found
    return made


def _round_trip(value, count, write, read):
    start = time.process_time()
    for _ in range(count):
        read(write(value))
    return (time.process_time() - start) / count


def _ends(stack):
    """Return the two ends on otpy, and the two on bare ZeroMQ; those that serve come first."""
    folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))
    otpy = [stack.enter_context(worker(f"values_ends:{end}", folder)) for end in ("Echo", "Caller")]
    otpy[0].do("ready")
    otpy[1].do("connect")
    server = stack.enter_context(worker("values_ends:BareEcho"))
    return otpy, [server, stack.enter_context(worker("values_ends:BareCaller", server.do("port")))]


def _cpu_time(ends, count, *payload):
    """Return the CPU time of both ends for one call."""
    before = sum(end.do("cpu_time") for end in ends)
    ends[1].do("echo", count, *payload)
    return (sum(end.do("cpu_time") for end in ends) - before) / count


def small(plan: Plan) -> list[Figure]:
    """The CPU time of both nodes for a call whose request and answer are the same small value."""
    count = plan.count(2000)
    with ExitStack() as stack:
        otpy, bare = _ends(stack)
        candidates = {
            f"otpy, {payload}": partial(_cpu_time, otpy, count, payload)
            for payload in ("scalar", "tuple", "dataclass")
        }
        candidates[BARE] = partial(_cpu_time, bare, count)
        made = figures("remote_values", "op", alternate(candidates, 3 * plan.rounds))
    for candidate in ("otpy, tuple", "otpy, dataclass"):
        show_floor(made, candidate, BARE)
        show_peer(made, candidate, "otpy, scalar")
    return made


def array(plan: Plan) -> list[Figure]:
    """The time until another node has answered a call with a NumPy array of 100 MB."""
    size = plan.count(100_000_000)
    with ExitStack() as stack:
        otpy, bare = _ends(stack)
        candidates = {
            "otpy": partial(otpy[1].do, "array", size),
            BARE: partial(bare[1].do, "array", size),
        }
        made = figures("remote_array", "s", alternate(candidates, plan.rounds))
    judge(made, "otpy", Reach("<= 1.5 x bare ZeroMQ", 1.5, BARE))
    return made
