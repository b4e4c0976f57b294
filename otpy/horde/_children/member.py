"""One node's part of a dynamic supervisor: the data that all processes of the node may read."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from otpy._crdt._machines.replicated_map import Key
from otpy._runtime.process_state import Process
from otpy.horde._children._machines.supervisor import Children, Distribution
from otpy.horde._children.choosing import Function
from otpy.horde._members._machines.liveness import CHILDREN_TIMEOUT, Liveness
from otpy.horde._members.same_store import StoreReplica
from otpy.terms.names import local_key
from otpy.terms.pid import Pid

# The first element of the reason if a start fails because the node lacks the child's module.
NOT_READABLE = "not_readable"
Name = str | type


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The checked options of a dynamic supervisor that apply to all children."""

    name: Name
    max_restarts: int
    max_seconds: float
    max_children: int | None
    takeover_after: float
    redistribution: Literal["passive", "active"]
    distribution: Literal["hash", "least_loaded"] | Function
    quorum: tuple[str, ...] | None
    net_ticktime: float
    backoff: Any
    limit_moves: bool
    distribute_moves: bool
    hand_off_timeout: float | None

    @property
    def longest_stop(self) -> float | None:
        """The seconds for a child to stop after its supervisor was killed."""
        return None if self.quorum is None else CHILDREN_TIMEOUT


class Member:
    """The data that a supervisor shares with its node. ``Children`` explains ``is_on_demand``."""

    def __init__(self, options: Options, me: Process, is_on_demand: Callable[[Key], bool]) -> None:
        self.options = options
        self.pid = me.pid
        self.node = me.node
        self.name = local_key(options.name)
        self.replica = StoreReplica(me, self.name, f"the horde {self.name}")
        given = options.distribution if options.distribute_moves else "hash"
        distribution: Distribution = "function" if callable(given) else given
        room = options.max_children if options.limit_moves else None
        self.children = Children(self.replica.map, me.pid, distribution, room, is_on_demand)
        self.liveness = Liveness(
            self.replica.exchange, options.takeover_after, options.quorum, options.net_ticktime
        )

    @property
    def is_leaving(self) -> bool:
        return self.pid in self.children.leaving

    def members(self) -> list[Pid]:
        return self.liveness.members()

    def able(self) -> list[Pid]:
        return self.children.able(self.members())

    def first_owner(self, spec: bytes, able: list[Pid]) -> Pid | None:
        return self.children.best(spec, able, self.options.distribution == "least_loaded")
