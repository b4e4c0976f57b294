"""The telemetry events of a horde: ``child_moved`` and ``child_refused``."""

from typing import TYPE_CHECKING, Any

from otpy.crdt._machines.replicated_map import Key
from otpy.distribution.codec import DecodeError, decode
from otpy.horde._machines.supervisor import Entry
from otpy.runtime._current import current
from otpy.terms.names import local_key
from otpy.terms.plain import class_name, plain, reason_text
from otpy.terms.values import is_tuple

if TYPE_CHECKING:
    from otpy.horde._supervisor_server import Horde


def taken_over(horde: "Horde", key: Key, entry: Entry) -> None:
    """Emit ``child_moved``: a child of another node starts on this one."""
    here = current().node
    owner, let_go = horde.children.taken_from.pop(key, (None, False))
    seconds = None
    if owner is None:
        reason = "node_lost"
    elif let_go:
        reason = "redistributed" if owner in horde.members() else "stopped"
    else:
        reason = "node_lost"
        _, since = horde.replica.exchange.away.get(owner, (None, None))
        seconds = None if since is None else here.clock.now() - since
    before = None if owner is None else owner.node
    _emit("child_moved", horde, horde.children.spec(key, entry), before, here.name, reason, seconds)


def given_up_for(horde: "Horde", key: Key, entry: Entry, node: str) -> None:
    """Emit ``child_moved``: this node stops its copy of a child, because another one runs it."""
    _emit(
        "child_moved",
        horde,
        horde.children.spec(key, entry),
        current().node.name,
        node,
        "conflict",
        None,
    )


def refused(horde: "Horde", key: Key, entry: Entry, reason: Any) -> None:
    """Emit ``child_refused``: this node gives up a child."""
    before = None if entry.pid is None else entry.pid.node
    _emit(
        "child_refused",
        horde,
        horde.children.spec(key, entry),
        before,
        current().node.name,
        reason_text(reason),
        None,
    )


def _emit(
    event: str,
    horde: "Horde",
    spec: bytes,
    from_node: str | None,
    to_node: str,
    reason: str,
    seconds: float | None,
) -> None:
    current().node.events.emit(
        event,
        supervisor=local_key(horde.options.name),
        child=child_text(spec),
        from_node=from_node,
        to_node=to_node,
        reason=reason,
        seconds=seconds,
    )


def child_text(spec: bytes) -> str:
    """Return the class of a child, or the module of its start function."""
    try:
        code = decode(spec).code
    except DecodeError as error:
        return f"unreadable: {error}"
    return class_name(code[0]) if is_tuple(code) and code else str(plain(code))
