"""The snapshots and checkpoints that an applier takes of its state."""

import logging
from typing import TYPE_CHECKING

from otpy import gen_server
from otpy._distribution.codec import shares_objects
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy.ra._applier_messages import Taken
from otpy.ra._checkpoints import MAX_CHECKPOINTS
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.user_machine import Checkpoint, MachineEffect, ReleaseCursor
from otpy.terms.texts import text_of

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

LOG = logger("otpy.ra")


class Copies:
    def __init__(self, applying: "Applying") -> None:
        self.applying, self.replicated, self.node = applying, applying.replicated, applying.node
        self.cluster, self.uid = applying.cluster, applying.uid
        self.checkpoints = applying.checkpoints
        self.covered = 0  # the last entry that a snapshot or checkpoint covers
        self.weight = 0  # bytes of the commands that count towards the next ``copy_state``
        self.due = 0  # the index from which on that copy is due, whatever they weigh
        self.wanted: set[type[MachineEffect]] = set()  # the copies that the machine has asked for
        self.cursor = 0  # the greatest index of a ``ReleaseCursor``

    def count_from(self, index: int, weight: int = 0) -> None:
        """Begin to count towards the next copy at an entry, after which ``weight`` is applied."""
        entries = self.applying.snapshot_entries
        self.due, self.weight = (index // entries + 1) * entries, weight

    def copy_state(self) -> None:
        if self.replicated.machine.keeps_log:
            self.take_checkpoint()
        else:
            self.take_snapshot()

    def copy_as_wanted(self) -> None:
        """Take the copies that the machine has asked for, one for many requests."""
        if ReleaseCursor in self.wanted:
            self.take_snapshot()
        elif Checkpoint in self.wanted:
            self.take_checkpoint()
        self.wanted.clear()
        if self.cursor:
            self.release(self.cursor)
            self.cursor = 0

    def saved(self) -> bytes | None:
        """Return a copy of everything; None if it cannot be encoded, or is not to be kept."""
        applying = self.applying
        if applying.diverged or applying.unread is not None or applying.replays.expected:
            return None
        try:
            data = self.replicated.save()
        except Exception as error:  # noqa: BLE001 - the class of a value may raise anything
            self.report_unstorable(error)
            return None
        self.report_unstorable(None)
        self.report_shared()
        applying.replays.note_copy()
        return data

    def report_shared(self) -> None:
        """Report it if the copy that was just made has two objects where the state has one."""
        problem = Problem(self.node, LOG, "raft_shared_objects", self.cluster)
        if self.replicated.format == 1 and shares_objects(self.replicated.state):
            problem.report(
                f"The state of the Raft cluster {self.cluster!r} holds one object in several "
                "places. In format 1, a restart makes separate objects of it, so the members' "
                "states may come to differ. Start all members, and the cluster gets format 2"
            )
        else:
            problem.clear()

    def report_unstorable(self, error: Exception | None) -> None:
        problem = Problem(self.node, LOG, "raft_unstorable", self.cluster)
        if error is None:
            problem.clear()
        else:
            problem.report(
                f"{self.cluster}: the state after the entry {self.replicated.index} cannot be "
                f"stored, so the log grows: {text_of(error)}",
                logging.ERROR,
            )

    def take_snapshot(self) -> None:
        """Give the member a copy of the state, which replaces the log up to here."""
        self.count_from(self.replicated.index)
        data = self.saved()
        if data is not None:
            self.covered = self.replicated.index
            gen_server.cast(self.applying.member, Taken(self.covered, data))
            self.forget(self.covered)

    def take_checkpoint(self, again: bool = False) -> None:
        """Write a copy of the state beside the log; ``again``: even if there is one already."""
        index = self.replicated.index
        if self.replicated.machine.keeps_log:  # for other machines only a snapshot counts
            self.count_from(index)
        if index <= self.covered and not again:
            return
        data = self.saved()
        if data is not None:
            one = Snapshot(index, self.applying.term, self.applying.members, data)
            most = MAX_CHECKPOINTS if self.replicated.machine.keeps_log else 1
            try:
                self.checkpoints.keep(self.cluster, self.uid, one, most)
                self.covered = index
            except OSError as error:  # a full disk: the log has it all
                LOG.warning("%s: no checkpoint at %d: %s", self.cluster, index, error)

    def release(self, cursor: int) -> None:
        found = self.checkpoints.latest(self.cluster, self.uid, cursor)
        if found is not None:
            gen_server.cast(self.applying.member, Taken(found.index, found.data))
            self.forget(found.index)

    def forget(self, index: int) -> None:
        try:
            self.checkpoints.forget(self.cluster, index)
        except OSError as error:
            LOG.warning("%s: a checkpoint remains: %s", self.cluster, error)
