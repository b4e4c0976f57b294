"""What durable servers have to finish when a program exits with running nodes: casts and saves.

``_behaviours/_ends/program.py`` waits for this work together with that of all other servers.
"""

from functools import partial

from otpy._behaviours._ends.program import SUBJECTS
from otpy._behaviours._loop import BehaviourLoop
from otpy._runtime.node import Node
from otpy.horde._hosting.unfinished import POLL_INTERVAL, UnfinishedCasts, saved_loops
from otpy.horde._key.durable_loop import DurableLoop
from otpy.horde._key.horde import Hordes
from otpy.horde._key.loop import Step
from otpy.horde._routing._machines.routes import Key
from otpy.horde._routing.addresses import ROUTER, possible_hosts
from otpy.horde._routing.key_values import KeyedChild, described
from otpy.horde._routing.router import cause
from otpy.horde._routing.targets import Targets


def register() -> None:
    SUBJECTS.append(lambda node: _WorkBeforeExit(node) if ROUTER in node.names.table else None)


class _WorkBeforeExit:
    def __init__(self, node: Node) -> None:
        self.node = node
        self.began = node.clock.now()
        self.asked: set[DurableLoop] = set()
        # How many casts each server had received when it saved. Only a further cast makes the
        # program wait for that server again, so that periodic ticks cannot prolong the wait.
        self.saved: dict[DurableLoop, int] = {}
        self.unsaved: dict[Key, DurableLoop] = {}
        self.casts: UnfinishedCasts | None = None

    def tracks_casts_of(self, loop: BehaviourLoop) -> bool:
        return isinstance(loop, DurableLoop)

    def is_unfinished(self) -> bool:
        self.casts = UnfinishedCasts(self.node, self._may_arrive)
        self._save_changes()
        # The last messages need a moment to reach their mailboxes.
        is_early = self.node.clock.now() < self.began + POLL_INTERVAL
        return bool(self.casts or self.unsaved) or is_early

    def _may_arrive(self, horde: str, _child: KeyedChild) -> bool:
        node = self.node
        has_stopped = horde in node.own(Hordes).has_table and not node.own(Targets).host(horde)
        return not has_stopped or bool(possible_hosts(node))

    def _save_changes(self) -> None:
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

    def losses(self) -> list[str]:
        losses = [f"the unsaved changes of {loop.local.title}" for loop in self.unsaved.values()]
        for loop in () if self.casts is None else self.casts.busy:
            losses.append(f"a cast that {loop.local.title} has not finished")
        for backlog in UnfinishedCasts(self.node, self._is_lost).backlogs:
            count = "1 cast" if backlog.length == 1 else f"{backlog.length} casts"
            why = cause(self.node, backlog.key, None)
            losses.append(f"{count} to {described(backlog.key[0], backlog.child)} ({why})")
        if self.casts and not losses:
            losses.append("the casts that durable servers are still sending to each other")
        return losses

    def _is_lost(self, horde: str, child: KeyedChild) -> bool:
        """Casts that were sent after a successful wait are not reported."""
        has_finished = self.casts is not None and not self.casts
        return not (has_finished and self._may_arrive(horde, child))


def _may_have_changes(loop: DurableLoop) -> bool:
    life = loop.life
    if life.phase == "starting" and loop.local.data is not None:
        # The starting process has inherited unsaved changes from its predecessor.
        return True
    lacks_snapshots = life.has_had_request and not loop.saving.records_each_message
    if lacks_snapshots and not life.has_ended and (loop.proc.is_busy or loop.save_timer):
        return True
    return bool(life.gate.unsaved)
