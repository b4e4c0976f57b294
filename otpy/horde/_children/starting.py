"""Adding a child to a horde: the caller's part of ``start_child``."""

from typing import Any

from otpy import gen_server, process
from otpy._behaviours._supervision.children import start_error
from otpy._behaviours.child_spec import ChildSpec, check_not_elected
from otpy._runtime._current import current
from otpy._runtime.node import Node
from otpy.horde._children.member import NOT_READABLE, Member
from otpy.horde._children.specs import named_spec, stored_spec
from otpy.horde._registry.server import Registries
from otpy.terms.errors import CallTimeout, ChildError
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple


def add_child(
    found: Member,
    spec: ChildSpec,
    node: str | None,
    timeout: float | None,
    key: bytes | None = None,
) -> Pid | None:
    """Add a child and wait for its start, as ``start_child`` does.

    If ``key`` is None, the child gets a new unique key.
    """
    me = current()
    check_not_elected(spec, "a horde runs each child on one node already")
    encoded = stored_spec(spec)
    named = named_spec(spec)
    now = me.node.clock.now
    until = float("inf") if timeout is None else now() + timeout
    unable: list[str] = []  # nodes that cannot read the specification
    while True:
        where = _chosen(found, spec, encoded, unable) if node is None else node
        left = None if timeout is None else max(0.0, until - now())
        ok, value = _start(found, key or process.make_ref(), encoded, named, where, left)
        is_unreadable = is_tuple(value) and is_tuple(value[1]) and value[1][:1] == (NOT_READABLE,)
        if ok or node is not None or not is_unreadable:
            break
        unable.append(value[1][2])
        if all(one.node in unable for one in found.able()):
            break
    return started(me.node, ok, value)


def add_encoded(found: Member, key: bytes, spec: bytes) -> Pid | None:
    """Like ``add_child``, for a child that this node cannot decode and leaves to other nodes."""
    return started(current().node, *_start(found, key, spec, None, found.pid.node, None))


def started(node: Node, ok: bool, value: Any) -> Pid | None:
    """Return the pid in the supervisor's answer to a start, or raise the error in the answer."""
    if not ok:
        if isinstance(value, tuple) and value[1] != "max_children":
            raise start_error(value[1])
        raise ChildError(value if isinstance(value, str) else value[1])
    node.own(Registries).sync()
    pid: Pid | None = value
    return pid


def _start(
    found: Member,
    key: Any,
    spec: bytes,
    named: bytes | None,
    where: str | None,
    timeout: float | None,
) -> tuple[bool, Any]:
    request = "start_child", key, spec, where, named
    try:
        answer: tuple[bool, Any] = gen_server.call(found.pid, request, timeout)
    except CallTimeout:
        gen_server.cast(found.pid, ("abandon", key))
        raise
    return answer


def _chosen(found: Member, spec: ChildSpec, encoded: bytes, unable: list[str]) -> str | None:
    """Return the node that the distribution chooses, or None to let the supervisor choose."""
    distribution = found.options.distribution
    able = [one for one in found.able() if one.node not in unable]
    if isinstance(distribution, str):
        chosen = found.first_owner(encoded, able) if unable else None
        return None if chosen is None else chosen.node
    nodes = [one.node for one in able]
    node: Any = distribution(spec, nodes)
    if node not in nodes:
        raise ChildError("not_a_member")
    return str(node)
