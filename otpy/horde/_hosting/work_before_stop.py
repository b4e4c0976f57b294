"""What a horde's server waits for when it stops, before it stops any key.

The horde works as usual meanwhile, so a task can call any key, even one that has yet to start.
"""

from collections import Counter
from collections.abc import Callable
from functools import cached_property, partial
from itertools import islice
from math import inf

from otpy._behaviours._ends.program import EXIT_TIME
from otpy._runtime._current import current
from otpy._runtime._ending.deadline import HORDE_SHARE, LAST_CASTS_TIME, SAVING, WORK, TreeTime
from otpy._runtime._ending.term import has_lost_term
from otpy.horde._hosting.key_move import SLOW_SAVE
from otpy.horde._hosting.unfinished import (
    POLL_INTERVAL,
    UnfinishedCasts,
    is_stored_here,
    saved_loops,
)
from otpy.horde._key.graceful_stop import graceful_stop, is_in_ending_tree, running_hordes
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.saving import LOG
from otpy.horde._key.tasks import KeyTasks
from otpy.horde._routing.router import DRAIN_SHARE
from otpy.horde._storage.lanes import BATCHES
from otpy.horde._storage.table_store import EarlyWrite
from otpy.horde._tasks.runner import Run
from otpy.terms.errors import StoreError
from otpy.terms.pid import Pid

# A stopping horde waits for a single write for at most this fraction of the remaining time.
SILENCE_SHARE = 0.125
SHARE_IS_OVER = (
    "the horde %s is stopping with saved tasks still running. The stop gives tasks %.1f s, so "
    "these will run again: %s. To give them longer, raise the deadline with %s"
)
OWN_TIME_IS_OVER = (
    "the horde %s is stopping, and these saved tasks have not finished within the shutdown= of "
    "their task_options, so they will run again: %s. If they need longer, raise that time. It will "
    "not help if they wait for another saved task, because a stopping horde begins none"
)
DEADLINE_IS_NEAR = (
    "the horde %s has to stop within a deadline of %.1f s, which is too short for the shutdown= in "
    "the task_options of these saved tasks, so they will run again: %s. Raise the deadline with "
    "%s, and let your platform wait as long"
)


class WorkBeforeStop:
    """Waits for saves, tasks and casts at the beginning of a horde's stop.

    ``serve(seconds)`` lets the horde server handle one message, waiting at most that long for it.
    """

    def __init__(self, horde: LocalHorde, serve: Callable[[float], None]) -> None:
        self.horde = horde
        self.node = horde.node
        self.now = horde.node.clock.now
        self.serve = serve
        self.stop = graceful_stop(horde)
        time_left = inf if self.stop is None else self.stop.until - self.now()
        self.late_tasks_until = self._end_of(WORK)
        # Include the hordes that will stop after this horde. Their saves must not wait for this
        # horde's tasks, and their tasks may still call this horde's keys.
        self.hordes = [
            one
            for one in running_hordes(self.node)
            if one is horde or (not one.task_runner.is_stopping and graceful_stop(one) is not None)
        ]
        self.patience = min(SLOW_SAVE, SILENCE_SHARE * time_left)
        self.interrupted: set[Run] = set()

    @cached_property
    def cleanup_time(self) -> float:
        """The seconds that the servers which stop after the horde may need."""
        return self.node.deadline.cleanup_time()

    def _end_of(self, step: float) -> float:
        """Return when a step must end that begins now, so that the keys have time to stop."""
        time_left = inf if self.stop is None else self.stop.until - self.now()
        half = self.now() + HORDE_SHARE * time_left
        return min(half, self.node.deadline.end_of(step, self.horde.pid))

    def _serve_for(self, seconds: float) -> None:
        until = self.now() + seconds
        while (left := until - self.now()) > 0:
            self.serve(left)

    def save_changes(self) -> None:
        """Write the changes that wait for ``save_interval`` in batches, without waking the keys.

        Whatever this does not save, each key saves itself or hands to a successor when it stops.
        """
        until = self._end_of(SAVING)
        for horde in self.hordes:
            self._save_changes_of(horde, until)

    def _save_changes_of(self, horde: LocalHorde, until: float) -> None:
        queue = horde.storage.queue
        if queue is None or horde.key_options.save_interval is None:
            return
        loops = [loop for loop in saved_loops(self.node) if loop.horde is horde]
        writes = filter(None, (loop.saving.early_write() for loop in loops))
        while batch := [*islice(writes, BATCHES["write"])]:
            queue.submit("write", [write.job for write in batch])
            if not self._await_writes(batch, until):
                return

    def _await_writes(self, batch: list[EarlyWrite], at_latest: float) -> bool:
        """Wait while the database keeps answering; return whether to go on with another batch."""
        for write in batch:
            until = min(at_latest, self.now() + self.patience)
            while not write.is_over:
                if self.now() >= until:
                    return False
                self._serve_for(POLL_INTERVAL)
        return not all(isinstance(write.job.result, StoreError) for write in batch)

    def finish_tasks(self) -> None:
        """Wait for the running task functions, by the rules in ``_key/graceful_stop.py``."""
        if self.stop is None or not self.node.deadline.waits_for_tasks:
            return
        limits = {run: self._limit_of(run, self.stop) for run in self._runs()}
        if not limits:
            return
        while self._is_any_awaited(limits):
            self._interrupt(spared=lambda run: self.now() < limits.get(run, -inf))
            self._serve_for(POLL_INTERVAL)
        if not has_lost_term(current()):
            self._report_unfinished(self.stop, limits)
        self.save_changes()  # the keys have served requests meanwhile

    def _report_unfinished(self, stop: TreeTime, limits: dict[Run, float]) -> None:
        name = self.horde.name
        setting = self.node.deadline.setting_for(self.horde.pid)
        running = self.horde.task_runner.running_functions()
        late = [run for run in running if run.outcomes is None and run in limits]
        if plain := [run for run in late if run.need.shutdown is None]:
            share = stop.end_of_tasks(self.cleanup_time) - stop.began
            LOG.info(SHARE_IS_OVER, name, share, _names_of(plain), setting)
        late = [run for run in late if run.need.shutdown is not None]
        if overdue := [run for run in late if limits[run] < stop.work_ends]:
            LOG.info(OWN_TIME_IS_OVER, name, _names_of(overdue))
        if cut := [run for run in late if limits[run] >= stop.work_ends]:
            LOG.warning(DEADLINE_IS_NEAR, name, stop.until - stop.began, _names_of(cut), setting)

    def _is_any_awaited(self, limits: dict[Run, float]) -> bool:
        """Return whether a function still has time, and its outcome is not handled and saved."""
        # Stop waiting if the horde runs under a leader whose term is lost, because another node may
        # already lead.
        if has_lost_term(current()):
            return False
        unsaved = set(self._runs())
        awaited = (run for run, limit in limits.items() if self.now() < limit)
        return any(run in unsaved or _is_being_delivered(run) for run in awaited)

    def _runs(self) -> list[Run]:
        return [run for horde in self.hordes for run in horde.task_runner.running_functions()]

    def _limit_of(self, run: Run, stop: TreeTime) -> float:
        age = max(0.0, self.node.clock.wall() - run.began)
        began = self.now() - age
        if (seconds := run.need.shutdown) is not None:
            return min(max(stop.began, began) + seconds, stop.work_ends)
        least = min(stop.end_of_late_task(began), self.late_tasks_until)
        return max(least, stop.end_of_tasks(self.cleanup_time))

    def interrupt_tasks(self) -> None:
        """Kill the task functions whose time is over, so that they send no further casts."""
        self._interrupt(spared=lambda _: False)
        if self.interrupted:
            self._serve_for(POLL_INTERVAL)  # a killed thread may be in the middle of a cast

    def _interrupt(self, spared: Callable[[Run], bool]) -> None:
        for horde in running_hordes(self.node):
            for run in horde.task_runner.running_functions():
                if run.outcomes is not None or run in self.interrupted or spared(run):
                    continue
                if horde is self.horde or self._is_over(run, horde):
                    horde.task_runner.interrupt(run)
                    self.interrupted.add(run)

    def _is_over(self, run: Run, horde: LocalHorde) -> bool:
        """Return whether another horde stops too, and nobody waits for this task of it any more."""
        if isinstance(run.owner, KeyTasks) and run.owner.loop.proc.deferred:
            return False
        if (stop := graceful_stop(horde)) is None:
            return is_in_ending_tree(horde)
        return not self.node.deadline.waits_for_tasks or self.now() >= self._limit_of(run, stop)

    def finish_casts(self) -> None:
        """Wait until stored keys have handled this node's casts, if this is the only member.

        Wait after interrupting a task too, because its last casts are probably still on their way,
        and the other members may be stopping at the same moment.
        """
        node = self.node
        awaits_tasks = bool(self.interrupted) and not has_lost_term(current())
        if (self.horde.replica.exchange.peers and not awaits_tasks) or node.state != "running":
            return
        began = self.now()
        # The process that started the supervision tree, such as the task of ``asyncio.run``.
        starter = current().ancestors[-1]
        has_ended = isinstance(starter, Pid) and starter not in node.procs
        longest = EXIT_TIME if has_ended else LAST_CASTS_TIME
        while UnfinishedCasts(node, partial(is_stored_here, node)):
            share = DRAIN_SHARE * (node.deadline.end_of(WORK, self.horde.pid) - began)
            waited = self.now() - began
            if waited >= min(longest, share):
                return
            # Back off, because each check visits all keys.
            self._serve_for(max(POLL_INTERVAL, waited / 10))


def _names_of(runs: list[Run]) -> str:
    counts = Counter(run.tasks[0].name for run in runs)
    return ", ".join(f"{name} ({count})" for name, count in counts.items())


def _is_being_delivered(run: Run) -> bool:
    """Return whether a task's ``then`` or ``on_error`` is under way, or is not saved yet."""
    owner = run.owner
    if not (isinstance(owner, KeyTasks) and owner.is_alive):
        return False
    task = owner.life.gate.saved_books.tasks.get(run.tasks[0].id)
    return task is not None and task.deliveries > 0
