"""The telemetry events of a horde: ``child_moved`` and ``child_refused``."""

from collections.abc import Callable
from functools import partial
from typing import Any

from otpy._behaviours.child_spec import ChildSpec
from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import DecodeError, decode
from otpy.horde._children.member import Member
from otpy.terms.plain import class_name, plain, reason_text
from otpy.terms.values import is_tuple


def taken_over(horde: Member, spec: ChildSpec, node: str, reason: str) -> None:
    """Emit ``child_moved``: a child of another node starts on this one."""
    since = horde.replica.exchange.lost_at(node) if reason == "node_lost" else None
    seconds = None if since is None else horde.node.clock.now() - since
    emit = _emitter("child_moved", horde, _child_class_text(spec))
    emit(from_node=node, to_node=horde.node.name, reason=reason, seconds=seconds)


def given_up_for(horde: Member, spec: ChildSpec, node: str) -> None:
    """Emit ``child_moved``: this node stops its copy of a child, because ``node`` also runs it."""
    emit = _emitter("child_moved", horde, _child_class_text(spec))
    emit(from_node=horde.node.name, to_node=node, reason="conflict", seconds=None)


def refused(horde: Member, key: Key, reason: Any) -> None:
    """Emit ``child_refused``: a child on this node has exceeded ``max_restarts``."""
    if (entry := horde.children.entry(key)) is not None:
        pid = horde.children.last_pid.get(key)
        before = None if pid is None else pid.node
        emit = _emitter("child_refused", horde, child_text(horde.children.spec(key, entry)))
        emit(from_node=before, to_node=horde.node.name, reason=reason_text(reason), seconds=None)


def _emitter(event: str, horde: Member, child: str) -> Callable[..., None]:
    return partial(horde.node.events.emit, event, supervisor=horde.name, child=child)


def child_text(spec: bytes) -> str:
    """Return the class of a child, or the module of its start function."""
    try:
        return _child_class_text(decode(spec))
    except DecodeError as error:
        return f"unreadable: {error}"


def _child_class_text(spec: ChildSpec) -> str:
    code = spec.code
    return class_name(code[0]) if is_tuple(code) and code else str(plain(code))
