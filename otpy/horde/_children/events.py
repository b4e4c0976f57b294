"""The telemetry events of a horde: ``child_moved`` and ``child_refused``."""

from typing import Any

from otpy._behaviours.child_spec import ChildSpec
from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import DecodeError, decode
from otpy._runtime._current import current
from otpy.horde._children.member import Member
from otpy.terms.plain import class_name, plain, reason_text
from otpy.terms.values import is_tuple


def taken_over(horde: Member, spec: ChildSpec, node: str, reason: str) -> None:
    """Emit ``child_moved``: a child of another node starts on this one."""
    here = current().node
    since = horde.replica.exchange.lost_at(node) if reason == "node_lost" else None
    seconds = None if since is None else here.clock.now() - since
    _emit("child_moved", horde, _child_class_text(spec), node, here.name, reason, seconds)


def given_up_for(horde: Member, spec: ChildSpec, node: str) -> None:
    """Emit ``child_moved``: this node stops its copy of a child, because ``node`` also runs it."""
    _emit(
        "child_moved", horde, _child_class_text(spec), current().node.name, node, "conflict", None
    )


def refused(horde: Member, key: Key, reason: Any) -> None:
    """Emit ``child_refused``: a child on this node has exceeded ``max_restarts``."""
    entry = horde.children.entry(key)
    pid = horde.children.last_pid.get(key)
    if entry is not None:
        child = child_text(horde.children.spec(key, entry))
        before = None if pid is None else pid.node
        _emit("child_refused", horde, child, before, current().node.name, reason_text(reason), None)


def _emit(
    event: str,
    horde: Member,
    child: str,
    from_node: str | None,
    to_node: str,
    reason: str,
    seconds: float | None,
) -> None:
    current().node.events.emit(
        event,
        supervisor=horde.name,
        child=child,
        from_node=from_node,
        to_node=to_node,
        reason=reason,
        seconds=seconds,
    )


def child_text(spec: bytes) -> str:
    """Return the class of a child, or the module of its start function."""
    try:
        return _child_class_text(decode(spec))
    except DecodeError as error:
        return f"unreadable: {error}"


def _child_class_text(spec: ChildSpec) -> str:
    code = spec.code
    return class_name(code[0]) if is_tuple(code) and code else str(plain(code))
