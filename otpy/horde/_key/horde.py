"""A horde with its keys on one node: the data that all processes of the node may read."""

from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, field
from math import inf
from weakref import WeakValueDictionary

from otpy._crdt._machines.replicated_map import Key
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock
from otpy.horde._children.member import Member, Name, Options
from otpy.horde._key._machines.key_records import KeyRecords, Moved
from otpy.horde._key.local_key import LocalKey
from otpy.horde._members._machines.liveness import TAKEOVER_AFTER
from otpy.horde._routing._machines.directory import Directory
from otpy.horde._routing.key_values import is_identity
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.shared import Storage
from otpy.horde._storage.table import Table
from otpy.horde._tasks.runner import TaskRunner
from otpy.terms.errors import NotRegistered
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

LONGEST_VALIDITY = 1.0  # maximum seconds for which a row check is valid with ``save_interval``
MOST_SUGGESTED = 5  # the maximum number of other hordes that the error for an unknown one names


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyOptions:
    """The checked options of a dynamic supervisor that apply only to keys."""

    idle_timeout: float | None
    save_interval: float | None
    share_saves: bool
    table: Table | None = field(repr=False)
    store_concurrency: int
    max_running_keys: int | None
    recover_keys: bool
    check_rows: bool
    max_running_tasks: int

    @property
    def check_validity(self) -> float:
        """The seconds for which a key need not check its row again."""
        return min(self.save_interval or 0.0, LONGEST_VALIDITY) if self.check_rows else inf


class LocalHorde(Member):
    def __init__(self, options: Options, key_options: KeyOptions, me: Process) -> None:
        super().__init__(options, me, is_identity)
        self.key_options = key_options
        # The keys on this node that have no entry in the replicated map; see ``_hosting/host.py``.
        self.keys = keys = dict[bytes, LocalKey]()
        self.local_keys: dict[Key, LocalKey] = {}  # all keys on this node, with or without an entry
        self.resting = resting = OrderedDict[bytes, Moved]()
        self.directory = Directory(
            me.pid, self.replica.map, lambda: [*keys, *resting], self.liveness.timeout
        )
        self.records = KeyRecords(self.replica.map)
        # True once any node may have a key without an entry in the replicated map.
        self.has_keys = False
        self.places_each_key = options.distribution != "hash" or options.max_children is not None
        self.is_stranded = False  # True while no node that ``set_members`` names is within reach
        self.storage = Storage(
            me,
            self.liveness,
            key_options.table,
            key_options.store_concurrency,
            key_options.check_validity,
        )
        # The nodes on which this horde uses a different database, or one not compared yet.
        self.barred: set[str] = set()
        self.task_runner = TaskRunner(me.node, me.pid, self.name, key_options.max_running_tasks)
        # The keys that have saved their first row, or whose ``has_timer`` has changed.
        self.changed_keys: deque[bytes] = deque()
        # For each class, how many states have been test-encoded to check that they are sendable.
        self.checked_states = Counter[type]()
        self.watched: dict[Pid, None] = {}  # the keys at which calls of ``horde.watch`` wait
        self.task_replies_lock = RLock()

    @property
    def needs_entries(self) -> bool:
        return self.places_each_key or self.is_stranded

    @property
    def takes_over_at_exit(self) -> bool:
        """True if the horde does not wait for a node whose OS process is known to have ended.

        That node's last save may still commit after the takeover, so each reply must wait for a
        save or a check of the row. A longer ``takeover_after`` shows that the user wants a wait.
        """
        keys, options = self.key_options, self.options
        checks_each_reply = keys.table is not None and keys.check_validity == 0
        wants_wait = options.quorum is not None or options.takeover_after > TAKEOVER_AFTER
        return checks_each_reply and not wants_wait

    @property
    def takes_questions(self) -> bool:
        return not self.is_leaving and self.pid in self.node.procs

    def server_for(self, identity: bytes) -> Pid:
        self.has_keys = True  # a listing right after this request must ask the other nodes too
        is_known_here = identity in self.keys or self.children.is_listed(identity)
        return self.pid if is_known_here else self.directory.owner(identity) or self.pid


class Hordes:
    def __init__(self) -> None:
        self.by_name: WeakValueDictionary[str, LocalHorde] = WeakValueDictionary()
        # Whether each horde has a database, by name; stopped hordes stay listed.
        self.has_table: dict[str, bool] = {}


def row_names(node: Node, horde: str) -> RowNames:
    """Return the names of a horde's classes, even if this node does not run the horde."""
    hosted = node.own(Hordes).by_name.get(horde)
    return RowNames(horde) if hosted is None else hosted.storage.names


def find(node: Node, name: Name) -> LocalHorde:
    """Return the supervisor with this name. Raises ``NotRegistered``."""
    found = node.own(Hordes).by_name.get(name if type(name) is str else local_key(name))
    if found is None or found.pid not in node.procs:
        raise NotRegistered(
            f"unknown horde.dynamic_supervisor: {shown(name)}; no horde of that name runs here. "
            + _advice(node, name)
        )
    return found


def _advice(node: Node, name: Name) -> str:
    advice = f"To run it, add horde.child_spec(name={shown(name)}, ...) to your children"
    if others := [one for one in list(node.own(Hordes).has_table) if one != local_key(name)]:
        advice = f"Did you mean {' or '.join(map(shown, others[:MOST_SUGGESTED]))}? {advice}"
    if node.router is not None:
        return advice
    return (
        f"{advice}. If another program runs it, join that program's cluster first: in a Django "
        "shell or command, use `with otpy.django.connected():`, and in a script, use "
        '`with otpy.start_node("script@127.0.0.1") as node, node.attached():`. If the program '
        'has OTPY_CLUSTER, write start_node("script", cluster=URL)'
    )
