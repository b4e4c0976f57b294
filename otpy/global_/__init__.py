"""Names and locks that all connected nodes share, as in Erlang's module ``global``.

Usually you just give a server ``name=Global("stock")``, and a supervised child whose name is taken
then waits as a *standby*. Use this module to register a name yourself, to take a lock, or to change
a quorum. The process that has a name is its *holder*. A name with a quorum is held as a *lease*,
which a majority of the nodes must keep granting.

``start_node`` starts the *name server* that each node needs. On a plain ``Node``, call
``global_.start``.

- If two processes register a name at the same time, at most one succeeds.
- Once your process has learned that a holder has ended, the name is free for you to take. Other
  nodes may still return the dead pid for a moment, and a call to that pid fails with "noproc".
- While a node is out of reach, the other nodes do not see its names. The names return when the node
  reconnects.
- While a name is held with a quorum, a registration without a quorum is refused, and vice versa.
  The two sides of a split cannot check that, so define a name with a quorum once, and import it
  everywhere.

A text such as ``global:sync/0`` in this module names the function's counterpart in Erlang.

## Standbys

A standby has a pid, but runs ``init`` only when it takes over, so a mistake in ``init`` does not
stop a deploy. Neither taking over nor losing the name counts towards the supervisor's limit on
restarts. Supervisors, pools, stages and state machines can be standbys too.

## What a lease guarantees

**No two processes hold a valid lease on one name at the same time**, even if nodes are cut off,
frozen or restarted. This rests on four conditions:

- No clock runs more than 1% fast or slow, and clocks keep counting while a machine is suspended. A
  paused virtual machine can break this: see ``otpy.Lease.valid``.
- All nodes have the same ``quorum=`` and ``lease_time``. To change the list, use
  ``global_.add_member`` and ``global_.remove_member``.
- If you give only a number, as in ``quorum=3``, you never run more nodes than that, even during a
  deploy. The number means "three nodes in all", so a fourth node leaves you without a leader, which
  the nodes report as ``name_no_quorum``.
- If you give a node a ``state_dir``, a folder in which it records the leases that it has granted,
  that folder is not lost. If you do lose it, remove the node from the quorum before you start it
  again, and then add it anew.

A process can still be paused right after ``lease.valid()`` has returned true, so send
``lease.token`` with your writes. A lease has a token only if you list the nodes by name, and a
majority of them have a ``state_dir``.

## Choosing who stays after a split

To choose between two holders after a split, register the name with a **resolver**: a top-level
function that gets the name and both pids, and returns the one that keeps it. The other process
keeps running, so the resolver below also ends it.

This test lets the holder on ``b`` stay:

```python
from otpy import GenServer, gen_server, global_, process


def prefer_b(name, one, other):
    keep, lose = (one, other) if one.node.startswith("b@") else (other, one)
    process.exit(lose, "shutdown")
    return keep


def register():
    global_.register_name("report", gen_server.start(GenServer, None), prefer_b)


def test_the_resolver_chooses_who_stays(cluster):
    nodes = cluster(2)
    nodes.partition({"a"}, {"b"})
    nodes.multicall(nodes.nodes, register)
    nodes.heal()
    nodes.wait_for(lambda: nodes.call("a", global_.whereis_name, "report").node == "b@127.0.0.1")
```
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, Literal

from otpy import gen_server, process
from otpy._behaviours._supervision.stop_limits import await_ends
from otpy._distribution.codec import encode, function_text
from otpy._inspection.answers import Subjects
from otpy._inspection.names import item
from otpy._runtime import nodes
from otpy._runtime._current import check_may_wait, current, current_or_none
from otpy._runtime._default import check_node
from otpy._runtime._role import note_global_name
from otpy._runtime.dead_pids import DeadPids
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.reports import shown_process
from otpy.global_ import _kinship
from otpy.global_._base_lease import NO_TOKEN, NoToken
from otpy.global_._lease import Lease, LeasedNames, add_member, lease, members, remove_member
from otpy.global_._lease_candidates import SERVER as LEASE_SERVER
from otpy.global_._lease_candidates import Leases
from otpy.global_._lease_server import start_leases
from otpy.global_._lease_store import Folder, checked_folder
from otpy.global_._locks import LockId, del_lock, set_lock, trans
from otpy.global_._machines.names import (
    BUILT_IN,
    DEFAULT,
    NOTIFY_ALL,
    RANDOM_EXIT,
    RANDOM_NOTIFY,
    Names,
    Registration,
)
from otpy.global_._machines.rate_alarm import RateAlarm
from otpy.global_._server import SERVER, NameServer, server_of
from otpy.terms.defaults import LEASE_TIME, NAMES_PER_MINUTE
from otpy.terms.errors import BadArgument, NotDistributed, NotRegistered, NotSendable
from otpy.terms.names import At, Global, Quorum, quorum_of
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, in_seconds, is_seconds, is_whole

LOG = logger("otpy.global")
random_exit_name = RANDOM_EXIT
random_notify_name = RANDOM_NOTIFY
notify_all_name = NOTIFY_ALL
Resolver = ByName[str | Callable[[Any, Pid, Pid], Pid | None]]


def _end_holders(holders: list[Pid], seconds: float) -> None:
    """End these processes while the node is still connected, and wait until their code has stopped.

    Another process then gets a name only after its holder's code has stopped. The supervision trees
    have stopped by now, so these holders have no supervisor, or were killed and still run. For the
    first half of ``seconds`` they may shut down. Then they are killed.
    """
    node = current().node
    waiting = {process.monitor(pid): pid for pid in holders}
    for pid in holders:
        node.deadline.pass_on(process.self_pid(), pid, seconds / 2)
        process._shut_down(pid, seconds / 2)
    await_ends(waiting, seconds / 2)
    for pid in waiting.values():
        if (proc := node.procs.get(pid)) is not None and proc.alive:
            text = f"killed {shown_process(proc)} after {seconds / 2:.1f} s, because its node stops"
            node.deadline.report_loss(LOG, text, killed=pid)
        process.exit(pid, "kill")
    await_ends(waiting, seconds / 2)
    for pid in waiting.values():
        held = node.cluster_names(pid)
        what = f"its names {held!r}" if held else "over"
        text = "%s stops while the code of %r still runs; others may take %s now"
        LOG.warning(text, node.name, pid, what)
    node.orphans.report_named()


class _GlobalNames:
    scope: Literal["node", "cluster"] = "cluster"

    def __init__(
        self, node: Node, lease_time: float, state_dir: Folder | None, rate_alarm: RateAlarm | None
    ) -> None:
        self.node = node
        self.rate_alarm = rate_alarm
        self.leases = Leases(node, self, lease_time, state_dir)
        self.names = Names(node.name, is_dead=self.dead)
        self.since: dict[Pid, float] = {}  # when processes of this node got their names
        self.deaths = DeadPids(lambda pid: pid in self.names.named)
        node.own(Subjects).questions[_kinship.QUESTION] = _kinship.class_names

    def leased(self, quorum: tuple[str, ...] | int) -> LeasedNames:
        return LeasedNames(self, self.leases, quorum)

    def dead(self, pid: Pid) -> bool:
        return self.deaths.include(self.node, pid)

    def register_name(
        self, name: Any, pid: Pid, resolver: str = DEFAULT, force: bool = False
    ) -> bool:
        """Register the name on every connected node; return False if another process holds it.

        A holder that this node knows to be dead does not count. A leased name is refused.
        """
        encode(name, "name")
        note_global_name(self.node)
        if self.leases.whereis(name) is not None:
            return False
        dead = self._dead_holders(name)
        while True:
            request = ("register", Registration(name, pid, resolver, force, dead))
            done, others = gen_server.call(server_of(self.node), request, timeout=None)
            if done or not others or not all(self.dead(other) for other in others):
                return bool(done)
            dead += others  # other nodes do not know yet that these have ended

    def _dead_holders(self, name: Any) -> tuple[Pid, ...]:
        return tuple(held for held in self.names.table.get(name, ()) if self.dead(held))

    def names_of(self, pid: Pid) -> list[Any]:
        """Return the names that a process holds, including leased ones."""
        leased = [name for name, pids in list(self.leases.holders.table.items()) if pid in pids]
        return [*self.names.named.get(pid, ()), *leased]

    def end_holders(self, _reason: object, seconds: float) -> None:
        leased = (pid for pids in list(self.leases.holders.table.values()) for pid in pids)
        holders = {*self.names.named, *leased}
        _end_holders([pid for pid in holders if self.node.is_here(pid)], seconds)

    def register_or_monitor(self, name: Any, pid: Pid, ref: Ref) -> bool:
        note_global_name(self.node)
        if self.leases.whereis(name) is not None:
            self.monitor_name(name, pid, ref)
            return False
        registration = Registration(name, pid, DEFAULT, dead=self._dead_holders(name))
        request = ("register_or_monitor", registration, ref)
        done, _ = gen_server.call(server_of(self.node), request, timeout=None)
        return bool(done)

    def why_stranger(self, name: Any, pid: Pid, holder: Pid) -> str | None:
        return _kinship.why_stranger(self.node, name, pid, holder)

    def unregister_name(self, name: Any) -> None:
        holder = self.leases.whereis(name)
        server = server_of(self.node) if holder is None else At(LEASE_SERVER, holder.node)
        gen_server.call(server, ("unregister", name), timeout=None)

    def whereis_name(self, name: Any) -> Pid | None:
        """Return the holder, or None.

        It is never a process that this node knows to be dead, and never one of this node whose
        registration may still be refused.
        """
        if self.leases.holders.table and (holder := self.leases.whereis(name)) is not None:
            return holder
        return self.whereis_plain(name)

    def whereis_plain(self, name: Any) -> Pid | None:
        """Do the same as ``whereis_name``, but only for names without a quorum."""
        claims = self.names.table.get(name)
        if claims is None:
            return None
        node, pending = self.node, self.names.pending
        is_here, peers = node.is_here, node.connections.peers
        live = [
            pid
            for pid in claims
            if not self.dead(pid)
            and ((name, pid) not in pending if is_here(pid) else pid.node in peers)
        ]
        return min(live, default=None)

    def send(self, name: Any, message: Any) -> Pid:
        pid = self.whereis_name(name)
        if pid is None:
            raise NotRegistered(f"no process is registered globally as {shown(name)}")
        process.send(pid, message)
        return pid

    def monitor_name(self, name: Any, pid: Pid, ref: Ref) -> None:
        """Send ``NameFree(ref, name, reason)`` to ``pid`` as soon as the name is free."""
        if name in self.leases.holders.table:
            gen_server.cast(At(LEASE_SERVER, self.node.name), ("monitor", name, pid, ref))
        else:
            self.monitor_plain(name, pid, ref)

    def monitor_plain(self, name: Any, pid: Pid, ref: Ref) -> None:
        """Do the same as ``monitor_name``, but only for names without a quorum."""
        gen_server.cast(server_of(self.node), ("monitor", name, pid, ref))


def start(
    node: Node,
    multi_name_action: Literal["deny", "allow"] = "deny",
    *,
    lease_time: Seconds = LEASE_TIME,
    state_dir: str | Path | Folder | None = None,
    names_per_minute: int | None = NAMES_PER_MINUTE,
) -> None:
    """Start the global name server of a node.

    If the server runs already, nothing happens. If it was killed, it starts again without names
    and with its first options.

    ``multi_name_action="allow"`` lets one process have several names, as OTP's
    ``global_multi_name_action`` does. ``lease_time`` is the length in seconds of the leases of
    names with a quorum, and must be the same on all nodes. ``state_dir`` is the directory where
    this node stores the leases that it has granted; no other node may use it.

    If this node registers more than ``names_per_minute`` names within a minute, it logs a warning
    and emits the event ``names_registered_often``. None turns this off.

    Raises ``BadArgument``, and ``NodeError`` or ``OSError`` for a ``state_dir`` that it cannot use.
    """
    lease_time = in_seconds(lease_time)
    check_node("global_.start", node)
    rate_alarm = _check_names_options(lease_time, names_per_minute)
    if multi_name_action not in ("deny", "allow"):
        raise BadArgument(
            f"multi_name_action={shown(multi_name_action)}; expected 'deny' or 'allow'"
        )
    service = node.name_services.get("global")
    if isinstance(service, _GlobalNames):
        _start_again(service)
        return
    check_may_wait("global_.start")
    service = _GlobalNames(node, float(lease_time), checked_folder(state_dir), rate_alarm)
    service.names.many_names = multi_name_action == "allow"
    with _process_of(node):
        start_leases(service.leases)
        gen_server.start(NameServer, service, name=SERVER)
    node.delivery.death_listeners["global"] = service.deaths.mark_dead
    node.names_of.append(service.names_of)
    node.before_stop(service.end_holders)
    node.name_services["global"] = service
    node.listings["global"] = partial(_list_global_names, service)
    node.listings["lease"] = partial(_list_leases, service)


def _process_of(node: Node) -> AbstractContextManager[object]:
    """Return a context in which the current thread is a process of the node."""
    here = current_or_none()
    return nullcontext() if here is not None and here.node is node else node.attached()


def _start_again(service: _GlobalNames) -> None:
    if service.node.names.whereis(SERVER) is None:
        check_may_wait("global_.start")
        many_names = service.names.many_names
        service.names = Names(service.node.name, many_names=many_names, is_dead=service.dead)
        with _process_of(service.node):
            gen_server.start(NameServer, service, name=SERVER)


def _check_names_options(lease_time: Any, names_per_minute: Any) -> RateAlarm | None:
    """Check options of ``start``; return the alarm for many names. Raises ``BadArgument``."""
    if not is_seconds(lease_time) or not 0 < lease_time < float("inf"):
        raise BadArgument(f"lease_time={shown(lease_time)}; expected a number of seconds above 0")
    if names_per_minute is None:
        return None
    if not is_whole(names_per_minute, 0):
        raise BadArgument(
            f"names_per_minute={shown(names_per_minute)}; expected an int of at least 0, or None"
        )
    return RateAlarm(names_per_minute, 60.0)


def _service() -> _GlobalNames:
    node = current().node
    service = node.name_services.get("global")
    if not isinstance(service, _GlobalNames):
        raise NotDistributed(f"{node.name} has no global names; call global_.start(node) first")
    return service


def _resolver_text(resolve: Resolver) -> str:
    if isinstance(resolve, str):
        if resolve in BUILT_IN:
            return resolve
    elif callable(resolve):
        try:
            return function_text(resolve)
        except NotSendable, AttributeError:  # a lambda, or an object without a name
            pass
    raise BadArgument(
        f"resolve={shown(resolve)}; expected random_exit_name, random_notify_name, notify_all_name "
        "or a module-level function (name, pid1, pid2) -> pid or None"
    )


def _checked_key(what: str, name: Any, pid: object) -> Any:
    check_may_wait(f"global_.{what}")
    key = Global(name).name
    if not isinstance(pid, Pid):
        raise BadArgument(f"{what}({shown(name)}, {shown(pid)}): expected a Pid")
    return key


def register_name(
    name: Any, pid: Pid, resolve: Resolver = DEFAULT, *, quorum: Quorum | None = None
) -> bool:
    """Give a process a name on all connected nodes, and return whether that has succeeded.

    When you get True, every connected node sees the name. You get False if the name is taken, or if
    the process's node is not connected. You also get False if the process has a global name
    already, unless the node has ``multi_name_action="allow"``.

    ``resolve`` decides what happens if two holders meet after a network split:

    - By default, the holder on the older node keeps the name. The other process gets the exit
      signal ``("name_conflict", name, winner)``.
    - With ``random_exit_name``, the process that loses is killed.
    - With ``random_notify_name``, the process that loses only receives the message
      ``("global_name_conflict", name)``.
    - With ``notify_all_name``, both processes lose the name, and each receives
      ``("global_name_conflict", name, other_pid)``.
    - Your own function is called as ``resolve(name, pid1, pid2)``. It returns the pid that keeps
      the name, or None to free the name. Define the function at the top level of a module.

    With ``quorum``, a list of node names or their number, the process holds the name as a lease,
    which you can get from ``global_.lease``. The process must then run on this node. The result is
    False if no majority grants the lease within twice ``lease_time``. If the process later loses
    the lease, it gets the exit signal ``("lease_lost", name)``.

    Raises ``NotAName``, ``BadArgument`` or ``NotDistributed``. In Erlang, this is
    ``global:register_name/3``.
    """
    key = _checked_key("register_name", name, pid)
    if quorum is None:
        return _service().register_name(key, pid, _resolver_text(resolve))
    if resolve != DEFAULT:
        raise BadArgument(f"resolve={shown(resolve)} with a quorum; a lease has no conflicts")
    return _service().leased(quorum_of(quorum)).register_name(key, pid)


def re_register_name(name: Any, pid: Pid, resolve: Resolver = DEFAULT) -> bool:
    """Register ``pid`` in place of the present holder: ``global:re_register_name/3``.

    Otherwise as ``register_name``.
    """
    key = _checked_key("re_register_name", name, pid)
    return _service().register_name(key, pid, _resolver_text(resolve), force=True)


def unregister_name(name: Any) -> None:
    """Release a name; an unknown name is ignored."""
    check_may_wait("global_.unregister_name")
    _service().unregister_name(Global(name).name)


def whereis_name(name: Any) -> Pid | None:
    """Return the holder of the name, or None."""
    return _service().whereis_name(Global(name).name)


def registered_names() -> list[Any]:
    """Return the names that ``whereis_name`` finds: ``global:registered_names/0``."""
    service = _service()
    known = dict.fromkeys([*service.names.table, *service.leases.holders.table])
    return [name for name in known if service.whereis_name(name) is not None]


def send(name: Any, message: Any) -> Pid:
    """Send a message to the holder and return the holder's pid. Raises ``NotRegistered``."""
    return _service().send(Global(name).name, message)


def monitor_name(name: Any) -> Ref:
    """Ask for a message when a name becomes free, and return the monitor's reference.

    The calling process receives ``NameFree(ref, name, reason)``. If the name has no holder now, the
    message comes at once.
    """
    me = current()
    ref = me.node.new_ref(me.pid.number)
    _service().monitor_name(Global(name).name, me.pid, ref)
    return ref


def sync() -> None:
    """Return when this node and every connected one know each other's names: ``global:sync/0``.

    If a node does not answer, the wait for it ends with its session, within ``net_ticktime``.
    """
    check_may_wait("global_.sync")
    here = _service().node
    asked = gen_server.reqids_new()
    for peer in here.connections.visible():  # all at once, so that silent nodes do not add up
        gen_server.send_request(SERVER, ("sync", peer), peer, asked)
    while gen_server.receive_response(asked) != "no_request":
        pass  # a lost node counts as an answer, because its names are gone


def disconnect() -> list[str]:
    """End the sessions with all visible nodes; return these nodes: ``global:disconnect/0``.

    Hidden connections stay. When it returns, the names and locks of those nodes are gone here.
    This node soon reconnects to those that discovery finds, as after ``node.disconnect``. The
    other nodes stay connected to each other. Raises ``NotDistributed``.
    """
    check_may_wait("global_.disconnect")
    here = _service().node
    gone = [name for name in here.connections.visible() if nodes.disconnect(name)]
    return sorted(gone)


__all__ = [
    "NO_TOKEN",
    "Lease",
    "LockId",
    "NoToken",
    "Resolver",
    "add_member",
    "del_lock",
    "disconnect",
    "lease",
    "members",
    "monitor_name",
    "notify_all_name",
    "random_exit_name",
    "random_notify_name",
    "re_register_name",
    "register_name",
    "registered_names",
    "remove_member",
    "send",
    "set_lock",
    "start",
    "sync",
    "trans",
    "unregister_name",
    "whereis_name",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names


def _list_global_names(service: _GlobalNames, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the global names with their holders; with ``own`` those of this node's processes."""
    node, names = service.node, service.names
    if own:
        held = [names.named.get(pid, ()) for pid in list(names.named) if node.is_here(pid)]
        wanted = [name for of_one in held for name in list(of_one)]
    else:
        wanted = list(names.table)
    now = node.clock.now()
    for name in wanted:
        holder = service.whereis_plain(name)
        if holder is not None:
            since = service.since.get(holder)
            seconds = None if since is None else now - since
            yield item(node, Global(name), "global", holder, seconds=seconds)


def _list_leases(service: _GlobalNames, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the leases with their holders; with ``own`` those of this node's processes.

    A name that processes of this node wait for is an election without a leader if nobody has it.
    """
    found = service.leases
    node, now = service.node, service.node.clock.boottime()
    for name, pids in found.holders.table.copy().items():
        holder = found.whereis(name)
        if holder is None or (own and not node.is_here(holder)):
            continue
        candidacy = found.candidacies.get((name, holder))
        token = pids.get(holder) if candidacy is None else candidacy.token
        seconds = None if candidacy is None or candidacy.since is None else now - candidacy.since
        yield item(node, Global(name), "lease", holder, seconds=seconds, token=token)
    wanted = {name: one.candidate for (name, _), one in found.candidacies.copy().items()}
    for name, candidate in wanted.items():
        if not own and found.whereis(name) is None:
            needed, connected = candidate.quorum.majority, len(candidate.reachable())
            yield item(
                node, Global(name), "lease", election=True, needed=needed, connected=connected
            )
