"""Lets durable servers finish their casts and save when a program exits with running nodes.

No process is stopped, so no ``terminate`` runs. The program waits twice. The first wait comes when
the main thread ends, while executors still accept work, which ``asyncio.to_thread`` in a callback
needs. The second wait covers the requests of other threads and of exit functions, and reports what
remains unfinished.
"""

import atexit
import sys
import time
from contextlib import suppress
from functools import partial
from math import inf

from otpy._system import clocks
from otpy._system.exit_hooks import call_before_executors_close
from otpy.horde._api.stored_keys import stored_keys
from otpy.horde._hosting.reports import NAMED_KEYS
from otpy.horde._hosting.unfinished import EXIT_TIME, POLL_INTERVAL, UnfinishedCasts, saved_loops
from otpy.horde._key.durable_loop import DurableLoop
from otpy.horde._key.horde import Hordes
from otpy.horde._key.loop import Step
from otpy.horde._key.saving import LOG
from otpy.horde._routing._machines.routes import Key
from otpy.horde._routing.addresses import ROUTER, possible_hosts
from otpy.horde._routing.key_values import KeyedChild, described, has_callbacks
from otpy.horde._routing.router import cause
from otpy.horde._routing.targets import Targets
from otpy.runtime.node import Node, running_nodes
from otpy.terms.errors import BadArgument, OtpyError

QUESTION_TIMEOUT = 1.0  # seconds in which another node must say whether its horde has a store


def register() -> None:
    """Install the hooks that make this program wait for its durable servers before it exits."""
    atexit.register(_finish, is_last=True)
    with suppress(RuntimeError):  # raised if the main thread has already ended
        call_before_executors_close(_after_main_thread)


def _after_main_thread() -> None:
    # A child of ``multiprocessing`` may skip ``atexit``, so there this wait is the last one.
    multiprocessing = sys.modules.get("multiprocessing")
    _finish(is_last=multiprocessing is not None and multiprocessing.parent_process() is not None)


class _Progress:
    """What a node remembers between the two waits at the program's exit."""

    timed_out_at = -inf
    is_reported = False


def _finish(is_last: bool) -> None:
    began = clocks.monotonic()
    for node in running_nodes():
        progress = node.own(_Progress)
        if ROUTER not in node.names.table or node.owner is not None or progress.is_reported:
            continue
        work = _WorkBeforeExit(node)
        is_done = False
        try:
            is_done = work.wait(began + min(EXIT_TIME, began - progress.timed_out_at))
        finally:  # report the losses even if Ctrl-C interrupts the wait
            if not is_done:
                progress.timed_out_at = clocks.monotonic()
            if is_last and node.state == "running":
                progress.is_reported = True
                work.report()


class _WorkBeforeExit:
    """The unfinished casts and unsaved changes for which a node waits at the program's exit."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.has_table = node.own(Hordes).has_table.copy()
        self.asked: set[DurableLoop] = set()
        # How many casts each server had received when it saved. Only a further cast makes the
        # program wait for that server again, so that periodic ticks cannot prolong the wait.
        self.saved: dict[DurableLoop, int] = {}
        self.unsaved: dict[Key, DurableLoop] = {}
        self.casts: UnfinishedCasts | None = None

    def wait(self, until: float) -> bool:
        """Wait for the casts and saves that can still finish. Return False if ``until`` passes."""
        pause = POLL_INTERVAL
        while self.node.state == "running":
            time.sleep(pause)  # sleep first, so that the last messages reach their mailboxes
            began = clocks.monotonic()
            self.casts = UnfinishedCasts(self.node, self._may_arrive)
            self._save_changes()
            if not (self.casts or self.unsaved):
                break
            if began >= until:
                return False
            # Sleep at least as long as the poll took, to leave CPU time for the servers.
            pause = max(POLL_INTERVAL, clocks.monotonic() - began)
        return True

    def _is_stored(self, horde: str, child: KeyedChild) -> bool:
        if has_callbacks(child[0]):
            return True
        if horde not in self.has_table:
            # Assume that the horde has a store, unless a node that runs it says otherwise.
            self.has_table[horde] = True
            with suppress(OtpyError), self.node.attached():
                try:
                    stored_keys(horde, child[0], limit=1, timeout=QUESTION_TIMEOUT)
                except BadArgument:
                    self.has_table[horde] = False
        return self.has_table[horde]

    def _may_arrive(self, horde: str, child: KeyedChild) -> bool:
        node = self.node
        has_stopped = horde in node.own(Hordes).has_table and not node.own(Targets).host(horde)
        if has_stopped and not possible_hosts(node):
            return False
        return self._is_stored(horde, child)

    def _save_changes(self) -> None:
        """Find the servers with unsaved changes, and ask them to save."""
        # Keep waiting for the unsaved changes of an ended process while its horde runs, because a
        # successor will inherit them. A horde that stops reports such changes itself.
        loops = {
            key: loop
            for key, loop in self.unsaved.items()
            if loop.life.gate.unsaved and loop.horde.pid in self.node.procs
        }
        loops |= {(loop.horde.name, loop.local.identity): loop for loop in saved_loops(self.node)}
        self.unsaved = {
            key: loop
            for key, loop in loops.items()
            if self.saved.get(loop) != loop.local_casts and _may_have_changes(loop)
        }
        for loop in self.unsaved.values():
            if loop not in self.asked and loop.life.phase == "running":
                self.asked.add(loop)
                loop.proc.put(Step(partial(loop.save_now, partial(self._note_save, loop))))

    def _note_save(self, loop: DurableLoop) -> None:
        if not loop.life.gate.unsaved:
            self.saved[loop] = loop.local_casts
        self.asked.discard(loop)

    def report(self) -> None:
        """Log the changes and casts that are lost because the program exits."""
        losses = [f"the unsaved changes of {loop.local.title}" for loop in self.unsaved.values()]
        for loop in () if self.casts is None else self.casts.busy:
            losses.append(f"a cast that {loop.local.title} has not finished")
        for backlog in UnfinishedCasts(self.node, self._is_lost).backlogs:
            count = "1 cast" if backlog.length == 1 else f"{backlog.length} casts"
            why = cause(self.node, backlog.key, None)
            losses.append(f"{count} to {described(backlog.key[0], backlog.child)} ({why})")
        if self.casts and not losses:
            losses.append("the casts that durable servers are still sending to each other")
        if len(losses) > NAMED_KEYS:
            losses[NAMED_KEYS:] = [f"and {len(losses) - NAMED_KEYS} more"]
        if losses:
            LOG.error(
                "The program has ended, and has lost %s. At its exit it waits for durable "
                "servers for at most %g s; to wait longer, call horde.stop for each server while "
                "its horde runs",
                "; ".join(losses),
                EXIT_TIME,
            )

    def _is_lost(self, horde: str, child: KeyedChild) -> bool:
        """Return whether to report the undelivered casts to a server as lost.

        Casts that were sent after a successful wait are not reported.
        """
        has_finished = self.casts is not None and not self.casts
        if has_finished and self._may_arrive(horde, child):
            return False
        return self._is_stored(horde, child)


def _may_have_changes(loop: DurableLoop) -> bool:
    life = loop.life
    if life.phase == "starting" and loop.local.data is not None:
        # The starting process has inherited unsaved changes from its predecessor.
        return True
    lacks_snapshots = life.has_had_request and not loop.saving.records_each_message
    if lacks_snapshots and not life.has_ended and (loop.proc.is_busy or loop.save_timer):
        return True
    return bool(life.gate.unsaved)
