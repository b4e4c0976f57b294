"""What the rows about hordes run on their nodes."""

import time

from otpy import GenServer, NotRegistered, Ok, Pid, Via, gen_server, node, process, supervisor
from otpy._distribution.outbox import Outbox
from otpy._runtime._current import current
from otpy.horde import dynamic_supervisor, registry
from otpy.horde._registry.server import find
from tests.devtools.benchmarks.scale_ends import rss

NAMES, JOBS = "names", "jobs"
POLL = 0.0002  # seconds
ROUNDS, LOOKUPS = 100, 200
SEEN: dict[str, float] = {}  # of the one node in this OS process


def rows() -> int:
    """Return how many names this node knows."""
    try:
        return len(find(NAMES).names.records)
    except NotRegistered:
        return 0  # its registry is about to start


def instant_of(count: int) -> float:
    """Return the instant at which this node knows so many names."""
    while rows() < count:
        process.sleep(POLL)
    return time.monotonic()


def _hold(key: str) -> None:
    registry.register(NAMES, key, None)
    process.sleep(float("inf"))


def register(first: int, count: int) -> float:
    """Register so many names, each of a process of its own; return when that began."""
    began = time.monotonic()
    for number in range(first, first + count):
        process.spawn(_hold, f"user:{number}", green=True)
    return began


def watch(key: str) -> None:
    """Begin to wait for a name, in a process of its own."""
    process.spawn(_watch, key)


def _watch(key: str) -> None:
    while registry.whereis_name((NAMES, key)) is None:
        process.sleep(POLL)
    SEEN[key] = time.monotonic()


def seen(key: str) -> float:
    """Return the instant at which this node has resolved a watched name."""
    while key not in SEEN:
        process.sleep(POLL)
    return SEEN[key]


def lookup(key: str) -> float:
    """Return the seconds of one lookup: the least of many short rounds."""
    taken: list[float] = []
    for _ in range(ROUNDS):
        began = time.perf_counter()
        for _ in range(LOOKUPS):
            registry.lookup(NAMES, key)
        taken.append((time.perf_counter() - began) / LOOKUPS)
    return min(taken)


def processor() -> float:
    """Return the processor time that this node has used. Other programs do not change it."""
    return time.process_time()


class Traffic:
    """Counts the bytes of all frames that this node sends."""

    sent = 0


def count_traffic() -> None:
    """Begin to count."""
    frame = Outbox.frame

    def counted(self: Outbox) -> bytes | None:
        made = frame(self)
        Traffic.sent += len(made or b"")
        return made

    Outbox.frame = counted  # type: ignore[method-assign]


def sent() -> int:
    """Return the bytes that this node has sent since ``count_traffic``."""
    return Traffic.sent


# A node that joins.


def _serve() -> None:
    registry.start_link(name=NAMES)
    process.sleep(float("inf"))


def join(count: int) -> tuple[float, float]:
    """Start a registry; return the seconds until it has so many names, and the bytes for each."""
    before, began = rss(), time.monotonic()
    process.spawn(_serve)
    seconds = instant_of(count) - began
    return seconds, (rss() - before) / count


def leave() -> None:
    """Stop the registry of this node."""
    registry.stop(NAMES)


# Children.


class Child(GenServer[None], green=True):
    """A child that does nothing."""

    def init(self, arg: int) -> Ok[None]:
        return Ok(None)


def start_children(count: int) -> None:
    """Start so many children, wherever the horde places them."""
    for number in range(count):
        dynamic_supervisor.start_child(JOBS, (Child, number))


def children() -> int:
    """Return how many children run on this node."""
    processes = list(current().node.procs.values())
    return sum(getattr(proc.server, "module", None).__class__ is Child for proc in processes)


# A graceful stop.

INHERITED: list[int] = []  # the carts that have started on this node with their state


class Cart(GenServer[list[str]], green=True):
    """A named child with a state that it hands over."""

    @classmethod
    def start_link(cls, arg: int) -> Pid:
        return gen_server.start_link(cls, arg, name=Via(registry, (NAMES, arg)))

    def init(self, arg: int) -> Ok[list[str]]:
        items = dynamic_supervisor.handed_over()
        if items is not None:
            INHERITED.append(arg)
        return Ok(items or ["tea", "milk"])

    def hand_off(self, items: list[str]) -> list[str]:
        return items


def _start_carts(numbers: range) -> None:
    for number in numbers:
        dynamic_supervisor.start_child(JOBS, (Cart, number), node=node.self_())


def start_carts(count: int) -> None:
    """Start so many carts on this node."""
    ways = 50
    for first in range(ways):
        process.spawn_monitor(_start_carts, range(first, count, ways))
    for _ in range(ways):
        process.receive()


def stop_horde(tree: Pid) -> tuple[float, float]:
    """Stop the supervisor of this node; return the seconds and the processor time for that."""
    began, used = time.monotonic(), time.process_time()
    supervisor.stop(tree)
    return time.monotonic() - began, time.process_time() - used


def inherited() -> int:
    """Return how many carts have started on this node with their state."""
    return len(INHERITED)
