"""Registration of ``Global`` and ``Via`` names, and standbys: children that wait for such a name.

A supervised child whose cluster-wide name is taken becomes a standby: it has a pid and is linked,
but runs ``init`` only after it gets the name.

A standby takes over at once from a holder that crashed. After a graceful end it first waits for the
``takeover_pause`` of its node, because the standby's own stop may be on its way as well. In a tree
that drains or stops it does not take over at all: see ``claims.py``. If its ticks need the
cluster's database and its node has lost that, it lets the other standbys try first.

A name in a registry that spans nodes is usually one of many, and whoever starts its process expects
"already_started". So such a child waits only in a restart, where that failure would end its
supervisor. The registry notifies nobody, so this standby polls.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from otpy import process
from otpy._behaviours._singleton.claims import Claim, Claims, name_key
from otpy._behaviours._singleton.departure import Departures
from otpy._behaviours._singleton.handover import decline
from otpy._behaviours._singleton.holders import is_cluster_wide
from otpy._behaviours._singleton.name_term import NameTerm
from otpy._behaviours._singleton.ticks import database_refusal, may_need_lease
from otpy._runtime._current import current
from otpy._runtime._role import lacks_database
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import hold, put_back
from otpy._runtime.names import not_distributed
from otpy._runtime.offload import as_own_process, offload
from otpy._runtime.process_state import Call, Process, is_task
from otpy._runtime.reports import class_of
from otpy.terms._doubling import Doubling
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import NotAName
from otpy.terms.messages import Down, NameFree
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import class_name, name_text, pid_text
from otpy.terms.reasons import NOCONNECTION, NOPROC, NORMAL, is_shutdown, is_word
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._behaviours._loop import BehaviourLoop

LOG = logger("otpy.supervisor")
PAUSES = Doubling(0.01, 1.0)  # seconds between repeated tries to get a free name
YIELD_TIME = 1.0  # seconds for which a node without its database leaves a free name to others
MUST_START = "$must_start"  # a key in the dictionary of a supervisor that needs this child


class Standby:
    """The registration of a process that waits for its name, or may have to."""

    def __init__(self, proc: Process, service: Any, key: Any, restart: str | None) -> None:
        self.service = service
        self.key = key
        self.pid = proc.pid
        self.restart = restart
        self.ref = proc.node.new_ref(proc.pid.number)
        self.claim: Claim | None = None  # None unless the name supports standbys
        self.polls = False  # True if the process must poll, because the service has no monitors
        self.watch: Ref | None = None  # the monitor of the name's holder, while the process polls
        self.has_predecessor = False  # True once another process is known to have held the name
        self.ended_holder: Pid | None = None  # that process, if its end has freed the name
        self.may_have_rival = False  # True if it has only lost its connection
        self.leases_ticks = False  # True if ticks under the name need the cluster's database
        self.refusal: str | None = None  # why the process must not start
        self._last: Pid | None = None
        self._pause = 0.0
        self._not_before = float("-inf")
        self._paused_for: Ref | None = None

    def pause(self, free: NameFree, seconds: float) -> bool:
        """Return whether to wait for ``seconds`` before the first try to get this free name."""
        if not seconds or self._paused_for == free.ref:
            return False
        self._paused_for = free.ref
        return True

    def due(self, now: float) -> float:
        """Return the time of the next try to register the free name: ``now`` or later.

        While some nodes cannot reach each other, the name can be free here and taken elsewhere.
        Without pauses, the process would try again immediately after each refusal.
        """
        if now < self._not_before:
            return self._not_before
        again = now - self._not_before < PAUSES.longest
        self._pause = PAUSES.after(self._pause) if again else 0.0
        self._not_before = now + self._pause
        return now

    @property
    def is_in_cluster(self) -> bool:
        """True if the name service spans the cluster. A user's service may have no ``scope``."""
        return getattr(self.service, "scope", "node") == "cluster"

    @property
    def allowed(self) -> bool:
        """True if the process may wait as a standby."""
        return self.restart not in (None, "temporary") and (self.is_in_cluster or self.polls)

    @property
    def must_decline(self) -> bool:
        """True if the process must not take its name, because its tree is about to stop."""
        return self.allowed and self.claim is not None and not self.claim.may_lead()

    def note_holder(self) -> None:
        """Mark this process as a follower if a process on another node holds the name."""
        holder = self.holder
        if self.claim is not None and holder is not None and not self.claim.node.is_here(holder):
            self.claim.follows()

    def note_vacancy(self, why: Any) -> None:
        """Record what the reason for a free name says about its previous holder."""
        # A standby also waits for the first lease of a name, so waiting does not prove that the
        # name has had a holder.
        self.has_predecessor |= not is_word(why, NOPROC)
        self.may_have_rival = is_word(why, NOCONNECTION)
        may_live = self.may_have_rival or why is None or is_word(why, "unregistered")
        self.ended_holder = None if may_live else self._last

    @property
    def holder(self) -> Pid | None:
        """The other process that holds the name; while the name is free, its last holder."""
        found = self.service.whereis_name(self.key)
        if found is not None and found != self.pid:
            self._last = found
        return self._last

    def register_at_start(self) -> bool:
        """Do as ``register``, but set ``refusal`` if this process could never do its work."""
        if self.leases_ticks and (refusal := database_refusal()) is not None:
            self.refusal = refusal
            return False
        if self.register():
            return True
        names: Any = current().node.name_services.get("global")
        is_global = self.claim is not None and self.claim.key == name_key("global", self.key)
        if names is not None and is_global and self.allowed and (holder := self.holder):
            self.refusal = names.why_stranger(self.key, self.pid, holder)
        return False

    def register(self) -> bool:
        """Register the name; return whether that succeeded.

        If not, a process that may wait will receive a ``NameFree`` with ``self.ref``.
        """
        service, key, pid = self.service, self.key, self.pid
        if not self.allowed or self.polls:
            return bool(service.register_name(key, pid))
        if hasattr(service, "register_or_monitor"):
            return bool(service.register_or_monitor(key, pid, self.ref))
        if service.register_name(key, pid):
            return True
        service.monitor_name(key, pid, self.ref)
        return False


def service_of(proc: Process, name: Any) -> tuple[Any, Any]:
    """Return the name service that is responsible for a name, and the key of the name there."""
    if isinstance(name, Global):
        service = proc.node.name_services.get("global")
        if service is None:
            raise not_distributed(name, proc.node)
        if name.quorum is None:
            return service, name.name
        return service.leased(name.quorum), name.name
    if isinstance(name, Via):
        return name.module, name.key
    raise NotAName(f"{shown(name)}; expected a str, a class, Global(...) or Via(module, key)")


def begin(loop: "BehaviourLoop") -> Any:
    service, key = service_of(loop.proc, loop.name)
    restart = None if loop.as_child is None else loop.as_child.restart
    standby = Standby(loop.proc, service, key, restart)
    if hasattr(service, "_otpy_spans_nodes") and loop.parent is not None:
        parent = loop.proc.node.procs.get(loop.parent)
        standby.polls = parent is not None and MUST_START in (parent.dictionary or ())
    if standby.is_in_cluster:
        loop.proc.node.own(Departures).hook(loop.proc.node)
    if standby.is_in_cluster or standby.polls:
        standby.claim = _claim(loop, service, key)
        standby.refusal = standby.claim.conflict if standby.allowed else None
    standby.leases_ticks = may_need_lease(loop)
    if standby.refusal is not None or standby.must_decline:
        return _begun(loop, standby, False)
    if standby.leases_ticks and standby.allowed and _has_given_up(loop, key):
        _try_later(loop, NameFree(standby.ref, key, None), YIELD_TIME)
        return _begun(loop, standby, False)
    if is_task(loop.proc) and getattr(service, "waits", True):
        return _register_async(loop, standby, standby.register_at_start, _begun)
    return _begun(loop, standby, standby.register_at_start())


def _has_given_up(loop: "BehaviourLoop", name: Any) -> bool:
    """Return whether this is the restart of a holder that has passed its name on."""
    given_up, key = loop.proc.node.own(Claims).given_up, name_key("global", name)
    found = key in given_up
    given_up.discard(key)
    return found


def _try_later(loop: "BehaviourLoop", free: NameFree, seconds: float) -> None:
    node = loop.proc.node
    node.timers.arm(node.clock.now() + seconds, node.new_ref(), loop.proc.pid, free)


def _claim(loop: "BehaviourLoop", service: Any, key: Any) -> Claim:
    registry = "global" if isinstance(loop.name, Global) else id(service)
    code = class_name(class_of(loop.proc))
    return Claim(loop.proc, name_key(registry, key), f"name {shown(key)}", code)


def _begun(loop: "BehaviourLoop", standby: Standby, won: bool) -> Any:
    if won:
        if standby.is_in_cluster:
            LOG.info("%r leads: it has the name %r", loop.proc.pid, standby.key)
        return _lead(loop, standby)
    if standby.refusal is not None:
        loop.quit(NORMAL, ("name_refused", standby.refusal))
    holder = standby.holder
    if not standby.allowed:
        nobody = getattr(standby.service, "when_nobody", None) if holder is None else None
        loop.quit(NORMAL, nobody or ("already_started", holder))
    holds = "" if holder is None else f", which {holder!r} holds"
    LOG.info("%r waits for the name %r%s", loop.proc.pid, standby.key, holds)
    standby.has_predecessor = holder is not None
    standby.note_holder()
    loop.standby = standby
    loop.mark()
    loop.answer_starter(True, loop.proc.pid)
    _poll_later(loop, standby)
    return None


def _poll_later(loop: "BehaviourLoop", standby: Standby) -> None:
    """Let a standby that polls try again after a pause, and learn why the holder ends."""
    if standby.polls:
        if standby.watch is None and (holder := standby.holder) is not None:
            standby.watch = process.monitor(holder)
        loop.proc.put(NameFree(standby.ref, standby.key, None))


async def _register_async(
    loop: "BehaviourLoop", standby: Standby, register: Callable[[], bool], then: Callable[..., Any]
) -> None:
    """Register in a separate process, because a name service blocks and a task must not."""
    from otpy._runtime.tasks import run_sync

    won = await run_sync(offload, loop.proc, as_own_process(loop.proc.node, register))
    if is_awaitable(result := then(loop, standby, won)):
        await result


def handle(loop: "BehaviourLoop", item: Any) -> Any:
    """Handle an item of a standby's mailbox: refuse a call, keep other items for later.

    ``NameFree`` makes the standby try to get its name. In an async process this may return an
    awaitable, which ends after the try.
    """
    standby = loop.standby
    assert standby is not None
    if isinstance(item, NameFree):
        return _free(loop, standby, item) if item.ref == standby.ref else None
    if isinstance(item, Down) and item.ref == standby.watch:
        standby.watch = None
        if standby.restart == "transient" and is_word(item.reason, NORMAL):
            loop.stop(NORMAL, None)
    elif isinstance(item, Call):
        decline(loop.proc, item.from_, ("standby", standby.holder))
    else:
        hold(loop.proc, item)
    return None


def _free(loop: "BehaviourLoop", standby: Standby, free: NameFree) -> Any:
    node = loop.proc.node
    now = node.clock.now()
    pause = node.own(Claims).takeover_pause if is_shutdown(free.reason) else 0.0
    if standby.leases_ticks and lacks_database(node):
        pause += YIELD_TIME
    if standby.pause(free, pause):
        _try_later(loop, free, pause)
        return None
    due = standby.due(now)
    if due > now:
        node.timers.arm(due, node.new_ref(), loop.proc.pid, free)
        return None
    return _try(loop, standby, free.reason)


def _try(loop: "BehaviourLoop", standby: Standby, why: Any) -> Any:
    if standby.restart == "transient" and is_word(why, NORMAL):
        loop.stop(NORMAL, None)
    if standby.claim is not None and is_shutdown(why):
        # The previous holder stopped gracefully, so this process does not count as the restart of a
        # crashed leader, which could take the name even in a stopping tree.
        standby.claim.follows()
    if standby.must_decline:
        return _decline(loop, standby)
    standby.note_vacancy(why)
    standby.ref = loop.proc.node.new_ref(loop.proc.pid.number)
    if is_task(loop.proc):
        return _register_async(loop, standby, standby.register, _tried)
    return _tried(loop, standby, standby.register())


def _decline(loop: "BehaviourLoop", standby: Standby) -> None:
    """Leave a free name to the other nodes. If the name has a quorum, give its lease back."""
    LOG.info("%r does not take over the name %r: it is about to stop", loop.proc.pid, standby.key)
    if isinstance(loop.name, Global) and loop.name.quorum is not None:
        standby.service.decline(standby.key, standby.pid)


def _tried(loop: "BehaviourLoop", standby: Standby, won: bool) -> Any:
    if not won:
        standby.note_holder()
        _poll_later(loop, standby)
        return None
    if standby.watch is not None:
        process.demonitor(standby.watch, flush=True)
    LOG.info("%r takes over the name %r", loop.proc.pid, standby.key)
    loop.proc.node.events.emit(
        "name_taken_over", name=name_text(loop.name), pid=pid_text(loop.proc.pid)
    )
    loop.standby = None
    loop.mark()
    put_back(loop.proc)
    return _lead(loop, standby)


def _lead(loop: "BehaviourLoop", standby: Standby) -> Any:
    """Run ``init`` of a process that has got its name; a cluster-wide one begins a term."""
    if standby.claim is not None:
        standby.claim.leads()
    if is_cluster_wide(loop.name):
        loop.proc.term = NameTerm(loop, standby)
        if loop.as_child is not None:
            loop.as_child.begins_to_lead(standby.has_predecessor)
    return loop.run_init()
