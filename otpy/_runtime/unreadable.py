"""Values of other nodes that this node cannot read yet, in otpy's own servers.

The usual cause is a class whose module has not been imported, or that only another release of the
program has. A server that must not miss the rest of a message asks for ``UnreadMessage`` with
``accept_unread``. It keeps what it cannot read in an ``Unread``, and tries again every second.
"""

import logging
from collections.abc import Callable, Hashable
from itertools import islice
from typing import TYPE_CHECKING, Any
from weakref import WeakValueDictionary

from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._system.thread_locks import RLock
from otpy.terms.messages import Notice
from otpy.terms.pid import Pid, Ref

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.mesh")
RETRY_INTERVAL = 1.0  # seconds between two attempts to read a value
CAUSES_AT_ONCE = 100  # causes that one attempt checks


class UnreadMessage(Notice):
    """A message of the node ``peer`` to ``dest``, which cannot be read for the reason ``why``.

    ``read()`` returns it with gaps (``terms/gaps.py``). It may run code of the values' classes.
    """

    __slots__ = ("dest", "peer", "read", "why")

    def __init__(self, dest: Any, peer: str, why: str, read: Callable[[], Any]) -> None:
        self.dest = dest
        self.peer = peer
        self.why = why
        self.read = read

    def __repr__(self) -> str:
        return f"an unreadable message of {self.peer}"

    def drop(self, node: "Node") -> None:
        LOG.error("%s: message of %s: %s", node.name, self.peer, self.why)


class Acceptors:
    """The processes and aliases of a node that get ``UnreadMessage``."""

    def __init__(self) -> None:
        self.table: WeakValueDictionary[Pid | Ref, Any] = WeakValueDictionary()


def accept_unread(node: "Node", dest: Pid | Ref, owner: object) -> None:
    """Deliver unreadable messages to a process or an alias, for as long as ``owner`` exists."""
    node.own(Acceptors).table[dest] = owner


class Unread[K: Hashable]:
    """Items that wait until this node can read their values. Any thread may add one.

    While there are any, ``problem`` is reported with ``text``, their number and a cause.
    """

    def __init__(self, problem: Problem, text: str, level: int = logging.WARNING) -> None:
        self.problem = problem
        self.text = text
        self.level = level
        self.causes: dict[K, str] = {}
        self.by_cause: dict[str, dict[K, None]] = {}
        self._lock = RLock()

    def __len__(self) -> int:
        return len(self.causes)

    def __contains__(self, item: K) -> bool:
        return item in self.causes

    def add(self, item: K, why: str) -> None:
        with self._lock:
            first = not self.causes
            self.discard(item)
            self.causes[item] = why
            self.by_cause.setdefault(why, {})[item] = None
        if first:
            self.report()

    def discard(self, item: K) -> None:
        with self._lock:
            why = self.causes.pop(item, None)
            if why is not None:
                del self.by_cause[why][item]
                if not self.by_cause[why]:
                    del self.by_cause[why]

    def retry(self, read: Callable[[K], str | None], most: int | None = None) -> list[K]:
        """Remove and return the items for which ``read`` returns None instead of a cause.

        While one item fails as before, the others with that cause are not tried. So an attempt
        costs little, however many items wait. ``most`` limits the number of items returned.
        """
        done: list[K] = []
        with self._lock:
            causes = list(islice(self.by_cause, CAUSES_AT_ONCE))
        for cause in causes:
            while len(done) != most and (found := self._first(cause)):
                why = read(found[0])
                if why == cause:
                    self._to_end(cause)
                    break
                if why is None:
                    self.discard(found[0])
                    done += found
                else:
                    self.add(found[0], why)
        self.report()
        return done

    def _first(self, cause: str) -> list[K]:
        with self._lock:
            return list(islice(self.by_cause.get(cause, ()), 1))

    def _to_end(self, cause: str) -> None:
        with self._lock:
            if cause in self.by_cause:
                self.by_cause[cause] = self.by_cause.pop(cause)

    def report(self) -> None:
        with self._lock:
            why = next(iter(self.causes.values()), None)
        if why is None:
            self.problem.clear()
        else:
            self.problem.report(f"{self.text} ({len(self)} now): {why}", self.level)
