"""Warns of rows whose class no node has, and removes test rows that ``prover.py`` has left.

A class may be imported late, so a node checks only after a while, or when it stops. It warns if no
member has the class of a row, and one of these holds:

- The class's module is already loaded, or cannot be found.
- The program uses a class of the same name that has no rows, which suggests a move.
- The program is ending, and has used any class that has no rows, which suggests a rename.
"""

import atexit
import os
import sys
import threading
from contextlib import suppress
from glob import glob
from importlib.util import find_spec
from pathlib import Path

from otpy import erpc, process
from otpy.distribution.codec import DecodeError, function_of
from otpy.horde._key.horde import LocalHorde
from otpy.horde._storage.browsing import first_rows
from otpy.horde._storage.proof_rows import remove_leftovers
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.scripts import MAIN, owner_marks
from otpy.horde._storage.table import Table
from otpy.terms.errors import ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.reasons import Crash

INTERVAL = 10.0  # seconds before the first check, and between two checks
ANSWER_TIMEOUT = 5.0  # seconds in which a member must say whether it has a class
EXIT_WAIT = 0.5  # seconds that an exiting script waits for the first query of stored classes


class StrayRows:
    """Looks for unused rows in the table of one horde."""

    def __init__(self, horde: LocalHorde) -> None:
        self.horde = horde
        self.names = horde.storage.names
        # The names of the classes that had rows when the horde started. Each value is the ``tag``
        # column of one example row.
        self.stored: dict[str, str] | None = None
        self.known: set[str] = set()
        self.has_tried = threading.Event()

    def start(self) -> None:
        """Start the background process that checks the rows, if the horde has a table."""
        if (queue := self.horde.storage.queue) is not None:
            if not self.horde.node.simulated:
                atexit.register(self._at_exit)
            self.horde.node.make("green", self._run, (queue,)).start()

    def finish(self) -> None:
        """Warn of rows whose class is unknown, as a final check when the node stops.

        The check is skipped if the horde has other members, because they may have the class.
        """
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
                with suppress(StoreError):  # the waker already reports database outages
                    queue.query(self._visit)
                self.has_tried.set()
                with suppress(ReceiveTimeout):
                    process.receive(Down, timeout=INTERVAL)
                    return
                if self.horde.is_leaving:
                    return  # leave the database to the last saves of the stopping keys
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
            # The stored name can be imported here, so the class must have moved to another module,
            # from which the old module imports it. Do not ask the other nodes, because they would
            # find the old name in the same way.
            return False
        nodes = [one.node for one in self.horde.members()[1:]]
        answers = erpc.multicall(nodes, function_of, name, timeout=ANSWER_TIMEOUT, green=True)
        return not all(isinstance(value, Crash) for _, value in answers)

    def _warn(self, name: str) -> None:
        self.names.warn(
            "rows_of_unknown_class",
            name,
            f"has stored keys of {name.replace(':', '.')}, but none of its nodes has that class. "
            f'If you have renamed or moved it, put @formerly("{name}") above the class, or its '
            "servers begin again with new states. Otherwise import the class when the program "
            "starts. If you delete its rows from otpy_keys instead, their states, alarms and "
            "tasks are lost for good",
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
    return any(os.path.isdir(x) or glob(f"{x.name}.*", root_dir=x.parent) for x in paths)
