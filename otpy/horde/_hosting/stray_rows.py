"""The upkeep of rows that no key uses: those of unknown classes, and those that proofs have left.

A class may be imported late, so a node judges only after a while, or when it ends. It warns if no
member has the class, and

- its module is loaded, or cannot be found; or
- a class without rows is in use, which has the same name; or
- the program ends, and has used any class without rows.
"""

import atexit
import sys
import threading
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from otpy import erpc, process
from otpy.distribution.codec import DecodeError, function_of
from otpy.horde._hosting.horde import Horde
from otpy.horde._storage.browsing import first_rows
from otpy.horde._storage.proof_rows import remove_leftovers
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.scripts import MAIN, owner_marks
from otpy.horde._storage.table import Table
from otpy.terms.errors import ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.reasons import Crash

INTERVAL = 10.0  # seconds until the first judgement, and between two rounds
ANSWER_TIMEOUT = 5.0  # seconds in which a member must say whether it has a class
EXIT_WAIT = 0.5  # seconds for which a short script waits for the list of classes


class StrayRows:
    """The upkeep of one horde on one node."""

    def __init__(self, horde: Horde) -> None:
        self.horde = horde
        self.names = horde.storage.names
        self.stored: dict[str, str] | None = None  # the classes at the start, each with a tag
        self.known: set[str] = set()
        self.has_tried = threading.Event()

    def start(self) -> None:
        """Start the process, if the horde has a table."""
        if (queue := self.horde.storage.queue) is not None:
            if not self.horde.node.simulated:
                atexit.register(self._at_exit)
            self.horde.node.make("green", self._run, (queue,)).start()

    def finish(self) -> None:
        """Judge for the last time, unless other nodes may have the classes."""
        if self.horde.children.joined.keys() <= {self.horde.pid}:
            for name in self._suspects(is_last=True):
                self._warn(name)

    def _at_exit(self) -> None:
        if self.names.classes:
            self.has_tried.wait(EXIT_WAIT)
        self.finish()

    def _run(self, queue: TableQueue) -> None:
        process.monitor(self.horde.pid)
        try:
            while True:
                with suppress(StoreError):  # the waker reports an outage
                    queue.query(self._visit)
                self.has_tried.set()
                with suppress(ReceiveTimeout):
                    process.receive(Down, timeout=INTERVAL)
                    return
                if self.horde.is_leaving:
                    return  # the last saves of thousands of keys may be waiting for the queue
                for name in self._suspects(is_last=False):
                    if self._may_be_elsewhere(name):
                        self.known.add(name)
                    else:
                        self._warn(name)
        finally:
            atexit.unregister(self._at_exit)

    def _visit(self, table: Table) -> None:
        if self.stored is None:
            self.stored = {row.name(): row.tag for row in first_rows(table) if row.name()}
        remove_leftovers(table, self.horde.node.clock.wall())

    def _suspects(self, is_last: bool) -> list[str]:
        stored = self.stored or {}
        used = [one.names for one in list(self.names.classes.values())]
        new = {names[0].partition(":")[2] for names in used if stored.keys().isdisjoint(names)}
        suspects: list[str] = []
        for name in sorted(stored.keys() - self.known - self.names.warned):
            module, _, qualname = name.partition(":")
            is_loaded = module in sys.modules or module in (*MAIN, *self.names.script)
            if self.names.class_of(name, owner_marks(stored[name])) is not None:
                self.known.add(name)
            elif is_loaded or qualname in new or (is_last and new) or not _may_exist(module):
                suspects.append(name)
        return suspects

    def _may_be_elsewhere(self, name: str) -> bool:
        with suppress(DecodeError):
            function_of(name)
            return False  # the old module imports the class from its new one, as it will there
        nodes = [one.node for one in self.horde.members()[1:]]
        answers = erpc.multicall(nodes, function_of, name, timeout=ANSWER_TIMEOUT, green=True)
        return not all(isinstance(value, Crash) for _, value in answers)

    def _warn(self, name: str) -> None:
        self.names.warn(
            name,
            f"has stored keys of {name.replace(':', '.')}, but none of its nodes has that class. "
            f'If you have renamed or moved it, put @formerly("{name}") above it, or its keys '
            "begin again with new states. Otherwise import it. If you delete its rows from "
            "otpy_keys instead, their states, alarms and tasks are lost for good",
        )


def _may_exist(module: str) -> bool:
    """Return whether an import might find a module. This runs none of its code."""
    top, *parts = module.split(".")
    try:
        spec = find_spec(top)
    except (ImportError, ValueError):
        return False
    if spec is None or not parts:
        return spec is not None
    paths = [Path(folder, *parts) for folder in spec.submodule_search_locations or ()]
    return any(x.is_dir() or any(x.parent.glob(f"{x.name}.*")) for x in paths)
