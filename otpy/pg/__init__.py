"""Process groups: named sets of processes on any nodes, as in Erlang's module ``pg``.

For example, each of your workers calls ``pg.join("workers", self_pid())``, and any node finds them
all with ``pg.get_members("workers")``.

**Scopes.** Groups live in a *scope*, which has a process on each node. ``start_node`` starts no
scope, so put ``pg.child_spec()`` among every node's children. The default scope is named "pg". You
can start further, independent scopes, and choose among them with ``scope=``.

If a scope's process restarts, it gets the members of other nodes back, but the members on its own
node must join again. So list the scope before its members, under a supervisor with the strategy
"rest_for_one".

**What each node sees.** A node sends the changes of its own members to the other nodes, and waits
for no answer. So two nodes may disagree for as long as a message travels, and during a network
split each side sees only its own members. In the end, all connected nodes agree, including a node
that joins late or returns after a split. The changes from one node arrive in order.

A text such as ``pg:leave/2,3`` in this module names the function's counterpart in Erlang.
"""

from functools import partial
from typing import Any

from otpy import gen_server, process
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime._current import check_may_wait, current, ends_caller
from otpy._runtime.arguments import checked_ref
from otpy._runtime.node import Node
from otpy._runtime.process_state import behaviour_of
from otpy._runtime.waiting import take_answer
from otpy.pg._server import (
    Join,
    Leave,
    Scope,
    Scopes,
    ScopeServer,
    UpdateMonitor,
    begin_monitor,
    checked_key,
    key_of,
    local_groups,
    readable,
)
from otpy.terms.errors import BadArgument, CallExit, NotRegistered, with_request
from otpy.terms.messages import GroupJoin, GroupLeave
from otpy.terms.names import class_wire_name, local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOPROC, is_word
from otpy.terms.texts import shown

ScopeName = str | type
DEFAULT = "pg"


# Scopes.


def start_link(scope: ScopeName = DEFAULT) -> Pid:
    """Start a scope on this node, linked to the caller: ``pg:start_link/0,1``.

    The scope's server is registered locally under the scope's name; a class stands for its text
    ``module:qualname``. Raises ``AlreadyStarted`` if a process has the name, ``NotAName``; in a
    coroutine ``WouldBlockLoop``.
    """
    check_may_wait("pg.start_link")
    name = _name(scope)
    return gen_server.start_link(ScopeServer, name, name=name)


def start(scope: ScopeName = DEFAULT) -> Pid:
    """Start a scope as ``start_link`` does, but without a link: ``pg:start/1``."""
    check_may_wait("pg.start")
    name = _name(scope)
    return gen_server.start(ScopeServer, name, name=name)


def child_spec(scope: ScopeName = DEFAULT) -> ChildSpec:
    """Return the child specification of a scope, with the id ``("pg", name)``.

    Raises ``NotAName``.
    """
    name = _name(scope)
    return ChildSpec(id=("pg", name), start=(start_link, (name,)))


# Members.


def join(
    group: Any, pids: Pid | list[Pid] | tuple[Pid, ...], *, scope: ScopeName = DEFAULT
) -> None:
    """Add a process of this node, or a list of such processes, to a group: ``pg:join/2,3``.

    ``group`` is any hashable value that can be sent to another node, of at most 64 KiB. Types
    count, so 1, 1.0 and True are three different groups.

    A process can join a group several times, even through one list, and must then leave as often.
    When the function returns, this node sees the new members, and the messages to the other nodes
    are on their way.

    Raises ``CallExit("noproc")`` if the scope does not run on this node. Raises ``BadArgument`` for
    a pid of another node (OTP's ``nolocal``), or for a value that is not a pid. An invalid group
    raises ``BadArgument`` or ``NotSendable``. In a coroutine, write ``await aio.pg.join(...)``,
    because this function raises ``WouldBlockLoop`` there.
    """
    check_may_wait("pg.join")
    name = _name(scope)
    _ask("join", group, name, Join(checked_key(group), _checked_members("join", pids)))


def leave(
    group: Any, pids: Pid | list[Pid] | tuple[Pid, ...], *, scope: ScopeName = DEFAULT
) -> bool:
    """Let processes of this node leave a group: ``pg:leave/2,3``.

    A process leaves once for each time that the list contains it. Returns False if none of them
    was a member (OTP: ``not_joined``). Raises as ``join``.
    """
    check_may_wait("pg.leave")
    name = _name(scope)
    request = Leave(checked_key(group), _checked_members("leave", pids))
    left: bool = _ask("leave", group, name, request)
    return left


def get_members(group: Any, *, scope: ScopeName = DEFAULT) -> list[Pid]:
    """Return the members on all nodes, each as often as it joined: ``pg:get_members/1,2``.

    The list is sorted, and begins with the members on the node that started first. It leaves out
    processes that this node knows to have ended, and those of nodes that are out of reach. It is
    empty if the group has no members or the scope does not run here.

    This only reads a table of this node, so it never waits and can be called in any kind of
    process. Raises ``BadArgument`` and ``NotSendable`` for a value that cannot be a group.
    """
    node, key = current().node, key_of(group)
    return node.own(Scopes).members(node, _name(scope), key)


def get_local_members(group: Any, *, scope: ScopeName = DEFAULT) -> list[Pid]:
    """Return the members on this node, as ``get_members`` does: ``pg:get_local_members/1,2``."""
    node = current().node
    return [pid for pid in get_members(group, scope=scope) if node.is_here(pid)]


def which_groups(*, scope: ScopeName = DEFAULT) -> list[Any]:
    """Return the groups that have members on any node: ``pg:which_groups/0,1``.

    A value whose class is not loaded on this node is left out. Raises ``NotRegistered`` if the
    scope does not run here (OTP: ``badarg``).
    """
    node, found = _reading(scope)
    return [group for _, group in readable(node.own(Scopes).groups(node, found))]


def which_local_groups(*, scope: ScopeName = DEFAULT) -> list[Any]:
    """Return the groups that have members on this node: ``pg:which_local_groups/0,1``.

    Raises as ``which_groups``.
    """
    node, found = _reading(scope)
    return [group for _, group in readable(local_groups(node, found))]


# Monitors.


def monitor(group: Any, *, scope: ScopeName = DEFAULT) -> tuple[Ref, list[Pid]]:
    """Watch a group, and return a reference and the current members: ``pg:monitor/1,2``.

    Until you call ``pg.demonitor``, the calling process receives ``GroupJoin(ref, group, pids)``
    and ``GroupLeave(ref, group, pids)``. You get one message for each call of ``pg.join`` or
    ``pg.leave``, for each member that ends, and for each node that is lost, in the order of these
    events. You get no message if the scope itself ends.

    The returned list may contain a process that has just ended, whose ``GroupLeave`` then follows.
    This function never waits, so you can call it in any kind of process. Its other errors are the
    same as for ``pg.join``.
    """
    key, found = key_of(group), _running("monitor", scope)
    return begin_monitor(found, partial(found.groups.monitor, key))


def monitor_scope(*, scope: ScopeName = DEFAULT) -> tuple[Ref, dict[Any, list[Pid]]]:
    """Do as ``monitor``, for all groups of the scope: ``pg:monitor_scope/0,1``.

    Returns a ref and a dict with the members of each group. Groups whose class is not loaded on
    this node are left out and not reported. The dict has one entry for groups that Python regards
    as equal (1 and 1.0), and none for a group whose hash or comparison fails; ``get_members``
    works for each of them.
    """
    found = _running("monitor_scope", scope)

    def begin(ref: Ref, pid: Pid) -> list[tuple[Any, list[Pid]]]:
        table = found.groups.monitor_scope(ref, pid)
        known = readable(list(table))
        for key in table.keys() - {key for key, _ in known}:
            found.missed.setdefault(key, {})[ref] = None
        return [(group, table[key]) for key, group in known]

    ref, table = begin_monitor(found, begin)
    groups: dict[Any, list[Pid]] = {}
    for group, members in table:
        try:
            groups[group] = members
        except BaseException as error:  # hash and comparison may be code of users
            if ends_caller(error):
                raise
    return ref, groups


def demonitor(ref: Ref, *, scope: ScopeName = DEFAULT) -> bool:
    """Remove a monitor, and return whether it existed: ``pg:demonitor/1,2``.

    Its messages are removed from the mailbox, and no more arrive. This never waits. Raises
    ``BadArgument``, ``CallExit("noproc")`` if the scope does not run here.
    """
    checked_ref(ref, "demonitor")
    me, found = current(), _running("demonitor", scope)
    with found.lock:
        pid = found.groups.demonitor(ref)
    if pid is None:
        return False
    process.unalias(ref)
    while take_answer(me, (ref,), (GroupJoin, GroupLeave)) is not None:
        pass
    me.node.delivery.put_message(found.pid, UpdateMonitor(pid))
    return True


def _name(scope: ScopeName) -> str:
    return class_wire_name(scope) if isinstance(scope, type) else local_key(scope)


def _checked_members(what: str, pids: Any) -> list[Pid]:
    """Return the processes of this node that join or leave. Raises ``BadArgument``."""
    node = current().node
    listed: list[Any] = [*pids] if isinstance(pids, (list, tuple)) else [pids]
    for pid in listed:
        if not isinstance(pid, Pid) or pid.creation != node.original_identity:
            raise BadArgument(
                f"{what}: {shown(pid):.80}; expected the pid of a process of {node.name}, or a "
                "list of them"
            )
    return listed


def _running(what: str, scope: ScopeName) -> Scope:
    node, name = current().node, _name(scope)
    found = node.own(Scopes).find(node, name)
    if found is None:
        raise _with_hint(CallExit(NOPROC, ("pg", what, (name,))), name)
    return found


def _ask(what: str, group: Any, scope: str, request: Any) -> Any:
    try:
        return gen_server.call(scope, request, timeout=None)
    except CallExit as error:
        if not is_word(error.reason, NOPROC):
            raise
        raise _with_hint(with_request(error, ("pg", what, (group,))), scope) from None


def _with_hint(error: CallExit, scope: str) -> CallExit:
    error._hint = f": {_missing(scope)}"
    return error


def _missing(scope: str) -> str:
    argument = "" if scope == DEFAULT else shown(scope)
    return (
        f"the scope {shown(scope)} does not run on {current().node.name}; put "
        f"pg.child_spec({argument}) before its members among a supervisor's children"
    )


def _reading(scope: ScopeName) -> tuple[Node, Scope]:
    node, name = current().node, _name(scope)
    if (found := node.own(Scopes).find(node, name)) is not None:
        return node, found
    pid = node.names.whereis(name)
    proc = None if pid is None else node.procs.get(pid)
    if proc is None or not isinstance(behaviour_of(proc).module, ScopeServer):
        raise NotRegistered(_missing(name))
    return node, Scope(name, proc.pid)  # empty, because the server has not run its ``init`` yet


__all__ = [
    "GroupJoin",
    "GroupLeave",
    "child_spec",
    "demonitor",
    "get_local_members",
    "get_members",
    "join",
    "leave",
    "monitor",
    "monitor_scope",
    "start",
    "start_link",
    "which_groups",
    "which_local_groups",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
