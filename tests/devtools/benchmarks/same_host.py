"""Calls to a node of the same host, with default settings. The CPU time is that of both ends."""

import shutil
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tests.devtools.benchmarks.load import costs
from tests.devtools.benchmarks.plan import Plan
from tests.devtools.benchmarks.table import Figure, show_peer
from tests.devtools.benchmarks.worker import worker
from tests.helpers.servers.certificates import certificate

OURS = "otpy"
PLAIN = "plain stream"
LOADS = {  # the method of the caller, and the calls of a round
    "threads": ("call", 200),
    "coroutines": ("call_from_coroutine", 200),
    "1 MB": ("call_with_megabyte", 10),
}
WARM_UP = 1000  # calls, after which a link counts as busy


def _folder(stack):
    return stack.enter_context(tempfile.TemporaryDirectory(prefix="otpy-bench-"))


def _nodes(stack, cls):
    """Return the OS processes of two connected nodes, and the node that calls."""
    start = partial(worker, f"same_host_ends:{cls}", _folder(stack))
    there = stack.enter_context(start("there"))
    here = stack.enter_context(start("here"))
    here.do("connect")
    here.do("call", WARM_UP)
    return [here.child.pid, there.child.pid], here


def _stream(stack, *tls):
    there = stack.enter_context(worker("remote_ends:EchoServer", *tls))
    here = stack.enter_context(worker("remote_ends:EchoClient", there.do("port"), *tls))
    return [here.child.pid, there.child.pid], here


def calls(plan: Plan) -> list[Figure]:
    """A thread calls a thread server, and a coroutine an async one, beside asyncio's streams."""
    made = []
    with ExitStack() as stack:
        pairs = {OURS: _nodes(stack, "Host"), "otpy, as between hosts": _nodes(stack, "OtherHost")}
        pairs[PLAIN] = _stream(stack)
        if shutil.which("openssl"):
            pairs["TLS stream"] = _stream(stack, str(certificate(Path(_folder(stack)))))
        for load, (method, count) in LOADS.items():
            ways = {name: (pids, partial(end.do, method)) for name, (pids, end) in pairs.items()}
            used, elapsed = costs(f"same host, {load}", ways, plan.count(count), plan.many)
            show_peer(used, OURS, PLAIN)
            made += used + elapsed
    return made
