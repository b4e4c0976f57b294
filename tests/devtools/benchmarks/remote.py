"""Rows between two OS processes on the loopback interface, connected as two hosts would be."""

import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path

from tests.devtools.benchmarks import pairs
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_floor, show_peer
from tests.devtools.benchmarks.worker import Worker, worker
from tests.helpers.servers.certificates import certificate

ENDS = ("remote_ends:OtpyServer", "remote_ends:OtpyCaller")
TLS = "asyncio streams, TLS"
BARE = "bare ZeroMQ, CURVE"


def _client(stack: ExitStack, server: str, client: str, *args: str) -> Worker:
    serving = stack.enter_context(worker(f"remote_ends:{server}", *args))
    return stack.enter_context(worker(f"remote_ends:{client}", serving.do("port"), *args))


def _plain(stack: ExitStack) -> dict[str, Worker]:
    """The same without otpy. A stream with TLS is the fair peer, because otpy encrypts."""
    made = {"asyncio streams": _client(stack, "EchoServer", "EchoClient")}
    if shutil.which("openssl"):
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))
        made[TLS] = _client(stack, "EchoServer", "EchoClient", str(certificate(Path(folder))))
    made[BARE] = _client(stack, "ZeroMQServer", "ZeroMQClient")
    return made


def remote_call(plan: Plan) -> list[Figure]:
    made = pairs.measured("remote_call", plan, 2_000, ENDS, others=_plain, coroutine=True)
    for candidate in ("otpy green", "otpy thread", "otpy async"):
        show_floor(made, candidate, BARE)
        show_peer(made, candidate, TLS)
    return made


def remote_cast(plan: Plan) -> list[Figure]:
    reach = Reach("<= a stream with TLS", 1.0, TLS)
    return pairs.measured("remote_cast", plan, 50_000, ENDS, reach, others=_plain, coroutine=True)


def remote_beside(plan: Plan) -> list[Figure]:
    """The longest that a small call takes while 100 MB of bytes of another process travel."""
    return _beside("remote_beside", plan, 100_000_000, False, Reach("<= 20 ms", 0.020))


def remote_beside_rows(plan: Plan) -> list[Figure]:
    """The same while a million small dicts travel."""
    return _beside("remote_beside_rows", plan, 1_000_000, True, Reach("<= 50 ms", 0.050))


def _beside(name: str, plan: Plan, size: int, rows: bool, reach: Reach) -> list[Figure]:
    with ExitStack() as stack:
        otpy = pairs.otpy_pair(stack, *ENDS)
        rounds: list[float] = [
            otpy.do("beside", plan.count(size), rows) for _ in range(plan.rounds)
        ]
    made = figures(name, "s", {"otpy, the worst": rounds})
    judge(made, "otpy, the worst", reach)
    return made
