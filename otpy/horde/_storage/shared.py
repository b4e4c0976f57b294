"""The access to storage that all durable servers of one horde share on one node."""

from math import inf

from otpy._inspection.answers import Subjects
from otpy._runtime.process_state import Process
from otpy.horde._children.outage_log import OutageLogs
from otpy.horde._members._machines.liveness import Liveness
from otpy.horde._routing.key_values import KeyedChild, has_callbacks
from otpy.horde._storage.admission import RowAdmission
from otpy.horde._storage.callback_store import CallbackStore
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.row_checks import RowChecks
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.store import Store
from otpy.horde._storage.table import Table
from otpy.horde._storage.table_store import TableStore
from otpy.horde._storage.turns import Turns
from otpy.terms.errors import StoreRefused


class Storage:
    def __init__(
        self,
        server: Process,
        liveness: Liveness,
        table: Table | None,
        concurrency: int,
        check_validity: float,
    ) -> None:
        self.liveness = liveness
        self.note_time = server.node.own(Subjects).time
        self.now = server.node.clock.now
        self.queue = None if table is None else TableQueue(server, table, concurrency)
        if self.queue is not None:
            server.node.own(OutageLogs).by_horde[self.queue.table.horde] = self.queue.outage_log
        self.checks = None if self.queue is None else RowChecks(self.queue, check_validity)
        self.turns = Turns(concurrency, self.now)
        self.names = RowNames("" if table is None else table.horde)
        self.admission = RowAdmission(self.names)
        self.saved_at = -inf  # when any server of the horde last saved successfully
        # The time of the last successful ``save_state`` callback. ``saved_at`` cannot serve for
        # this, because the callbacks may use a different database than the horde's table.
        self.callback_saved_at = -inf

    def store_of(self, child: KeyedChild, identity: bytes) -> Store | None:
        if has_callbacks(child[0]):
            return CallbackStore(self.turns, self.liveness, child)
        if self.checks is None:
            return None
        return TableStore(self.checks, child, identity, self.admission)

    def has_row(self, identity: bytes) -> bool:
        """Return whether a server has a row, even an unreadable one. Raises ``StoreError``."""
        if self.queue is None:
            return False
        try:
            return bool(self.queue.query(lambda table: self.admission.rows_of(table, identity)))
        except StoreRefused:
            # Let the server try to start, so that its start reports the refusal.
            return True

    def close(self) -> None:
        if self.queue is not None:
            self.queue.close()
