"""Names and locks that your node shares with Erlang's ``global`` on BEAM nodes.

For example, after ``global_.register_name(Atom("shop"), pid)``, Elixir reaches your process with
``GenServer.call({:global, :shop}, request)``. Connect to a BEAM node first, for example with
``node.connect``.

A name is any value that you can send to a BEAM node, and ``Atom("shop")`` and ``"shop"`` are
different names. These names are separate from otpy's own ``Global(...)`` names. To pass one to
otpy's functions, write ``Via(global_, name)``.

When a connection with a BEAM node breaks, that node frees your names. So your node gives them up
everywhere for a moment, and registers them again. If another process has taken a name by then, the
old holder is killed, as after a conflict in Erlang. Names are also given up once a BEAM node has
been silent for half of ``net_ticktime``, until that node answers or counts as down. So use a name
only to find a process. If the process must know at once whether it still leads, use
``election.BeamGlobal``.

On other nodes, ``whereis_name`` returns a proxy pid, through which calls, messages and exit signals
reach your process. A monitor of the proxy reports the end of your process, but also reports
``noconnection`` when the name is given up.
"""

from typing import Any

from otpy import gen_server, process
from otpy._runtime._current import check_may_wait, current
from otpy._runtime.arguments import checked_pid
from otpy._runtime.waiting import pause_before_retry
from otpy.beam._global_server import (
    HeldNames,
    NotNow,
    Register,
    Release,
    ask,
    cluster,
    connected,
    is_free,
    server_of,
)
from otpy.beam._machines.etf import decode, encode
from otpy.beam._machines.names import Name, ToGlobal
from otpy.beam._pg_server import beams_of
from otpy.global_._locks import check_retries, take_lock
from otpy.global_._machines.locks import GONE, REFUSED, TAKEN
from otpy.terms.atom import Atom
from otpy.terms.errors import BadArgument, CallExit, NodeError, NotRegistered
from otpy.terms.names import At, is_node_name
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import is_list, is_tuple

LockId = tuple[Any, Any]
SERVER = "global_name_server"
CHECK_INTERVAL = 0.01  # seconds between two checks whether a name is free everywhere


def register_name(name: Any, pid: Pid) -> bool:
    """Give a process of this node a name on all BEAM nodes: ``global:register_name/2``.

    Returns False if another process has the name. When it returns True, each BEAM node knows it.
    The name is free when the process ends.

    Raises ``NodeError`` if this node is connected with no BEAM node, or cannot reach one of the
    cluster; ``BadArgument`` for a process of another node; ``NotSendable``; in a coroutine
    ``WouldBlockLoop``.
    """
    check_may_wait("beam.global_.register_name")
    node, key = current().node, _key_of(name)
    if not node.is_here(checked_pid(pid, "register_name")):
        raise BadArgument(f"register_name({shown(name)}, {pid!r}): expected a process of this node")
    request: Any = Register(key, pid)
    result: Any = gen_server.call(server_of(node), request, timeout=None)
    if isinstance(result, str):
        raise NodeError(f"the name {shown(name)} cannot be registered: {result}")
    return result is not False


def unregister_name(name: Any) -> None:
    """Free a name on all BEAM nodes, whoever has it: ``global:unregister_name/1``.

    Raises as ``register_name``.
    """
    check_may_wait("beam.global_.unregister_name")
    node, key = current().node, _key_of(name)
    request: Any = Release(key)
    face: Any = gen_server.call(server_of(node), request, timeout=None)
    peers = connected(node)
    try:
        if face is None:
            ask(peers[:1], ":global.unregister_name", key.value)
        while face in ask(peers, ":global.whereis_name", key.value):
            pause_before_retry(CHECK_INTERVAL)
    except NotNow:
        pass  # a node that is gone knows no name of this one


def whereis_name(name: Any) -> Pid | None:
    """Return the process that has a name in ``global``, or None: ``global:whereis_name/1``.

    It asks a BEAM node, unless a process of this node has the name. Raises as ``register_name``.
    """
    check_may_wait("beam.global_.whereis_name")
    node, key = current().node, _key_of(name)
    held = node.own(HeldNames)
    claim = held.machine.claims.get(key)
    if claim is not None and claim.held:
        return claim.holder
    peers = connected(node)
    try:
        (found,) = ask(peers[:1], ":global.whereis_name", key.value)
    except NotNow as error:
        raise NodeError(f"whereis_name({shown(name)}): {error}") from None
    return None if is_free(node, found) else held.holder(found)


def send(name: Any, message: Any) -> Pid:
    """Send a message to the process with this name and return its pid: ``global:send/2``.

    Raises ``NotRegistered``, and as ``whereis_name``.
    """
    check_may_wait("beam.global_.send")
    pid = whereis_name(name)
    if pid is None:
        raise NotRegistered(f"no process has the name {shown(name)} in global")
    process.send(pid, message)
    return pid


def set_lock(lock: LockId, nodes: list[str] | None = None, retries: float = float("inf")) -> bool:
    """Take the lock ``(resource, requester)`` on BEAM nodes: ``global:set_lock/3``.

    ``nodes`` are by default all of the cluster. If another requester has the lock, this tries again
    ``retries`` times, after random waits of up to 8 s, and then returns False.

    The lock belongs to the current process. It is free when that has released it or ended, or when
    its connection with the BEAM node breaks. Raises ``BadArgument``, also for the resource
    ``Atom("global")``, with which ``global`` protects its names; ``NodeError``; ``NotSendable``; in
    a coroutine ``WouldBlockLoop``.
    """
    check_may_wait("beam.global_.set_lock")
    checked, places = _checked_lock(lock), _places(nodes)
    check_retries(retries)
    return take_lock(
        retries,
        lambda: places,
        lambda place: _request(place, "set_lock", checked),
        lambda place: _request(place, "del_lock", checked),
    )


def del_lock(lock: LockId, nodes: list[str] | None = None) -> None:
    """Release a lock of the current process: ``global:del_lock/2``. Raises as ``set_lock``."""
    check_may_wait("beam.global_.del_lock")
    checked = _checked_lock(lock)
    for place in sorted(_places(nodes), reverse=True):
        _request(place, "del_lock", checked)


def _request(place: str, what: str, lock: LockId) -> str:
    request: Any = ToGlobal((Atom(what), lock))
    try:
        done: bool = gen_server.call(At(SERVER, place), request, timeout=None)
    except CallExit:
        return GONE  # a node that is gone holds no lock
    return TAKEN if done else REFUSED


def _key_of(name: Any) -> Name:
    beams_of(current().node).beams.codec.encode(name, "name")  # may be an atom too many
    return Name.of(name, "name")


def _places(nodes: Any) -> list[str]:
    node = current().node
    beams_of(node)
    if nodes is None:
        return cluster(node)
    if not is_list(nodes) or not all(map(is_node_name, nodes)):
        raise BadArgument(f"nodes={shown(nodes)}; expected a list of node names")
    return [*nodes]


def _checked_lock(lock: Any) -> LockId:
    if not is_tuple(lock) or len(lock) != 2:
        raise BadArgument(f"lock {shown(lock)}; expected (resource, requester)")
    resource = decode(encode(lock[0], "lock"))  # as a BEAM sees it: an enum may stand for an atom
    if isinstance(resource, Atom) and resource == "global":
        raise BadArgument(
            'lock (Atom("global"), _): while a process of Python held it, no name could be '
            "registered on any BEAM node; expected another resource"
        )
    return lock[0], lock[1]


__all__ = [
    "del_lock",
    "register_name",
    "send",
    "set_lock",
    "unregister_name",
    "whereis_name",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
