"""Groups of processes that this node shares with Erlang's ``pg`` on BEAM nodes: ``otpy.beam.pg``.

``pg.start_link()`` starts a scope on this node, best as ``pg.child_spec()`` under a supervisor.
Each BEAM node with a scope of the same name then lists the members of this node, and this node
lists theirs. Elixir starts the scope "pg" with ``-kernel start_pg true`` or ``:pg.start_link()``.

The name of a group is any value that you can send to a BEAM node. ``Atom("users")`` and ``"users"``
are two groups. These groups are separate from the groups of ``otpy.pg``, and other otpy nodes are
not asked for their members.

A new BEAM node is found within a second or two. An unexpected message would crash ``pg`` on a BEAM
node, so otpy does not let you send messages to the scope's name there. Do not send any to the
scope's pid either.

**Do not let the smallest pid of a process group lead if the group has members in both languages.**
Python and Elixir sort pids differently, so each side may choose a member of the other. Use
``election.BeamGlobal`` instead.

``Phoenix.PubSub`` sends its broadcasts through a group, whose members get ``("forward_to_local",
topic, message, dispatcher)`` for every topic. This joins a pubsub named ``Shop.PubSub`` that has
``pool_size: 1``::

    from otpy import process
    from otpy.beam import Atom, elixir, pg

    SCOPE, GROUP = elixir("Phoenix.PubSub"), elixir("Shop.PubSub.Adapter")

    def broadcast(topic, message):
        forwarded = (Atom("forward_to_local"), topic, message, elixir("Phoenix.PubSub"))
        local = pg.get_local_members(GROUP, scope=SCOPE)
        for pid in {*pg.get_members(GROUP, scope=SCOPE)} - {*local}:
            process.send(pid, forwarded)

    pg.start_link(SCOPE)
    pg.join(GROUP, process.self_pid(), scope=SCOPE)
    broadcast("prices", (Atom("changed"), "tea", 3))
"""

from functools import partial
from typing import Any

from otpy import gen_server, pg
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime._current import check_may_wait, current
from otpy.beam._machines.pg import GroupName
from otpy.beam._pg_server import PREFIX, BeamServer, beams_of
from otpy.pg._server import Join, Leave, Scope, Scopes, begin_monitor, local_groups
from otpy.terms.errors import CallExit
from otpy.terms.names import local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOPROC

DEFAULT = "pg"


def start_link(scope: str = DEFAULT) -> Pid:
    """Start a scope on this node, linked to the caller: ``pg:start_link/0,1``.

    Raises ``AlreadyStarted``; ``BadArgument`` if the node was started without ``beam=``;
    ``NotAName``; in a coroutine ``WouldBlockLoop``.
    """
    check_may_wait("beam.pg.start_link")
    beams_of(current().node)
    name = local_key(scope)
    return gen_server.start_link(BeamServer, name, name=PREFIX + name)


def child_spec(scope: str = DEFAULT) -> ChildSpec:
    """Return the child specification of a scope, with the id ``("beam.pg", name)``."""
    name = local_key(scope)
    return ChildSpec(id=("beam.pg", name), start=(start_link, (name,)))


def join(group: Any, pids: Pid | list[Pid] | tuple[Pid, ...], *, scope: str = DEFAULT) -> None:
    """Let processes of this node join a group: ``pg:join/2,3``.

    A process can join a group several times, and must leave it as often. Raises ``BadArgument`` for
    a pid of another node; ``NotSendable`` for a group without a term; ``CallExit("noproc")`` if the
    scope does not run here; in a coroutine ``WouldBlockLoop``.
    """
    check_may_wait("beam.pg.join")
    key = GroupName.of(group, "group")
    beams_of(current().node).beams.codec.encode(key.value, "group")  # may be an atom too many
    request: Any = Join(key, pg._checked_members("join", pids))
    gen_server.call(PREFIX + local_key(scope), request, timeout=None)


def leave(group: Any, pids: Pid | list[Pid] | tuple[Pid, ...], *, scope: str = DEFAULT) -> bool:
    """Let processes of this node leave a group: ``pg:leave/2,3``.

    Returns False if none of them was a member (OTP: ``not_joined``). Raises as ``join``.
    """
    check_may_wait("beam.pg.leave")
    request: Any = Leave(GroupName.of(group, "group"), pg._checked_members("leave", pids))
    left: bool = gen_server.call(PREFIX + local_key(scope), request, timeout=None)
    return left


def get_members(group: Any, *, scope: str = DEFAULT) -> list[Pid]:
    """Return the members on this node and all BEAM nodes: ``pg:get_members/1,2``.

    This only reads a table of this node, so it never waits. The list is empty if the group has no
    members or the scope does not run here.
    """
    node, key = current().node, GroupName.of(group, "group")
    return node.own(Scopes).members(node, PREFIX + local_key(scope), key)


def get_local_members(group: Any, *, scope: str = DEFAULT) -> list[Pid]:
    """Return the members on this node, as ``get_members`` does: ``pg:get_local_members/1,2``."""
    node = current().node
    return [pid for pid in get_members(group, scope=scope) if node.is_here(pid)]


def which_groups(*, scope: str = DEFAULT) -> list[Any]:
    """Return the groups that have members: ``pg:which_groups/0,1``.

    Raises ``CallExit("noproc")`` if the scope does not run here.
    """
    node, found = current().node, _running("which_groups", scope)
    return [key.value for key in node.own(Scopes).groups(node, found)]


def which_local_groups(*, scope: str = DEFAULT) -> list[Any]:
    """Return the groups that have members on this node: ``pg:which_local_groups/0,1``."""
    node, found = current().node, _running("which_local_groups", scope)
    return [key.value for key in local_groups(node, found)]


def monitor(group: Any, *, scope: str = DEFAULT) -> tuple[Ref, list[Pid]]:
    """Return a ref and the members of a group, and report every later change: ``pg:monitor/1,2``.

    Until ``demonitor`` the current process receives ``GroupJoin(ref, group, pids)`` and
    ``GroupLeave(ref, group, pids)``. This never waits. Raises as ``join``.
    """
    key, found = GroupName.of(group, "group"), _running("monitor", scope)
    return begin_monitor(found, partial(found.groups.monitor, key))


def monitor_scope(*, scope: str = DEFAULT) -> tuple[Ref, list[tuple[Any, list[Pid]]]]:
    """Do as ``monitor``, for all groups of the scope: ``pg:monitor_scope/0,1``.

    Returns a ref, and each group with its members. These are pairs, because Python regards
    ``Atom("users")`` and ``"users"`` as one key of a dict.
    """
    found = _running("monitor_scope", scope)
    ref, table = begin_monitor(found, found.groups.monitor_scope)
    return ref, [(key.value, members) for key, members in table.items()]


def demonitor(ref: Ref, *, scope: str = DEFAULT) -> bool:
    """Remove a monitor, and return whether it existed: ``pg:demonitor/1,2``."""
    return pg.demonitor(ref, scope=PREFIX + local_key(scope))


def _running(what: str, scope: str) -> Scope:
    node, name = current().node, local_key(scope)
    found = node.own(Scopes).find(node, PREFIX + name)
    if found is None:
        raise CallExit(NOPROC, ("beam.pg", what, (name,)))
    return found


__all__ = [
    "child_spec",
    "demonitor",
    "get_local_members",
    "get_members",
    "join",
    "leave",
    "monitor",
    "monitor_scope",
    "start_link",
    "which_groups",
    "which_local_groups",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
