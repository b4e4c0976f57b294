"""The dynamic supervisors of hordes on one node: the data that all its processes may read."""

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal
from weakref import WeakValueDictionary

from otpy.horde._choosing import Function
from otpy.horde._key_queue import StoreQueue
from otpy.horde._key_table import Table
from otpy.horde._machines.key_rows import KeyRows, Moved
from otpy.horde._machines.liveness import Liveness
from otpy.horde._machines.shards import Directory
from otpy.horde._machines.supervisor import Children, Distribution
from otpy.horde._outdated import HordeReplica
from otpy.horde._tenure import Tenure
from otpy.runtime.node import Node
from otpy.runtime.process_state import Process
from otpy.terms.defaults import NET_TICKTIME
from otpy.terms.errors import NotRegistered
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy.horde._key_alarms import Waker

LOCATOR = "otpy_horde_locator"
STORE_CONCURRENCY = 16  # calls of ``load_state`` and ``save_state`` that run at a time
NOT_READABLE = "not_readable"  # begins the reason if a node has not loaded a child's module
Name = str | type


@dataclass(frozen=True, slots=True)
class Options:
    """The checked options of a dynamic supervisor."""

    name: Name
    max_restarts: int
    max_seconds: float
    max_children: int | None
    takeover_after: float
    redistribution: Literal["passive", "active"]
    distribution: Literal["hash", "least_loaded"] | Function
    quorum: tuple[str, ...] | None = None
    net_ticktime: float = NET_TICKTIME
    backoff: Any = None
    idle_timeout: float | None = None
    save_interval: float | None = None
    limit_moves: bool = True
    distribute_moves: bool = True
    hand_off_timeout: float | None = None
    table: Table | None = field(default=None, repr=False)
    store_concurrency: int = STORE_CONCURRENCY
    max_running_keys: int | None = None


class Horde:
    """The data of a supervisor that its server shares with the processes of the node."""

    def __init__(self, options: Options, me: Process) -> None:
        self.options = options
        self.pid = me.pid
        name = local_key(options.name)
        self.replica = HordeReplica(me, name, f"the horde {name}")
        given = options.distribution if options.distribute_moves else "hash"
        distribution: Distribution = "function" if callable(given) else given
        room = options.max_children if options.limit_moves else None
        self.children = Children(self.replica.map, me.pid, distribution, room)
        self.liveness = Liveness(
            self.replica.exchange, options.takeover_after, options.quorum, options.net_ticktime
        )
        # The keys on this node that have no entry: see ``_key_host.py``.
        self.keys = keys = dict[bytes, Tenure]()
        self.resting = resting = OrderedDict[bytes, Moved]()
        self.directory = Directory(
            me.pid, self.replica.map, lambda: [*keys, *resting], self.liveness.timeout
        )
        self.rows = KeyRows(self.replica.map)
        self.has_keys = False  # True once any node may have such a key
        self.store = StoreQueue(me, options.table, options.store_concurrency)
        self.waker: Waker | None = None
        self.checked_states: dict[type, int] = {}  # how many keys' states were encoded as a test

    def members(self) -> list[Pid]:
        """Return the servers within reach, this one included."""
        return self.liveness.members()

    def able(self) -> list[Pid]:
        """Return the servers that take children."""
        return self.children.able(self.members())

    def first_owner(self, spec: bytes, able: list[Pid]) -> Pid | None:
        """Return the server that a built-in distribution chooses for a new child."""
        return self.children.best(spec, able, self.options.distribution == "least_loaded")

    def server_for(self, identity: bytes) -> Pid:
        """Return the server that is the first to ask for the process of a key."""
        is_known_here = identity in self.keys or self.children.is_listed(identity)
        return self.pid if is_known_here else self.directory.owner(identity) or self.pid

    def away(self, now: float) -> list[str]:
        """Return the nodes whose servers are out of reach, and may still count as running."""
        away, timeout = self.replica.exchange.away.copy(), self.liveness.timeout
        return [pid.node for pid, (_, since) in away.items() if now - since < timeout]


class Hordes:
    """The dynamic supervisors of hordes on one node."""

    def __init__(self) -> None:
        self.table: WeakValueDictionary[str, Horde] = WeakValueDictionary()


def find(node: Node, name: Name) -> Horde:
    """Return the supervisor with this name. Raises ``NotRegistered``."""
    found = node.own(Hordes).table.get(name if type(name) is str else local_key(name))
    if found is None or found.pid not in node.procs:
        raise NotRegistered(f"unknown horde.dynamic_supervisor: {shown(name)}")
    return found
