"""How many jobs may run at once on a node.

Each queue has a limit in each ``Cron``. In a queue that the option ``queues`` does not list, each
function has a limit too, which all ``Cron`` processes of the node share.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from otpy._runtime._current import current
from otpy._system.thread_locks import RLock
from otpy.cron._entry import Entry
from otpy.cron._functions import function_of
from otpy.cron._machines.slots import Function, Limit, Terms

QUEUE_LIMIT = 100  # for a queue that is not listed
# A job often holds a database connection, and PostgreSQL allows 100 for all nodes together.
FUNCTION_LIMIT = 10


class LimitsOfNode:
    """The limits of each ``Cron`` process of a node."""

    def __init__(self) -> None:
        self.lock = RLock()
        self.members: list[Limits] = []

    def living(self) -> list["Limits"]:
        """Return the limits of the processes that have not ended. Call this with the lock."""
        self.members = [one for one in self.members if one.owner.alive]
        return self.members


class Limits:
    """Counts the jobs of the calling ``Cron`` process. ``listed`` is its option ``queues``."""

    def __init__(self, listed: Mapping[str, int]) -> None:
        self.owner = current()
        self.running = Counter[Limit]()
        self.awaited: Collection[Limit] = ()  # the limits under which slots of this ``Cron`` wait
        self._listed = listed
        self._known: dict[Limit, None] = {}
        self._shared = self.owner.node.own(LimitsOfNode)
        with self._shared.lock:
            self._shared.living().append(self)

    def add(self, entry: Entry) -> Terms:
        """Register the limits that apply to an entry, and return the entry's terms."""
        terms = entry.terms
        if entry.queue not in self._listed:
            terms = replace(terms, function=function_of(entry.job))
        self._known.update(dict.fromkeys(terms.limits))
        return terms

    def room(self) -> dict[Limit, int]:
        """Return how many more jobs may run under each limit."""
        with self._shared.lock:
            others = list(one for one in self._shared.living() if one is not self)
            return dict((limit, self._room(limit, others)) for limit in self._known)

    def _room(self, limit: Limit, others: list["Limits"]) -> int:
        own = self.running[limit]
        if not isinstance(limit, Function):
            return self._listed.get(limit, QUEUE_LIMIT) - own
        room = FUNCTION_LIMIT - own
        for other in others:
            if other.running[limit]:
                room -= other.running[limit]
            elif own and limit in other.awaited:
                room -= 1  # otherwise that ``Cron`` would wait for this one's whole backlog
        return max(0, room)

    def take(self, limits: Collection[Limit]) -> bool:
        """Count a job. Return False if another ``Cron`` has taken its place since ``room``."""
        with self._shared.lock:
            members = self._shared.living()
            for limit in limits:
                running = sum(one.running[limit] for one in members)
                if isinstance(limit, Function) and running >= FUNCTION_LIMIT:
                    return False
            self.running.update(limits)
            return True

    def free(self, limits: Iterable[Limit]) -> None:
        """Stop counting a job."""
        with self._shared.lock:
            self.running.subtract(limits)
