"""The faults of a simulated cluster, as data. A schedule is a list of (instant, fault).

Each fault ends by itself after its ``seconds``. So a schedule stays valid when any of its faults is
left out, and ``simulate`` can reduce it to the faults that a failure needs.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, cast

from otpy._runtime.arguments import store_seconds
from otpy.global_._machines.lease_granter import EPSILON
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE as INF
from otpy.terms.values import Seconds, in_seconds, is_seconds

Nodes = tuple[str, ...]
SHORT, LONG = 0.01, 40.0  # seconds that a drawn fault lasts: unnoticed, up to noticed by all nodes
# The largest deviation of a drawn rate from 1. Leases tolerate no more: a promise by a clock that
# is this fast still outlasts the lease by a clock that is this slow.
SKEW = EPSILON


class _Lasting:
    """A fault with a field ``seconds``."""

    __slots__ = ()

    def __post_init__(self) -> None:
        store_seconds(self, "seconds")


@dataclass(frozen=True, slots=True)
class Partition(_Lasting):
    """The connections between two sides break, and no new ones can be opened."""

    left: Nodes
    right: Nodes
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class OneWay(_Lasting):
    """Messages from ``source`` to ``target`` are held up, and neither node is notified.

    Messages in the other direction arrive. The held ones arrive late, as with TCP.
    """

    source: str
    target: str
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class Break:
    """The connection that ``source`` opened to ``target`` breaks; what it carried is lost."""

    source: str
    target: str


@dataclass(frozen=True, slots=True)
class Pause(_Lasting):
    """A node runs nothing, as after SIGSTOP; its clock goes on and its connections stay."""

    node: str
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class Busy(_Lasting):
    """The processes of a node do not run, while its connections are served.

    So sessions can end and begin before a process has read of either. Drawn only if asked for.
    """

    node: str
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class Crash(_Lasting):
    """A node ends at once. After ``seconds`` a new one starts on the disk that the crash left.

    The seed decides whether the node has shared its host with another node, which sees it end and
    lets a horde take over early.
    """

    node: str
    seconds: Seconds


@dataclass(frozen=True, slots=True)
class ClockSkew(_Lasting):
    """A node's clock runs at ``rate`` times the normal speed, and afterwards at normal speed.

    The time that it has gained or lost remains until the node starts again.

    A drawn skew is at most 1% in either direction, which is as much as leases allow.
    """

    node: str
    rate: float
    seconds: Seconds


Fault = Partition | OneWay | Break | Pause | Busy | Crash | ClockSkew
Schedule = Sequence[tuple[Seconds, Fault]]
# The kinds that are drawn by default.
KINDS: tuple[type[Fault], ...] = (Partition, OneWay, Break, Pause, Crash, ClockSkew)


def draw_schedule(
    draw: Random,
    nodes: Nodes,
    count: int,
    window: tuple[Seconds, Seconds],
    kinds: Sequence[type[Fault]] = KINDS,
) -> list[tuple[float, Fault]]:
    """Draw ``count`` faults that begin within ``window`` (seconds from, to), sorted by instant."""
    begin, end = in_seconds(window[0]), in_seconds(window[1])
    if len(nodes) < 2:  # the other kinds need two nodes
        kinds = [kind for kind in kinds if kind in (Pause, Busy, Crash, ClockSkew)]
    if not kinds:
        return []
    instants = sorted(round(draw.uniform(begin, end), 3) for _ in range(count))
    return [(instant, draw_fault(draw, nodes, draw.choice(kinds))) for instant in instants]


def draw_fault(draw: Random, nodes: Nodes, kind: type[Fault]) -> Fault:
    """Draw a fault of the given kind, with its nodes and its duration."""
    # Log-uniform: as many between 0.01 s and 0.1 s as between 1 s and 10 s.
    seconds = round(SHORT * (LONG / SHORT) ** draw.random(), 3)
    names = draw.sample(nodes, len(nodes))
    if kind is Partition:
        size = draw.randint(1, len(nodes) - 1)
        return Partition(tuple(sorted(names[:size])), tuple(sorted(names[size:])), seconds)
    if kind is OneWay:
        return OneWay(names[0], names[1], seconds)
    if kind is Break:
        return Break(names[0], names[1])
    if kind is ClockSkew:
        off = draw.choice((-SKEW, SKEW, draw.uniform(-SKEW, SKEW)))
        return ClockSkew(names[0], round(1 + off, 6), seconds)
    if kind is Busy:
        return Busy(names[0], seconds)
    return Pause(names[0], seconds) if kind is Pause else Crash(names[0], seconds)


def check_fault(fault: Any, nodes: Nodes) -> None:
    if not isinstance(fault, Fault):
        raise BadArgument(f"{shown(fault)} is not a fault; expected one of otpy.testing.faults")
    match fault:
        case Partition(left, right):
            concerned = (*checked_side(left), *checked_side(right))
        case OneWay(source, target) | Break(source, target):
            concerned = (source, target)
        case Pause(node) | Busy(node) | Crash(node) | ClockSkew(node):
            concerned = (node,)
    check_nodes(repr(fault), concerned, nodes)
    if not isinstance(fault, Break) and not (is_seconds(fault.seconds) and fault.seconds != INF):
        raise BadArgument(f"{shown(fault)}: expected a number of seconds that is not negative")
    if isinstance(fault, ClockSkew) and not (is_seconds(fault.rate) and 0 < fault.rate < INF):
        raise BadArgument(f"{shown(fault)}: expected a rate above 0")


def checked_side(side: Any) -> tuple[str, ...]:
    if isinstance(side, str) or not isinstance(side, Iterable):
        raise BadArgument(f"{shown(side)}: expected a side, such as ('a@sim',)")
    found = tuple(cast("Iterable[str]", side))
    if not found:
        raise BadArgument("a side without a node: expected one or more on each")
    return found


def check_nodes(what: str, concerned: tuple[str, ...], nodes: Nodes) -> None:
    for name in concerned:
        if name not in nodes:
            raise BadArgument(
                f"{what}: there is no node {shown(name)}; expected of {', '.join(nodes)}"
            )
    if len(set(concerned)) < len(concerned):
        raise BadArgument(f"{what}: a node is listed twice")


def lasts(fault: Fault) -> float:
    """Return the seconds until a fault is over."""
    return 0.0 if isinstance(fault, Break) else in_seconds(fault.seconds)
