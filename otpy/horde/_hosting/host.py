"""Starts, stops and moves the keys that a horde server has on its own node.

A key is a child like those of ``start_child``, but it gets their costly parts only when it needs
them. Until then it is one process, linked to the horde server.

| part | when a key gets it |
|---|---|
| a runner | its class has a name or code for its start; it is to be restarted |
| an entry on all nodes | it keeps failing, holds a name of a registry, or is slow to stop |
| both, from its start | the horde places or counts each child |
| an entry, until it moves | no node takes keys, so that its shard has no owner |

A key that has moved here *rests* until a request needs it or its turn to start comes. A request
starts its key at once. Of the other keys, only a batch at a time waits for the CPU or the store,
so a request never queues behind all the keys of a departed node. A key stops counting when its
``init`` begins, because ``init`` may wait for something that delays nobody else.
"""

import logging
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from math import inf
from typing import Any

from msgspec.structs import replace

from otpy import process
from otpy._behaviours._machines.supervision import Child
from otpy._behaviours._supervision.children import ended_badly, note_end, note_start, report
from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import DecodeError, decode, decode_exact
from otpy._inspection.answers import Subjects
from otpy._runtime._current import current
from otpy._runtime.node import Node
from otpy.horde._children import events
from otpy.horde._children._machines.entries import name_epoch
from otpy.horde._children.move import Move
from otpy.horde._children.runner import kill_after
from otpy.horde._children.supervision import Supervision
from otpy.horde._hosting.askers import Askers
from otpy.horde._hosting.start import KeyClass, encoded_spec, start_directly
from otpy.horde._key._machines.key_records import Moved
from otpy.horde._key._machines.life import Reason
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.loop import KeyLoop, loop_of
from otpy.horde._routing.key_values import LOAD_FAILED, KeyedChild
from otpy.horde._routing.router import router
from otpy.terms.errors import BadArgument, StartError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name
from otpy.terms.reasons import SHUTDOWN, is_demotion
from otpy.terms.values import same

AT_ONCE = 50  # keys that get a process or an entry before the horde server reads its mailbox again
WAKE_INTERVAL = 0.05  # seconds between two batches of starts for moved keys that are not urgent
OUTAGE_PAUSE = 1.0  # replaces ``WAKE_INTERVAL`` while the store is failing
SLOW_START = 1.0  # seconds after which a starting key no longer holds back the resting keys
WAKE = ("$wake",)
TOO_LATE = "the child was taken over before its hand-off arrived"
# The keys are sorted by their last use. The pause between two sorts grows by this many seconds per
# running key, so that a node with many keys does not spend its time sorting.
SORT_PAUSE_PER_KEY = 1e-5


class KeyHost:
    """Manages the keys on this node. Only the horde server's process calls the methods."""

    def __init__(self, server: Supervision, horde: LocalHorde) -> None:
        self.server = server
        self.horde = horde
        self.me = current()
        self.node = horde.node
        self.keys = horde.keys
        self.resting = horde.resting
        self.records = horde.records
        self.local_keys = horde.local_keys
        self.without_runner: dict[Pid, LocalKey] = {}
        self.askers = Askers()
        self.classes: dict[type, KeyClass] = {}
        self.urgent: OrderedDict[bytes, None] = OrderedDict()  # moved keys to start first
        # The keys that are starting without a request, with the time at which each start began.
        self.waking: dict[LocalKey, float] = {}
        self.wakes_at = 0.0  # when the next batch of moved keys that are not urgent may start
        self.failed_loads = 0  # loads that have failed since the last batch of starts
        self.eviction = Eviction(self.node, self.local_keys, horde.key_options.max_running_keys)
        self.has_had_keys = False

    def has(self, identity: bytes) -> bool:
        is_here = identity in self.local_keys or identity in self.resting
        return is_here or self.horde.children.is_listed(identity)

    def class_of(self, child: KeyedChild) -> KeyClass:
        known = self.classes.get(child[0])
        if known is None:
            known = self.classes[child[0]] = KeyClass.of(self.horde.name, child[0])
            self.node.own(Subjects).key_classes.add((self.horde.name, class_name(child[0])))
        return known

    def inspected(self) -> Iterator[Child]:
        """Return the keys that are direct children of the horde server, for inspection tools."""
        return (_as_child(one) for one in list(self.without_runner.values()) if not one.starting)

    # Starting.

    def start(
        self, identity: bytes, child: KeyedChild, reason: Reason, moved: Moved | None = None
    ) -> None:
        """Start a key. Raises ``DecodeError`` for a hand-off that this node cannot read."""
        of_class = self.class_of(child)
        data = None if moved is None else moved.data
        born = self.node.clock.wall()
        local = LocalKey(
            key=identity,
            identity=identity,
            spec=of_class.spec_of(child),
            index=self.horde.children,
            name_epoch=name_epoch(identity, self.me.pid.node, born),
            data=data,
            handed_over=None if data is None else decode_exact(data),
            born=born,
            reason=reason,
            is_requested=any(one.has_request for one in self.askers.get(identity, ())),
            starts_on_thread=of_class.starts_on_thread,
            idle_timeout=self.horde.key_options.idle_timeout,
            has_timer=identity in self.records.timed and identity in self.records.active,
            has_had_row=self.records.active.get(identity, False),
            idle_for=0.0 if moved is None else moved.idle_for,
        )
        self.keys[identity] = local
        self.local_keys[identity] = local
        self.server.local_children[identity] = local
        if not self.has_had_keys:
            self._prepare_for_keys()
        if moved is not None and moved.origin is not None:
            events.taken_over(self.horde, local.spec, *moved.origin)
        try:
            if of_class.needs_runner:
                self.server.start_runner(local, self._must_start(local))
            else:
                local.pid = start_directly(self.me, self.horde, local)
                self.without_runner[local.pid] = local
        except (StartError, TypeError, BadArgument) as error:  # no thread, or an unfit class
            if moved is None:
                self.not_started(local, getattr(error, "reason", str(error)))
            else:
                self.server.forget(identity)
                self._leave_to_horde(moved)

    def _prepare_for_keys(self) -> None:
        self.has_had_keys = True
        arguments = self.horde.pid, self.without_runner, self.horde.options.longest_stop
        self.node.make("kernel", _kill_orphans, arguments).start()
        # Start the router now, so that the node's stop waits for casts that ``terminate`` sends.
        router(self.node)

    def _must_start(self, local: LocalKey) -> bool:
        return local.data is not None or local.identity in self.records.active

    def started(self, local: LocalKey, pid: Pid) -> bool:
        """Handle the start of a key; return whether other nodes must learn of it."""
        local.started_as = pid
        local.failed_starts = None
        if local.runner is None:
            move = self.server.moves.all.get(local.key)
            # A key that a move has killed keeps its hand-off for the next node.
            if move is None or not move.killed:
                local.data = None
            if self.node.events.handlers.get("child_started"):
                child = _as_child(local, starts=0)
                note_start(self.me, child, pid, child.since)
        self.eviction.check()
        if local.names:
            self.enter(local)  # an entry keeps the key's registered names reserved during a move
        is_news = local.identity not in self.keys or self.update_record(local)
        return self.update_timer_record(local) or is_news

    def update_record(self, local: LocalKey) -> bool:
        """Publish whether a key restarts if this node is lost; return whether the map changed."""
        if self.horde.key_options.recover_keys or local.spec.restart != "temporary":
            return self.records.set_active(local.identity, local.has_had_row)
        return self.records.clear_active(local.identity)

    def update_timer_record(self, local: LocalKey) -> bool:
        """Publish whether a timer keeps a key running; return True if that is new."""
        identity = local.identity
        if local.has_timer and (identity in self.records.active or identity not in self.keys):
            return self.records.set_timed(identity)
        return self.records.clear_timed(identity)

    def tick(self) -> None:
        self.eviction.tick()
        while self.horde.changed_keys:
            local = self.local_keys.get(self.horde.changed_keys.popleft())
            if local is None or local.is_dismissed:
                continue
            if local.identity in self.keys and local.identity in self.records.active:
                self.update_record(local)
            self.update_timer_record(local)

    def _start_failed(self, local: LocalKey, exit_reason: Any) -> None:
        error = exit_reason if local.start_error is None else local.start_error
        is_hopeless = local.after_failed_restart(error) == "finish"
        if local.is_dismissed or is_hopeless or not self._must_start(local):
            self.not_started(local, error)
        elif local.data is None and same(exit_reason, (SHUTDOWN, LOAD_FAILED)):
            self._wait_for_store(local, error)
        else:
            local.pid = None
            local.handed_over = local.data and decode_exact(local.data)
            self.server.start_runner(local, True)

    def _wait_for_store(self, local: LocalKey, error: Any) -> None:
        """Queue a key whose load has failed for a later start.

        A normal restart needs a runner and an entry, which is too costly when all keys fail in an
        outage.
        """
        identity = local.identity
        is_stopped = any(not one.start for one in self.askers.get(identity, ()))
        if is_stopped or identity not in self.keys:
            self.not_started(local, error)
            return
        # Remove the key from ``keys`` first. Otherwise ``forget`` would announce that the key has
        # left this node.
        del self.keys[identity]
        self.server.forget(identity)
        self.resting[identity] = Moved(identity, None, False, None)
        self.failed_loads += 1
        self.askers.start_failed(identity, error)

    def enter(self, local: LocalKey) -> None:
        """Give a key an entry in the replicated map, which it keeps until it ends or moves."""
        children = self.horde.children
        identity = local.identity
        if identity not in self.keys or local.is_dismissed or children.is_listed(identity):
            return
        children.adopt(identity, *encoded_spec(self.horde.name, identity), local.born, local.data)
        children.local[identity] = identity in self.server.moves.all
        if local.started_as is not None:
            children.started(identity, local.started_as, tuple(x.claim for x in local.names))
        self.records.clear_active(identity)
        self._release(identity)

    def enter_some(self) -> bool:
        """Give the next batch of keys entries in the replicated map; return whether more remain."""
        keys = (x for x in self.keys.values() if x.started_as is not None and not x.is_dismissed)
        batch = list(islice(keys, AT_ONCE))
        for local in batch:
            self.enter(local)
        return len(batch) == AT_ONCE

    # Ending.

    def exited(self, pid: Pid, reason: Any) -> None:
        local = self.without_runner.pop(pid)
        if self.server.moves.ended_without_runner(local.key, reason):
            return
        if local.started_as is None:
            self._start_failed(local, reason)
            return
        restarts = local.wants_restart(reason) or is_demotion(reason)
        if not local.is_dismissed and (restarts or local.left_behind() is not None):
            self.server.start_runner(local, True, (reason,))
            return
        child = _as_child(local)
        note_end(child, reason)
        if ended_badly(child, reason):
            then = "starts at its next request"
            report(child, "child_terminated", reason, "terminated", then=then)
        self.finished(local)

    def finished(self, local: LocalKey) -> None:
        if local.identity not in self.keys:
            self.horde.children.finished(local.key)
        self.server.forget(local.key)
        # If this process was stopped as a duplicate, the key still runs on another node, so the
        # replicated map must keep the key's "active" and "timed" marks.
        if not local.is_dismissed:
            self.records.clear_active(local.identity)
            self.records.clear_timed(local.identity)

    def not_started(self, local: LocalKey, error: Any) -> None:
        self.finished(local)
        if local.is_dismissed:
            return
        if local.is_absent:
            self.askers.has_no_row(local.identity)
        else:
            self.askers.start_failed(local.identity, error)

    def forgotten(self, local: LocalKey) -> None:
        self.eviction.stopping.discard(local.key)
        if local.identity in self.keys:
            self._release(local.identity)

    def _release(self, identity: bytes) -> None:
        """Remove a key from the directory, because it has left this node or now has an entry."""
        self.keys.pop(identity, None)
        self.resting.pop(identity, None)
        self.horde.directory.left.append(identity)
        if identity in self.askers or identity in self.horde.children.entries:
            self.server.changed[identity] = None

    def give_way(self, identity: bytes, node: str, winner: Pid | None) -> None:
        """Drop this node's duplicate of a key, because the process on ``node`` has won."""
        local = self.keys.get(identity)
        if (moved := self.resting.get(identity)) is not None:
            self.drop(moved)
            self._release(identity)
        elif local is not None and not local.is_dismissed and identity not in self.server.moves.all:
            local.winner = winner
            self.server.dismiss_copy(local, node)

    def drop(self, moved: Moved) -> None:
        """Report the lost state of a key that moved here after it had been taken over."""
        if moved.data is not None:
            self.server.reports.lost(moved.identity, TOO_LATE, logging.WARNING)

    # Moving.

    def moved(self, local: LocalKey, move: Move) -> bool:
        """Pack a key that has stopped for a move into a parcel for its next node.

        Return False if the key must instead move through its entry, like any other child.
        """
        if self.horde.needs_entries:
            self.enter(local)
        self.update_timer_record(local)
        if local.identity not in self.keys:
            if not self._may_drop_entry(move):
                return False
            self.horde.children.finished(local.key)
            self.update_record(local)
        if move.finished:
            self.finished(local)
            return True
        data = move.data
        why = "stopped" if self.horde.is_leaving else "redistributed"
        is_unsaved = data is not None and local.saving is not None
        held_by = self.node.name if move.why == "no_quorum" else None
        origin = None if held_by else (self.node.name, why)
        self.records.pack(Moved(local.identity, data, is_unsaved, origin, held_by, move.idle_for))
        self.server.forget(local.key)
        return True

    def _may_drop_entry(self, move: Move) -> bool:
        if self.horde.needs_entries or move.local.names or move.why == "no_quorum":
            return False
        entry = self.horde.children.entry(move.local.key)
        runs_here = entry is not None and entry.owner == self.me.pid and entry.state == "running"
        # Keep the key's entry in the replicated map while a member is out of reach. The other side
        # of a network split may have taken the key over, and when the maps merge, an entry that was
        # ended here would override that side's entry.
        return runs_here and not self.horde.replica.exchange.away

    def pass_on_resting(self) -> None:
        """Pass on the keys that wait for their start here, because this node may not run keys."""
        held_by = self.node.name if self.server.may == "stop" else None
        for moved in list(self.resting.values()):
            self.records.pack(replace(moved, held_by=held_by))
            self._release(moved.identity)

    def receive(self, moved: Moved) -> None:
        """Queue a key that has moved here for its start. This node must own the key's shard."""
        identity = moved.identity
        if self.has(identity):
            self.drop(moved)
            return
        self.resting[identity] = moved
        has_room = self.eviction.excess + len(self.urgent) < 0
        if moved.is_unsaved or (identity in self.records.active and has_room):
            self.urgent[identity] = None
            if moved.data is not None:  # it has its state, and need not wait for others to load
                self.urgent.move_to_end(identity, last=False)
        # Another node is listed for the key too. Usually that is its previous node, whose
        # ``Release`` message has not arrived yet.
        if self.horde.directory.hosts(identity):
            self.horde.directory.contested[identity] = None

    def wake(self, identity: bytes) -> None:
        """Start a resting key. If it needs an entry or is unreadable, the horde chooses a node."""
        moved = self.resting[identity]
        has_stopped = moved.origin is not None and moved.origin[1] != "node_lost"
        if not self.horde.needs_entries:
            with suppress(DecodeError):
                child = decode(identity)
                if not self.class_of(child).needs_entry:
                    self.start(identity, child, "move" if has_stopped else "recovery", moved)
                    self.resting.pop(identity, None)
                    return
        self._leave_to_horde(moved)

    def _leave_to_horde(self, moved: Moved) -> None:
        identity = moved.identity
        spec, named = encoded_spec(self.horde.name, identity)
        origin = moved.origin or (self.node.name, "node_lost")
        born = self.node.clock.wall()
        self.horde.children.adopt(identity, spec, named, born, moved.data, origin, moved.idle_for)
        self.records.clear_active(identity)
        self._release(identity)

    def wake_some(self) -> bool:
        """Start a batch of the keys that have moved here; return whether to go on at once."""
        now = self.node.clock.now()
        count = len(self.resting)
        room = self._room_to_wake(now)
        batch = [self.urgent.popitem(last=False)[0] for _ in range(min(room, len(self.urgent)))]
        is_due = bool(self.resting) and now >= self.wakes_at
        if is_due:
            store_fails = 2 * self.failed_loads >= min(AT_ONCE, count)
            self.failed_loads = 0
            self.wakes_at = now + (OUTAGE_PAUSE if store_fails else WAKE_INTERVAL)
            process.send_after(self.me.pid, WAKE, self.wakes_at, abs=True)
        if is_due or self.horde.needs_entries:
            batch += islice(self.resting, room - len(batch))
        for identity in batch:
            if (moved := self.resting.get(identity)) is not None:
                self._wake_unasked(moved, now)
        if self.urgent:
            return bool(batch)
        return self.horde.needs_entries and 0 < len(self.resting) < count

    def _room_to_wake(self, now: float) -> int:
        self.waking = {
            local: since
            for local, since in self.waking.items()
            if not local.has_reached_init
            and self.local_keys.get(local.key) is local
            and now - since < SLOW_START
        }
        most = max(AT_ONCE, self.horde.key_options.store_concurrency)
        room = min(AT_ONCE, most - len(self.waking))
        # Wait until a fair number can start together, because their loads then share a query.
        return room if 2 * room >= AT_ONCE else 0

    def _wake_unasked(self, moved: Moved, now: float) -> None:
        identity = moved.identity
        is_full = self.eviction.excess >= 0
        if self.horde.directory.hosts(identity):
            self.resting.move_to_end(identity)
        elif is_full and moved.data is None and identity not in self.records.active:
            self._release(identity)
        else:
            self.wake(identity)
            if (local := self.local_keys.get(identity)) is not None:
                self.waking[local] = now


def _as_child(local: LocalKey, starts: int = 1) -> Child:
    spec = local.spec
    clock = current().node.clock
    child = Child(spec.id, spec.restart, pid=local.pid, spec=spec, is_one_of_many=True)
    child.starts = starts
    child.since = clock.now() - (clock.wall() - local.born)
    return child


def _kill_orphans(server: Pid, keys: dict[Pid, LocalKey], longest: float | None) -> None:
    """Wait until the horde server ends, then kill its remaining keys that do not stop in time."""
    now = current().node.clock.now
    process.monitor(server)
    process.receive(Down)
    began = now()
    limits: list[tuple[float, Pid]] = []
    for pid, local in list(keys.items()):
        given = [one for one in (local.spec.shutdown_timeout, longest) if one is not None]
        if given:
            limits.append((min(given), pid))
    for seconds, pid in sorted(limits):
        if kill_after(pid, max(0.0, began + seconds - now())):
            keys[pid].report_loss(
                "has not stopped in time after its horde ended, and was killed, so its unsaved "
                "changes are lost"
            )


class Eviction:
    """Enforces ``max_running_keys`` by stopping the least recently used stored keys.

    Only the horde server's process calls the methods.

    A request only records its time in the key's own process. So the horde server sorts the keys by
    that time now and then, and skips any key that has had a request since the sort.
    """

    def __init__(self, node: Node, keys: dict[Key, LocalKey], limit: int | None) -> None:
        self.node = node
        self.keys = keys
        self.limit = inf if limit is None else limit
        self.stopping: set[Key] = set()  # keys that were recently asked to stop
        self.oldest: list[tuple[float, Key]] = []  # keys by their last use, the oldest at the end
        self.sorts_at = 0.0

    @property
    def excess(self) -> float:
        return len(self.keys) - len(self.stopping) - self.limit

    def tick(self) -> None:
        """Repeat the eviction, because keys that were too busy to stop may be idle now."""
        # A key whose ``Exit`` is still in the mailbox has made room already. If it counted again, a
        # horde server that lags behind would stop more and more keys.
        self.stopping = {key for key in self.stopping if self._loop(key) is None}
        self.check()

    def check(self) -> None:
        now = self.node.clock.now()  # read once, so that a slow pass cannot trigger a second sort
        while self.excess > 0:
            if not self.oldest:
                if now < self.sorts_at:
                    return
                self.sorts_at = now + len(self.keys) * SORT_PAUSE_PER_KEY
                self.oldest = sorted(self._uses(), reverse=True)
                continue
            used, key = self.oldest.pop()
            loop = self._loop(key)
            if loop is not None and loop.last_request == used and loop.evict():
                self.stopping.add(key)

    def _uses(self) -> Iterator[tuple[float, Key]]:
        for key in self.keys:
            if key not in self.stopping and (loop := self._loop(key)) is not None:
                yield loop.last_request, key

    def _loop(self, key: Key) -> KeyLoop | None:
        local = self.keys.get(key)
        return loop_of(self.node, local.started_as) if local and local.saving else None
