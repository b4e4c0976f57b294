"""The other nodes as Raft sees them: connecting to one, and refusing one that is outdated.

Requests from and to such a node fail with the text of ``why_refused``, and members ignore its
messages. To the consensus that is a broken link, so no data depends on it. These still pass:

- A leader keeps sending to the outdated member. That member then directs its callers to the leader,
  from which they get the refusal. It may also apply entries, so the leader admits commands only
  in a form that the member reads whole.
- The metrics of a member can be read in both directions. Otherwise ``force_shrink_to`` would take a
  running majority for lost, and ``start_cluster`` would leave the node out without a reason.
- The survey of a ``ClusterSpec`` is answered. Otherwise its node might found a second cluster.
"""

from collections.abc import Iterable

from otpy import node, process
from otpy.distribution._outdated import is_outdated, refusal
from otpy.ra._errors import NotDone
from otpy.runtime._current import current
from otpy.runtime.delivery import answer
from otpy.runtime.node import Node
from otpy.runtime.process_state import From
from otpy.runtime.waiting import Awaiting
from otpy.terms.errors import CallExit, ReceiveTimeout
from otpy.terms.messages import Down

CONNECT_TIMEOUT = 5.0  # seconds, for a request that has no timeout of its own


def is_connected(name: str) -> bool:
    """Return whether a node is this one, or is connected."""
    here = current().node
    return (
        name in (here.name, here.original_identity.node)
        or name in here.peers
        or name in here.hidden
    )


def connect(name: str, seconds: float) -> None:
    """Connect to a node, so that a failure is known before a command is sent.

    Raises ``CallExit`` if the node is out of reach, and ``ReceiveTimeout`` if that is not known in
    time: a connection to a program that hangs takes several seconds to fail.
    """
    if is_connected(name):
        return
    if current().node.router is not None:
        _, ref = process.spawn(node.connect, name, monitor=True, green=True)
        try:
            with Awaiting(current(), [ref]):
                process.receive(Down, where=lambda down: down.ref == ref, timeout=seconds)
        finally:
            process.demonitor(ref, flush=True)
    if not is_connected(name):
        raise CallExit("nodedown")


def why_refused(name: str) -> str:
    """Return the refusal of an outdated node."""
    return refusal(name, "Raft")


def refusals(here: Node, names: Iterable[str]) -> dict[str, str]:
    """Return the outdated ones of these nodes, each with its refusal."""
    return {name: why_refused(name) for name in names if is_outdated(here, name)}


def check_version(name: str) -> None:
    """Raise ``NotDone`` if a node is connected and outdated."""
    if is_outdated(current().node, name):
        raise NotDone(why_refused(name))


def why_unavailable(name: str, seconds: float = CONNECT_TIMEOUT) -> str | None:
    """Connect to a node; return "nodedown", "timeout" or the refusal if it cannot be asked."""
    try:
        connect(name, seconds)
    except CallExit:
        return "nodedown"
    except ReceiveTimeout:
        return "timeout"
    return why_refused(name) if is_outdated(current().node, name) else None


def refuse_call(caller: From) -> None:
    """Make the call of an outdated node exit, because it would take some replies for success."""
    answer(current(), caller, False, why_refused(caller.pid.node))
