"""The keys that a horde's server has on its own node: their starts, their ends and their moves.

A key is a child like those of ``start_child``, but it gets their costly parts only when it needs
them. Until then it is one process, linked to the server, of which no other node knows.

| part | when a key gets it |
|---|---|
| a runner | its class has a name or code for its start; it is to be restarted |
| an entry on all nodes | it keeps failing, holds a name of a registry, or is slow to stop |
| both, from its start | the horde places or counts each child; a member runs otpy 0.3 |
| an entry, until it moves | no node takes keys, so that its shard has no owner |

A key that has moved here *rests* until a request needs it or its turn to start comes.
"""

import logging
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from otpy import process
from otpy.behaviours._children import ended_badly, note_end, note_start, report
from otpy.behaviours._machines.supervision import Child, is_demotion, wants_restart
from otpy.distribution.codec import DecodeError, decode, decode_exact
from otpy.horde import _events, _moves
from otpy.horde._horde import Horde
from otpy.horde._key_eviction import Eviction
from otpy.horde._key_router import router
from otpy.horde._key_start import KeyClass, encoded_spec, start_directly
from otpy.horde._key_values import KeyedChild, described
from otpy.horde._machines.entries import name_epoch
from otpy.horde._machines.key_rows import Moved
from otpy.horde._moves import Move
from otpy.horde._reports import LOG
from otpy.horde._tenure import Tenure
from otpy.runtime._current import current
from otpy.terms.errors import ReceiveTimeout, StartError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

if TYPE_CHECKING:
    from otpy.horde._supervisor_server import State

AT_ONCE = 50  # keys that are started or entered before the server reads its mailbox again
WAKE_INTERVAL = 0.05  # seconds between two such batches of resting keys that are not urgent
WAKE = ("$wake",)
STOPPED_COPY = "has stopped its copy of %s, such as %s, because another node runs it, too"
TOO_LATE = "it had been taken over before its hand-off arrived"


class KeyHost:
    """The keys of one server, whose process calls all methods."""

    def __init__(self, state: "State") -> None:
        self.state, self.horde, self.me = state, state.horde, current()
        self.node, self.name = self.me.node, state.horde.replica.name
        self.keys, self.resting, self.rows = state.horde.keys, state.horde.resting, state.horde.rows
        self.direct: dict[Pid, Tenure] = {}  # the keys without a runner
        self.classes: dict[type, KeyClass] = {}
        self.urgent: OrderedDict[bytes, None] = OrderedDict()  # resting keys that must not wait
        self.wakes_at = 0.0  # when the next of the other ones may start
        self.eviction = Eviction(self.node, state.tenures, state.horde.options.max_running_keys)
        self.guard: Pid | None = None

    def has(self, identity: bytes) -> bool:
        """Return whether a key runs or rests here, or has an entry on any node."""
        is_here = identity in self.state.tenures or identity in self.resting
        return is_here or self.horde.children.is_listed(identity)

    def class_of(self, child: KeyedChild) -> KeyClass:
        """Return what the keys of a class have in common."""
        known = self.classes.get(child[0])
        if known is None:
            known = self.classes[child[0]] = KeyClass.of(self.name, child[0])
        return known

    def children(self) -> Iterator[Child]:
        """Return the keys without a runner, for the inspection of the tree."""
        return (_as_child(one) for one in list(self.direct.values()) if not one.starting)

    # Starting.

    def start(self, identity: bytes, child: KeyedChild, moved: Moved | None = None) -> None:
        """Start a key. Raises ``DecodeError`` for a hand-off that this node cannot read."""
        state, of_class, data = self.state, self.class_of(child), moved.data if moved else None
        value, born = None if data is None else decode_exact(data), self.node.clock.wall()
        spec, epoch = of_class.spec_of(child), name_epoch(identity, self.me.pid.node, born)
        tenure = Tenure(identity, spec, self.horde.children, epoch, data, value, born=born)
        self.keys[identity] = state.tenures[identity] = tenure
        if self.guard is None:
            arguments = self.horde, self.direct, state.rules.longest_stop
            guard = self.node.make("kernel", _kill_orphans, arguments)
            self.guard = guard.pid
            guard.start()
            state.shards.note_use()
            router(self.node)  # so that a stop of the node waits for casts from ``terminate``
        if moved is not None and moved.origin is not None:
            _events.taken_over(self.horde, spec, *moved.origin)
        try:
            if of_class.needs_runner:
                state.start_runner(tenure, self._must_start(tenure))
            else:
                pid = tenure.pid = start_directly(self.me, self.horde, tenure)
                self.direct[pid] = tenure
        except (StartError, TypeError) as error:  # there is no thread, or the class is abstract
            if moved is None:
                self.finished(tenure, ("start", getattr(error, "reason", str(error))))
            else:
                state.forget(identity)
                self._leave_to_horde(moved)

    def _must_start(self, tenure: Tenure) -> bool:
        """Return whether a failed start is repeated, because giving up would lose something."""
        return tenure.data is not None or tenure.key in self.rows.active

    def started(self, tenure: Tenure, pid: Pid) -> bool:
        """Handle the start of a key; return whether the server has children to reconcile."""
        tenure.started_as = pid
        if tenure.runner is None:
            move = self.state.moves.all.get(tenure.key)
            if move is None or not move.killed:  # else the hand-off moves on
                tenure.data = None
            if self.node.events.handlers.get("child_started"):
                child = _as_child(tenure, starts=0)
                note_start(self.me, child, pid, child.since)
        self.eviction.check()
        if tenure.names:
            self.enter(tenure)  # an entry keeps its names reserved while it moves
        if tenure.key not in self.keys:
            return True
        if self.rows.set_active(tenure.key, tenure.is_active):
            self.state.changed[tenure.key] = None  # its callers are answered after the row is sent
            return True
        self.state.finder.check(tenure.key)
        return False

    def _failed(self, tenure: Tenure, reason: Any) -> None:
        if tenure.is_dismissed or not self._must_start(tenure):
            self.finished(tenure, ("start", reason))
            return
        tenure.pid, tenure.handed_over = None, tenure.data and decode_exact(tenure.data)
        self.state.start_runner(tenure, True)

    def enter(self, tenure: Tenure) -> None:
        """Give a key its entry, unless it has one. It keeps that until it ends or moves."""
        children, identity = self.horde.children, tenure.key
        if identity not in self.keys or tenure.is_dismissed or children.is_listed(identity):
            return
        children.add_key(identity, *encoded_spec(self.name, identity), tenure.born, tenure.data)
        children.local[identity] = identity in self.state.moves.all
        if tenure.started_as is not None:
            children.started(identity, tenure.started_as, tuple(x.claim for x in tenure.names))
        self.rows.set_active(identity, False)
        self.release(identity)

    def enter_some(self) -> bool:
        """Give some keys their entries, because all need one; return whether more are left."""
        keys = (x for x in self.keys.values() if x.started_as is not None and not x.is_dismissed)
        batch = list(islice(keys, AT_ONCE))
        for tenure in batch:
            self.enter(tenure)
        return len(batch) == AT_ONCE

    # Ending.

    def exited(self, pid: Pid, reason: Any) -> None:
        """Handle the end of a key that has no runner."""
        state, tenure = self.state, self.direct.pop(pid)
        if state.moves.key_ended(tenure.key, reason):
            return
        if tenure.started_as is None:
            self._failed(tenure, reason if tenure.start_error is None else tenure.start_error)
            return
        restarts = wants_restart(tenure.spec.restart, reason) or is_demotion(reason)
        if not tenure.is_dismissed and (restarts or tenure.unsaved() is not None):
            state.start_runner(tenure, True, (reason,))
            return
        child = _as_child(tenure)
        note_end(child, reason)
        if ended_badly(child, reason):
            report(child, "child_terminated", reason, "terminated")
        self.finished(tenure)

    def finished(self, tenure: Tenure, failure: tuple[str, Any] | None = None) -> None:
        """Forget a key that has ended and is not restarted, or that did not start."""
        identity = tenure.key
        if identity not in self.keys:
            self.horde.children.finished(identity)
        self.state.forget(identity)
        if not tenure.is_dismissed:  # else the key goes on elsewhere
            self.rows.set_active(identity, False)
            if failure is not None:
                self.state.finder.start_failed(identity, failure[1])

    def release(self, identity: bytes) -> None:
        """Note that a key is no longer among those that run or rest here without an entry."""
        self.keys.pop(identity, None)
        self.resting.pop(identity, None)
        self.horde.directory.left.append(identity)
        if identity in self.state.finder.askers or identity in self.horde.children.entries:
            self.state.changed[identity] = None

    def dismiss(self, tenure: Tenure) -> None:
        """Stop any child without a hand-off, and do not restart it."""
        tenure.is_dismissed, seconds = True, tenure.spec.shutdown_timeout
        if tenure.starting:
            _moves.kill(tenure)  # its ``init`` may never end
        elif tenure.runner is not None:
            process._shut_down(tenure.runner)
        elif tenure.pid is not None:
            process._shut_down(tenure.pid, seconds)
            if seconds is not None:
                process.send_after(self.me.pid, ("$kill", tenure.pid), seconds)

    def give_way(self, identity: bytes, node: str, winner: Pid | None) -> None:
        """Drop this node's copy of a key, because the one on ``node`` counts."""
        state, tenure = self.state, self.keys.get(identity)
        if (moved := self.resting.get(identity)) is not None:
            self._drop(moved)
            self.release(identity)
        elif tenure is not None and not tenure.is_dismissed and identity not in state.moves.all:
            _events.given_up_for(self.horde, tenure.spec, node)
            state.reports.count(identity, STOPPED_COPY)
            tenure.winner = winner
            self.dismiss(tenure)

    def _drop(self, moved: Moved) -> None:
        if moved.data is not None:
            self.state.reports.lost(moved.identity, TOO_LATE, logging.WARNING)

    # Moving.

    def moved(self, move: Move) -> bool:
        """Put a key that has stopped for a move into a parcel, unless it needs an entry."""
        tenure, data, children = move.tenure, move.data, self.horde.children
        if self.state.shards.needs_entries:
            self.enter(tenure)
        if tenure.key not in self.keys:
            if not self._may_drop_entry(move):
                return False
            children.finished(tenure.key)
            self.rows.set_active(tenure.key, tenure.is_active)
        if move.finished:
            self.finished(tenure)
            return True
        why = "stopped" if self.me.pid in children.leaving else "redistributed"
        is_unsaved = data is not None and tenure.saving is not None
        held_by = self.node.name if move.why == "no_quorum" else None
        origin = None if held_by else (self.node.name, why)
        self.rows.pack(Moved(tenure.key, data, is_unsaved, origin, held_by))
        self.state.forget(tenure.key)
        return True

    def _may_drop_entry(self, move: Move) -> bool:
        if self.state.shards.needs_entries or move.tenure.names or move.why == "no_quorum":
            return False
        entry = self.horde.children.entry(move.tenure.key)
        runs_here = entry is not None and (entry.owner, entry.state) == (self.me.pid, "running")
        # The end of the entry would win against a takeover on the other side of a split.
        return runs_here and not self.horde.replica.exchange.away

    def pass_on_resting(self) -> None:
        """Put the resting keys back into parcels, because no key may run here."""
        held_by = self.node.name if self.state.may == "stop" else None
        for moved in list(self.resting.values()):
            self.rows.pack(replace(moved, held_by=held_by))
            self.release(moved.identity)

    def receive(self, moved: Moved) -> None:
        """Let a key of a ready shard rest here."""
        identity, directory = moved.identity, self.horde.directory
        # The majority may have used the key and stopped it. A store would refuse the old state.
        is_outdated = not moved.is_unsaved and self.state.shards.was_replaced(moved.held_by)
        if is_outdated or self.has(identity):
            self._drop(moved)
            return
        self.resting[identity] = moved
        if moved.is_unsaved or identity in self.rows.active:
            self.urgent[identity] = None
        if directory.hosts(identity):  # usually its last node, whose release is on the way
            directory.contested[identity] = None

    def wake(self, identity: bytes) -> None:
        """Start a resting key. If that is not for this node to do, leave it to the horde."""
        moved = self.resting[identity]
        if not self.state.shards.needs_entries:
            with suppress(DecodeError):
                child = decode(identity)
                if not self.class_of(child).needs_entry:
                    self.start(identity, child, moved)
                    self.resting.pop(identity, None)
                    return
        self._leave_to_horde(moved)

    def _leave_to_horde(self, moved: Moved) -> None:
        identity = moved.identity
        spec, named = encoded_spec(self.name, identity)
        born, origin = self.node.clock.wall(), moved.origin or (self.node.name, "node_lost")
        self.horde.children.add_key(identity, spec, named, born, moved.data, origin)
        self.rows.set_active(identity, False)
        self.release(identity)

    def wake_some(self) -> bool:
        """Start the next resting keys; return whether more must follow at once."""
        now, hurries = self.node.clock.now(), self.state.shards.needs_entries
        batch = [self.urgent.popitem(last=False)[0] for _ in range(min(AT_ONCE, len(self.urgent)))]
        if self.resting and now >= self.wakes_at:
            self.wakes_at = now + WAKE_INTERVAL
            process.send_after(self.me.pid, WAKE, self.wakes_at, abs=True)
            batch += islice(self.resting, AT_ONCE)
        elif hurries:
            batch += islice(self.resting, AT_ONCE)
        count = len(self.resting)
        for identity in batch:
            moved = self.resting.get(identity)
            if moved is None:
                continue
            if self.horde.directory.hosts(identity):
                self.resting.move_to_end(identity)
            elif self.eviction.is_full and moved.data is None and identity not in self.rows.active:
                self.release(identity)
            else:
                self.wake(identity)
        return bool(self.urgent) or (hurries and 0 < len(self.resting) < count)


def _as_child(tenure: Tenure, starts: int = 1) -> Child:
    spec, clock = tenure.spec, current().node.clock
    child = Child(spec.id, spec.restart, pid=tenure.pid, spec=spec, is_one_of_many=True)
    child.starts, child.since = starts, clock.now() - (clock.wall() - tenure.born)
    return child


def _kill_orphans(horde: Horde, keys: dict[Pid, Tenure], longest: float | None) -> None:
    """Wait for the end of a server. If it has left keys, kill those that do not stop in time."""
    node = current().node
    process.monitor(horde.pid)
    process.receive(Down)
    began, limits = node.clock.now(), list[tuple[float, Pid]]()
    for pid, tenure in list(keys.items()):
        given = [one for one in (tenure.spec.shutdown_timeout, longest) if one is not None]
        limits += [(min(given), pid)] if given else []
    for seconds, pid in sorted(limits):
        ref = process.monitor(pid)
        try:
            process.receive(Down, timeout=max(0.0, began + seconds - node.clock.now()))
        except ReceiveTimeout:
            process.demonitor(ref, flush=True)
            process.exit(pid, KILL)
            text = "has not stopped in time after its horde, so its unsaved changes are lost"
            node.deadline.report_loss(LOG, f"{described(*keys[pid].spec.start[1])} {text}")
