"""The term of a behaviour that was started under a cluster-wide name, and the loss of that name.

| the process | when it loses the name |
|---|---|
| does not trap exits | the exit signal ends it |
| traps them, and no code of the user would see the ``Exit`` | it stops through ``terminate`` |
| traps them, with a user's callback | it gets the ``Exit``, and stops after ``HAND_OVER_TIME`` |

A supervised child whose name is unregistered, or given to another process, gets no signal and is
treated as in the last two rows. A process that regains the name within ``HAND_OVER_TIME`` keeps
running. Otherwise, if it has not stopped after a further ``TERMINATE_TIME``, it is ended together
with the members of its term.

Blocking code gets no such time. If a member blocks, or the holder stays in the callback in which it
lost the name, that code is interrupted after ``REACTION_TIME``, and the holder stops in any case.

A process that has lost a lease does no other work while it hands over: see ``lost_lease.py``.
"""

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from otpy._runtime._ending.term import HAND_OVER_TIME, REACTION_TIME, Term, has_lost_lease
from otpy._runtime.logger import logger
from otpy._runtime.process_state import From, Overflowed, System
from otpy.terms.messages import Exit
from otpy.terms.names import Global
from otpy.terms.reasons import KILLED, is_demotion, is_word
from otpy.terms.values import same

if TYPE_CHECKING:
    from otpy._behaviours._loop import BehaviourLoop
    from otpy._behaviours._singleton.standby import Standby

LOG = logger("otpy.supervisor")
NAME_LOST = "$name_lost"  # the kind of the ``System`` item by which such a behaviour stops
TERMINATE_TIME = 1.0  # seconds


class NameTerm(Term):
    """The term of a behaviour under the name that it was started with."""

    def __init__(self, loop: "BehaviourLoop", standby: "Standby") -> None:
        has_quorum = isinstance(loop.name, Global) and loop.name.quorum is not None
        super().__init__(loop.proc, standby.key, is_leased=has_quorum)
        self.given = loop.name
        self.service = standby.service
        self.stands_by = standby.allowed
        self.leases_ticks = standby.leases_ticks
        self.ended_holder = standby.ended_holder
        self.may_have_rival = standby.may_have_rival
        self.hands_over = loop.module._otpy_sees_messages()
        self.loss: System | None = None  # the request to stop, while the name is lost
        self.latest_lease: Any = None
        self.lease()  # so that it is known even if nobody asks before it is lost

    def lease(self) -> Any:
        """Return the holder's present or latest lease; None for a name without a quorum."""
        if self.is_leased and (held := self.service.lease_of(self.name, self.holder.pid)):
            self.latest_lease = held
        return self.latest_lease

    def _has_global_name(self) -> bool:
        """Return False for a ``Via`` name, whose registry only a process may ask."""
        pid = self.holder.pid
        if self.is_leased:
            return bool(self.service.whereis_name(self.name) == pid)  # this reads the lease
        return isinstance(self.given, Global) and self.name in self.service.names_of(pid)

    def is_valid(self) -> bool:
        in_doubt = self.loss is not None or (self.is_leased and self.stands_by)
        return not self.is_over and (not in_doubt or self._has_global_name())

    def is_lost(self) -> bool:
        return self.loss is not None or (self.is_leased and is_demotion(self.holder.reason))

    def has_rival(self) -> bool:
        if self.loss is not None:
            return not self._has_global_name()
        is_killed = isinstance(self.given, Global) and is_word(self.holder.reason, KILLED)
        return super().has_rival() or (is_killed and not self._has_global_name())

    def lease_end(self) -> float:
        lease = self.lease()
        if lease is None or (lease.until == -inf and self.is_valid()):  # it lives on without it
            return inf
        return float(lease.until)

    def lease_margin(self) -> float:
        margin = 0.0 if self.latest_lease is None else float(self.latest_lease._margin())
        # A holder that lives on without its lease keeps its command, so it has to step down first.
        return margin if self.stands_by else margin / 2

    def check(self) -> None:
        is_watched = self.stands_by and isinstance(self.given, Global)
        if is_watched and self.loss is None and not self._has_global_name():
            request = self._lose(("name_lost", self.name))
            if not self.hands_over:
                self.holder.put(request)
        elif (loss := self.loss) is not None and self._has_global_name():
            self.holder.put(loss)  # so that it goes on at once

    def trapped(self, signal: Exit) -> Any:
        reason = signal.reason
        if not is_demotion(reason):
            return signal
        if isinstance(self.given, Global) and not same(reason[1], self.name):
            return signal
        request = self._lose(reason)
        loop: Any = self.holder.server
        if self.is_leased:
            loop.hold_work(signal)
        of_parent = signal.pid == loop.parent  # it stops the loop
        return signal if self.hands_over or of_parent else request

    def restart(self) -> None:
        """Stop the holder behind its waiting messages, in a way that counts as no failure."""
        pid = self.holder.pid
        self.holder.put(System(From(pid, 0, pid), "terminate", ("lease_lost", self.name)))

    def _lose(self, reason: Any) -> System:
        """Begin the time for a hand-over; return the request to stop."""
        pid, node = self.holder.pid, self.holder.node
        self.loss = request = System(From(pid, 0, pid), NAME_LOST, reason)
        due = node.clock.now() + HAND_OVER_TIME
        node.timers.arm(due, node.new_ref(), pid, request)
        force = partial(self._force, request)
        node.timers.arm(due + TERMINATE_TIME, node.new_ref(), None, action=force)
        self.hurry()
        if not node.simulated:
            interrupt = partial(self._interrupt, request, self.holder.handled)
            node.timers.call_later(REACTION_TIME, interrupt)
        return request

    def _interrupt(self, request: System, callback: int) -> None:
        """Have the holder interrupted if it is still in the callback in which it lost the name."""
        holder = self.holder
        if request is self.loss and holder.handled == callback and self.has_rival():
            holder.node.interruptions.watch_holder(self, request.request)

    def must_stop(self, request: System) -> bool:
        """Return whether the holder still lacks its name. Called by the holder."""
        if request is not self.loss:
            return False
        if not self.is_over and self.service.whereis_name(self.name) == self.holder.pid:
            self.loss = None
            self.lease()
            return False
        level = LOG.warning if self.hands_over else LOG.info
        level("%r has lost the name %r, and is stopped", self.holder.pid, self.name)
        return True

    def _force(self, request: System) -> None:
        holder = self.holder
        if request is not self.loss or self._has_global_name():
            return
        if holder.alive:
            LOG.warning("%r has lost the name %r, and did not stop in time", holder.pid, self.name)
            holder.submit(Overflowed(holder.pid, request.request))
            self.kill()


def stop_if_lost(loop: "BehaviourLoop", request: System) -> None:
    """Stop a behaviour, unless it has got its name again."""
    proc = loop.proc
    proc.release_call()
    held = [] if proc.term is None else proc.term.held_by(proc)
    if any(isinstance(term, NameTerm) and term.must_stop(request) for term in held):
        loop.stop(request.request, None)
    with proc.owned:  # a further loss is signalled under this lock
        is_presumed = loop.lost_lease is not None and loop.lost_lease.lapsed is not None
        if is_presumed or not has_lost_lease(proc):
            loop.release_work()
