"""Elections by what the cluster has already: global names, leases with a quorum, and groups.

None of them needs a store. The holder of a name or lease is the candidate's process itself, so
``Global("warmer")`` is also the address of the leader.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar

from otpy import global_, pg, process
from otpy._runtime._current import current
from otpy.election._answers import Acquired, Holder, Lost, Taken, Undecided
from otpy.election._elector import Elections
from otpy.election.store import Now, Store, StoreElection, Watch, pid_of
from otpy.global_ import _GlobalNames
from otpy.global_._lease_candidates import SERVER as LEASE_SERVER
from otpy.global_._server import SERVER
from otpy.pg._server import key_of
from otpy.terms.errors import (
    AlreadyStarted,
    BadArgument,
    CallExit,
    ReceiveTimeout,
    StoreError,
    StoreRefused,
)
from otpy.terms.messages import Down, GroupJoin, GroupLeave, NameFree
from otpy.terms.names import pid_to_stored
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown

SCOPE = "otpy_election"  # the scope of groups whose elections name no other scope
SETTLE_TIME = 0.25  # seconds in which a new scope of pg learns of the members on other nodes
RETRY_PAUSE = 5.0  # seconds until a follower tries again although nothing has changed


# Global names.


@dataclass(frozen=True)
class GlobalElection(StoreElection):
    is_local: ClassVar[bool] = True

    name: Any
    quorum: tuple[str, ...] | int | None = None

    def __post_init__(self) -> None:
        """Accept any name that ``Global`` accepts."""

    def store(self, candidate: str, now: Now) -> "GlobalStore":
        return GlobalStore(self, pid_of(candidate), now)

    def watch(self, candidate: str, now: Now) -> "GlobalWatch":
        return GlobalWatch(self)


class GlobalStore(Store[Any]):
    """The registrations of one candidate; its session is its lease, or else its pid."""

    def __init__(self, election: GlobalElection, pid: Pid, now: Now) -> None:
        self.name, self.quorum = election.name, election.quorum
        self.pid = pid
        self.now = now
        service = current().node.name_services.get("global")
        if not isinstance(service, _GlobalNames):
            raise StoreRefused(
                f"{current().node.name} is not part of a cluster; start it with "
                'start_node("NAME@HOST")'
            )
        self.service = service

    def acquire(self, session: Any, timeout: float) -> Acquired[Any] | Taken[Any]:
        sent = self.now()
        holder = self.service.whereis_name(self.name)
        if holder not in (None, self.pid) or not self._registered():
            is_held = (holder or self.service.whereis_name(self.name)) is not None
            return Taken(RETRY_PAUSE) if is_held else Undecided(RETRY_PAUSE)
        if self.quorum is None:
            return Acquired(sent, None, self.pid)
        lease = global_.lease(self.name)
        token = None if lease.token is global_.NO_TOKEN else lease.token
        return Acquired(sent, token, lease, lease)

    def _registered(self) -> bool:
        if self.service.whereis_name(self.name) == self.pid:
            return True
        if self.quorum is None:
            others = self.service.names_of(self.pid)
            if others and not self.service.names.many_names:
                raise StoreRefused(
                    f"{self.pid!r} has the global name {shown(others[0])} already, and a process "
                    "has one; give it a local name, or none"
                )
            # The loser of a conflict after a split is notified, and follows.
            return global_.register_name(self.name, self.pid, global_.random_notify_name)
        elector = current().node.own(Elections).electors.get(self.pid)
        if elector is not None:
            self.service.leases.electors[self.pid] = elector.pid
        return global_.register_name(self.name, self.pid, quorum=self.quorum)

    def renew(self, session: Any, timeout: float) -> float | Lost:
        sent = self.now()
        holder = self.service.whereis_name(self.name)
        if holder != self.pid:
            return Lost("key_gone" if holder is None else "other_holder")
        return sent

    def release(self, session: Any, timeout: float) -> None:
        if self.service.whereis_name(self.name) == self.pid:
            global_.unregister_name(self.name)

    def holder(self, timeout: float) -> Holder | None:
        pid = self.service.whereis_name(self.name)
        return None if pid is None else Holder(pid_to_stored(pid), None)


class GlobalWatch(Watch):
    """The wait for a name to become free.

    Nothing ends a monitor of a name but the end of its holder. So there is one for many waits, and
    another one only if a name server was started again without it.
    """

    def __init__(self, election: GlobalElection) -> None:
        self.name = election.name
        self.monitored: list[Pid | None] = []  # the name servers that know the monitor

    def wait(self, seconds: float) -> bool:
        names = current().node.names
        servers = [names.whereis(server) for server in (SERVER, LEASE_SERVER)]
        if self.monitored != servers:
            global_.monitor_name(self.name)
            self.monitored = servers
        try:
            process.receive(NameFree, timeout=seconds)
        except ReceiveTimeout:
            return False
        self.monitored = []
        return True


# Process groups.


@dataclass(frozen=True)
class Pg(StoreElection):
    """An election in which the candidate on the oldest node leads: ``Pg("warmer")``.

    The candidates join a process group, and the member with the smallest pid leads, which is a
    process of the node that started first. Each node decides from its own view of the group,
    without asking other nodes. So there may be two leaders while the views differ, as during a
    network split.

    ``scope`` names the scope of ``pg`` that holds the group. otpy starts the scope if necessary.
    """

    is_local: ClassVar[bool] = True

    name: Any
    scope: str = SCOPE

    def __post_init__(self) -> None:
        """Accept any value that can be a group. Raises ``BadArgument``."""
        key_of(self.name)
        if not (isinstance(self.scope, str) and self.scope):
            raise BadArgument(f"Pg(scope={shown(self.scope)}): expected the name of a scope")

    def store(self, candidate: str, now: Now) -> "PgStore":
        return PgStore(self, pid_of(candidate), now)

    def watch(self, candidate: str, now: Now) -> "PgWatch":
        return PgWatch(self)


class PgStore(Store[bool]):
    """The membership of one candidate; its session is True while it is a member."""

    def __init__(self, election: Pg, pid: Pid, now: Now) -> None:
        self.group, self.scope = election.name, election.scope
        self.pid = pid
        self.now = now
        self.resigned = False

    def acquire(self, session: bool | None, timeout: float) -> Acquired[bool] | Taken[bool]:
        sent = self.now()
        if (left := self._settling()) > 0:
            return Undecided(left)
        members = pg.get_members(self.group, scope=self.scope)
        if self.pid not in members:
            if self.resigned and members:
                return Taken(RETRY_PAUSE)  # as a member it might lead again at once
            try:
                pg.join(self.group, self.pid, scope=self.scope)
            except CallExit:
                raise StoreError(f"the scope {self.scope!r} of pg has just ended") from None
        leads = min(pg.get_members(self.group, scope=self.scope), default=None) == self.pid
        return Acquired(sent, None, True) if leads else Taken(RETRY_PAUSE, True)

    def _settling(self) -> float:
        """Start the scope if it does not run.

        Return the seconds in which it still learns of members on other nodes. A candidate that did
        not wait for that, because another one had started the scope, would lead beside the leader.
        """
        node = current().node
        if node.names.whereis(self.scope) is None:
            node.on_demand[self.scope] = node.clock.now()
            with suppress(AlreadyStarted):
                pg.start(self.scope)
        started = node.on_demand.get(self.scope)
        return 0.0 if started is None else max(0.0, started + SETTLE_TIME - node.clock.now())

    def renew(self, session: bool, timeout: float) -> float | Lost:
        sent = self.now()
        first = min(pg.get_members(self.group, scope=self.scope), default=None)
        if first is None:
            return Lost("key_gone")
        return sent if first == self.pid else Lost("other_holder")

    def release(self, session: bool, timeout: float) -> None:
        if self.renew(session, timeout) == Lost("other_holder"):
            return  # it stays a member, which may lead later
        self.resigned = True
        with suppress(CallExit):  # the scope has ended, and its groups with it
            pg.leave(self.group, self.pid, scope=self.scope)

    def holder(self, timeout: float) -> Holder | None:
        process.sleep(min(self._settling(), timeout))
        first = min(pg.get_members(self.group, scope=self.scope), default=None)
        return None if first is None else Holder(pid_to_stored(first), None)


class PgWatch(Watch):
    """The wait for a change of the group, or for the end of the scope that holds it."""

    def __init__(self, election: Pg) -> None:
        self.election = election
        self.ref: Ref | None = None

    def wait(self, seconds: float) -> bool:
        if self.ref is None:
            scope = process.monitor(self.election.scope)
            try:
                self.ref, _ = pg.monitor(self.election.name, scope=self.election.scope)
            except CallExit:
                process.demonitor(scope, flush=True)
                process.sleep(min(seconds, 1.0))  # the scope does not run at the moment
                return False
            return True
        try:
            message = process.receive(GroupJoin, GroupLeave, Down, timeout=seconds)
        except ReceiveTimeout:
            return False
        if isinstance(message, Down):
            self.ref = None
            # The candidate would start the scope again, so let the scope's supervisor go first.
            process.sleep(min(seconds, RETRY_PAUSE))
        return True
