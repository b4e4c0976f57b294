"""The process that starts stored keys for their alarms and tasks.

A key that runs has a timer for its alarm. For stopped keys, each node asks the table once a second
which rows are nearly due, and takes care of its share of those keys. It also takes care of any row
that stays due, because another node may lack the class or the database.

A key whose due tasks are all subject to the node's concurrency limits is not started at once. The
waker puts it into the queues of ``_tasks/room.py``, and starts it when a place is held for it, or
when its next alarm or timer is due. Such rows stay due in the table. So while there is a backlog, a
poll reads only the rows that have just become due or need attention, and a *sweep* through all due
rows is rare.
"""

import logging
from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import batched
from math import inf
from operator import methodcaller

from otpy import process
from otpy._runtime.problems import Problem
from otpy.horde._hosting.table_watch import TableWatch
from otpy.horde._hosting.waking import Waking, Wakings, plan_of
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.saving import LOG
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Due, is_outage
from otpy.horde._storage.table_store import TableStore
from otpy.terms.errors import ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

POLL_INTERVAL = 1.0  # seconds; a key starts up to this long before its alarm
PAGE = 200  # due rows that are read at a time
STATES = 50  # how many rows' states are loaded at a time; fewer, because states may be large
OTHERS_DELAY = 5.0  # seconds for which a due row is left to the node that owns its shard
MEETING_TIME = 5.0  # seconds that a new node waits to meet other members before it wakes keys
SWEEP_PAUSE = 10.0  # minimum seconds between two reads of all due rows during a backlog
SWEEP_PAUSE_PER_ROW = 0.002  # the pause grows by this many seconds for each due row


class Waker:
    def __init__(self, horde: LocalHorde) -> None:
        self.horde = horde
        self.node = horde.node
        self.clock = horde.node.clock
        self.room = horde.task_runner.room
        self.problem = Problem(self.node, LOG, "horde_alarms", horde.name, owner=horde.pid)
        self.failure: str | None = None
        self.has_outage = False  # True if ``failure`` concerns all hordes with this database
        self.waits_until = self.clock.now() + (0 if self.node.router is None else MEETING_TIME)
        self.pid: Pid | None = None
        self.watch = TableWatch(horde, self.waits_until, self._report)
        self.wakings = Wakings(horde)
        self.rows: dict[object, Waking] = {}  # the due rows, by their ids
        # Ids of known rows that ``_sweep`` has not found again yet.
        self.unseen: set[object] = set()
        # The keys that have stopped while an alarm or a saved task was due. The flag is True if the
        # key had a task that was waiting because of a concurrency limit.
        self.ended: deque[tuple[bytes, bool]] = deque()
        self.polls_at = -inf
        self.read_until = self.clock.wall()  # rows that were due before this have been read
        self.swept_at = -inf
        self.servers = self._servers()
        self.servers_since = -inf

    # Methods that the horde server calls.

    def start(self) -> None:
        queue = self.horde.storage.queue
        if queue is not None and self.pid not in self.node.procs and not self.horde.is_leaving:
            proc = self.node.make("green", self._run, (queue,))
            self.pid = proc.pid
            proc.start()

    def stop(self) -> None:
        """Kill the polling process and its pending starts, because the horde stops."""
        self.wakings.starts.close()
        if self.pid is not None:
            process.exit(self.pid, KILL)

    def key_ended(self, local: LocalKey) -> None:
        """Pass on a stopped key that is still due, because a poll may read only newer rows."""
        saving = local.saving
        if saving is None or not isinstance(saving.store, TableStore):
            return
        waiter = self.room.waiter(local.identity)
        has_waited = waiter is not None and not isinstance(waiter, Waking)
        self.room.leave(local.identity, waiter if has_waited else None)
        is_due = saving.life.gate.is_due(self.clock.wall())
        if is_due and not local.is_deleted and self.pid is not None:
            self.ended.append((saving.store.identity, has_waited))
            process.send(self.pid, "ended")

    # Reading the table.

    def _run(self, queue: TableQueue) -> None:
        process.monitor(self.horde.pid)
        process.spawn_link(self.watch.run, queue, green=True)
        while True:
            try:
                self._read_ended(queue)
                if self.clock.now() >= self.polls_at:
                    self._poll(queue)
            except StoreError as error:
                self.wakings.is_store_away = True
                # Read all due rows after the outage, because a delayed save may add a row whose due
                # time has long passed.
                self.swept_at = -inf
                self.polls_at = self.clock.now() + POLL_INTERVAL
                self.failure = f"cannot read its alarms: {error}"
                self.has_outage = is_outage(error)
                self._report()
            try:
                message = process.receive(timeout=max(0.0, self.polls_at - self.clock.now()))
            except ReceiveTimeout:
                self.polls_at = -inf
                continue
            if isinstance(message, Down):
                self.wakings.starts.close()
                process.exit("shutdown")

    def _poll(self, queue: TableQueue) -> None:
        now = self.clock.now()
        if (servers := self._servers()) != self.servers:
            self.servers = servers
            self.servers_since = now
            self.wakings.helped.clear()
            self.wakings.probes_at.clear()
        has_backlog = len(self.rows) > PAGE or any(x.is_waiting for x in self.rows.values())
        self.watch.has_backlog = has_backlog
        pause = max(SWEEP_PAUSE, len(self.rows) * SWEEP_PAUSE_PER_ROW) if has_backlog else 0.0
        # After a node has come or gone, keys change hands for a while. So the pause is short at
        # first, and doubles with each sweep.
        pause = min(pause, self.swept_at - self.servers_since) if self.swept_at > -inf else 0.0
        if now >= self.swept_at + pause and not self._is_meeting():
            self._sweep(queue)
        else:
            self._read_news(queue)
        self._catch_up(queue)
        failures = (
            f"cannot wake {one.due.text} for its alarm: {one.failure}"
            for one in self.rows.values()
            if one.failure is not None
        )
        self.failure = next(failures, None)
        self.has_outage = False
        self._report()

    def _servers(self) -> object:
        return {*self.horde.directory.servers}, {*self.horde.members()}

    def _is_meeting(self) -> bool:
        return self.clock.now() < self.waits_until and len(self.horde.members()) == 1

    def _sweep(self, queue: TableQueue) -> None:
        """Read all due rows. A long sweep also polls for rows that become due meanwhile."""
        self.unseen = {*self.rows}
        self.read_until = self.clock.wall()
        self.polls_at = self.clock.now() + POLL_INTERVAL
        for page in self._pages(queue, None):
            for waking in page:
                waking.own_sweeps = max(0, waking.own_sweeps - 1)
            # With a backlog, leave loading the rows' states to the next polls, because that takes
            # far longer than listing the rows.
            is_long = len(self.rows) > PAGE
            self._wake_due_keys(queue, [one for one in page if not (is_long and one.is_unread)])
            self._read_ended(queue)
            if is_long and self.clock.now() >= self.polls_at:
                self._read_news(queue)
        for id_ in self.unseen:
            self._forget(id_)
        self.swept_at = self.clock.now()
        self.polls_at = self.swept_at + POLL_INTERVAL

    def _read_news(self, queue: TableQueue) -> None:
        wall = self.clock.wall()
        # Overlap with the last poll, because a save takes a moment to become visible.
        since = min(wall, self.read_until) - POLL_INTERVAL
        for page in self._pages(queue, since):
            self._wake_due_keys(queue, page)
        self.read_until = wall
        self.polls_at = self.clock.now() + POLL_INTERVAL

    def _catch_up(self, queue: TableQueue) -> None:
        """Reread the due rows that still need action, stopping in time for the next poll."""
        until = self.clock.wall() + POLL_INTERVAL
        now = self.clock.now()
        rows = [one for one in self.rows.values() if one.rests_until <= until]
        rows = [one for one in rows if one.is_ready(now) and one.due.identity]
        timers = [one for one in rows if one.is_waiting]
        others = deque(one for one in rows if not one.is_waiting)
        self._read_wanted(queue, timers)
        while others:
            # Take rows from both ends of the backlog. Otherwise an alarm that became due during a
            # restart would have to wait for all older rows.
            for take in (others.pop, others.popleft):
                self._read_wanted(queue, [take() for _ in range(min(PAGE, len(others)))])
            self._read_ended(queue)
            if self.clock.now() >= self.polls_at:
                return

    def _read_wanted(self, queue: TableQueue, rows: list[Waking]) -> None:
        self._read_rows(queue, {one.due.identity: False for one in rows if self._is_wanted(one)})

    def _read_ended(self, queue: TableQueue) -> None:
        ended = dict(self.ended.popleft() for _ in range(len(self.ended)))
        if not self.wakings.is_store_away:  # after an outage, all due rows are read anyway
            self._read_rows(queue, ended)

    def _read_rows(self, queue: TableQueue, has_waited: dict[bytes, bool]) -> None:
        """Handle the rows of some keys. ``has_waited`` has the flags of ``ended``."""
        for part in batched(has_waited, PAGE, strict=False):
            until = self.clock.wall() + POLL_INTERVAL
            page: list[Due] = queue.query(methodcaller("due_among", until, part))
            for identity in sorted({*part} - {due.identity for due in page}):
                self._forget(queue.table._id(identity))
            wakings = [*map(self._waking, page)]
            for waking in wakings:
                if has_waited.get(waking.due.identity):
                    waking.take_over()
            self._wake_due_keys(queue, wakings)

    def _pages(self, queue: TableQueue, since: float | None) -> Iterator[list[Waking]]:
        until = self.clock.wall() + POLL_INTERVAL
        for troubled in (False, True) if self.watch.may_have_trouble else (False,):
            last = None
            while True:
                read = methodcaller("due", until, last, PAGE, troubled, since)
                page: list[Due] = queue.query(read)
                self.wakings.is_store_away = False
                yield [*map(self._waking, page)]
                if len(page) < PAGE:
                    break
                last = page[-1]

    # What becomes of the due rows.

    def _waking(self, due: Due) -> Waking:
        id_ = due.cursor[1]
        self.unseen.discard(id_)
        self.watch.note(due)
        waking = self.rows.get(id_)
        if waking is None or not waking.update(due):
            self._forget(id_)
            identity = self.wakings.names.as_known_here(due).identity
            waking = self.rows[id_] = Waking(self.wakings, due, identity)
            if self.horde.directory.owner(identity) != self.horde.pid:
                waking.next_at = self.clock.now() + OTHERS_DELAY
        return waking

    def _forget(self, id_: object) -> None:
        if (waking := self.rows.pop(id_, None)) is not None:
            waking.is_forgotten = True
            self.room.leave(waking.identity, waking)

    def _wake_due_keys(self, queue: TableQueue, page: list[Waking]) -> None:
        wanted = [*filter(self._is_wanted, page)]
        until = self.clock.wall() + POLL_INTERVAL
        unread = [one for one in wanted if one.needs_plan(until)]
        plan = partial(plan_of, self.horde.storage.names, until)
        for part in batched(unread, STATES, strict=False):
            rows = queue.query(methodcaller("load", [one.due.identity for one in part]))
            for waking, row in zip(part, rows, strict=True):
                waking.plan = plan(waking.due, row)
        for waking in wanted:
            self.wakings.attend(waking, until)

    def _is_wanted(self, waking: Waking) -> bool:
        if not waking.is_ready(self.clock.now()) or (self._is_meeting() and not waking.own_sweeps):
            return False
        is_overdue = self.clock.wall() >= waking.due.alarm + POLL_INTERVAL
        return is_overdue or not self.wakings.runs(waking.identity)

    def _report(self) -> None:
        if (failure := self.failure or self.watch.failing) is None:
            self.problem.clear()
            return
        text = f"the horde {self.horde.name} {failure}"
        if self.has_outage and (queue := self.horde.storage.queue) is not None:
            queue.outage_log.report(self.problem, text, logging.ERROR)
        else:
            self.problem.report(text, logging.ERROR)
