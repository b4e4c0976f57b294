"""Names held as leases: ``Global`` names with ``quorum=``.

The protocol is in ``_machines/lease.py``, and the server process in ``_lease_server.py``.
"""

from typing import Any, Literal

from otpy import gen_server
from otpy._distribution.codec import encode_released
from otpy._runtime._current import check_may_wait, current
from otpy._runtime._role import note_global_name
from otpy._runtime.node import Node
from otpy.global_ import _base_lease
from otpy.global_._lease_candidates import SERVER, Candidacy, Leases
from otpy.global_._machines.lease import HOLDING, stop_margin
from otpy.terms.errors import BadArgument, CallExit, NotDistributed, NotRegistered, QuorumError
from otpy.terms.names import NODE_EXPECTED, At, Global, is_node_name
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown, text_of

WHY = {
    "not_holder": "its holder has lost it meanwhile",
    "no_members": "it was given a number of nodes, not their names",
    "no_token": "fewer than a majority of its members have a state_dir",
    "busy": "another change of its members is under way",
}


class Lease(_base_lease.Lease):
    """The ``otpy.Lease`` under which a process of this node holds a name with a quorum.

    You get this object from ``global_.lease``. The node's option ``lease_time`` is the length of
    the lease.

    - The holder may run on any node, even outside the quorum. It renews the lease every quarter of
      ``lease_time``. If the renewals fail, the holder steps down a tenth of ``lease_time`` before
      the lease expires.
    - Other nodes may still return the pid of a holder whose lease has just expired.
    - A node whose ``quorum=`` or ``lease_time`` differs from that of the other nodes gets no lease,
      and logs why. So stop all nodes to change ``lease_time``.
    - A node that has just started grants no lease for one ``lease_time``. If the node has a
      ``state_dir``, it does renew the lease that it granted last.
    - If you start a server without a supervisor, the start fails at once if the name is held. If
      there is no majority, the start fails with "no_quorum" after twice ``lease_time``.
    - A takeover from a silent holder takes up to three times ``lease_time``.
    - Only one node can use a ``state_dir``. A second node raises ``NodeError``. A damaged file
      raises ``NodeError`` at every start, so treat that directory as lost.
    """

    __slots__ = ("_candidacy",)

    def __init__(self, node: Node, contest: Candidacy) -> None:
        super().__init__(contest.candidate.name, contest, node.clock.boottime)
        self._candidacy = contest

    def __repr__(self) -> str:
        candidate = self._candidacy.candidate
        state = "valid" if self.valid() else "over"
        return f"<Lease of {candidate.name!r} by {candidate.pid!r}, {state}>"

    @property
    def pid(self) -> Pid:
        """The holder."""
        return self._candidacy.candidate.pid

    def _margin(self) -> float:
        return stop_margin(self._candidacy.candidate.lease)


class LeasedNames:
    """The name service of ``Global(name, quorum=...)``. Only registration needs a lease."""

    scope: Literal["node", "cluster"] = "cluster"
    when_nobody = "no_quorum"  # the reason of a failed start without a holder: no majority either

    def __init__(self, names: Any, leases: Leases, quorum: tuple[str, ...] | int) -> None:
        self.names = names
        self.leases = leases
        self.quorum = quorum

    def _register(self, name: Any, pid: Pid, ref: Ref | None) -> bool:
        here = self.leases.node.name
        if not self.leases.node.is_here(pid):
            raise BadArgument(f"{pid!r} cannot hold a lease of {here}; expected a process of it")
        encode_released(name, "name")  # the form of the files of leases
        note_global_name(self.leases.node)
        request = ("register", name, pid, self.quorum, ref)
        return bool(gen_server.call(At(SERVER, here), request, None))

    def lease_of(self, name: Any, pid: Pid) -> Lease | None:
        candidacy = self.leases.candidacies.get((name, pid))
        if candidacy is None or candidacy.candidate.state != HOLDING:
            return None
        return Lease(self.leases.node, candidacy)

    def register_name(self, name: Any, pid: Pid) -> bool:
        """Return True when the process holds the lease.

        False if another process holds it, or if no majority grants it within twice ``lease_time``.
        """
        return self.names.whereis_name(name) is None and self._register(name, pid, None)

    def register_or_monitor(self, name: Any, pid: Pid, ref: Ref) -> bool:
        """Register the name, or send ``NameFree(ref)`` when the process can take the lease."""
        return self._register(name, pid, ref)

    def decline(self, name: Any, pid: Pid) -> None:
        """End a standby's candidacy, and release any lease that it has won but not yet claimed."""
        gen_server.cast(SERVER, ("decline", name, pid))

    def unregister_name(self, name: Any) -> None:
        self.names.unregister_name(name)

    def whereis_name(self, name: Any) -> Pid | None:
        found: Pid | None = self.names.whereis_name(name)
        return found

    def send(self, name: Any, message: Any) -> Pid:
        found: Pid = self.names.send(name, message)
        return found

    def monitor_name(self, name: Any, pid: Pid, ref: Ref) -> None:
        self.names.monitor_name(name, pid, ref)

    def leased(self, quorum: tuple[str, ...] | int) -> "LeasedNames":
        return LeasedNames(self.names, self.leases, quorum)


def _leases() -> Leases:
    node = current().node
    found = getattr(node.name_services.get("global"), "leases", None)
    if not isinstance(found, Leases):
        raise NotDistributed(f"{node.name} has no global names; call global_.start(node) first")
    return found


def lease(name: Any) -> Lease:
    """Return the lease of a name with a quorum, which a process of this node must hold.

    The holder can call this function as early as in its ``init``. You can keep the result, because
    its method ``valid`` takes later renewals into account.

    Raises ``NotRegistered`` if no process of this node holds the name as a lease, and may also
    raise ``NotAName`` or ``NotDistributed``.
    """
    key, leases = Global(name).name, _leases()
    for (held, _), candidacy in list(leases.candidacies.items()):
        if held == key and candidacy.candidate.state == HOLDING:
            return Lease(leases.node, candidacy)
    raise NotRegistered(f"no process of {leases.node.name} holds a lease of {shown(key)}")


def members(name: Any) -> list[str]:
    """Return the nodes in the quorum of a name, or an empty list if the quorum is a number.

    This function asks the holder of the name, and raises ``NotRegistered`` if it can reach no
    holder.
    """
    check_may_wait("global_.members")
    key = Global(name).name
    found = _ask_holder(key, ("members", key), None)
    if found is None:
        raise NotRegistered(f"nobody holds a lease of {shown(key)}")
    return [*found]


def add_member(name: Any, node: str) -> None:
    """Add a node to the quorum of a name, so that the node counts towards the majority.

    A majority of the present members must agree, and each of these needs a ``state_dir``. Only one
    change can be under way at a time. The members store the new list of nodes, and use it in place
    of the ``quorum=`` of later registrations.

    Raises ``CallTimeout`` if no majority answers, in which case the change may still happen. Raises
    ``BadArgument`` if the node is a member already, and may also raise ``QuorumError`` or
    ``NotRegistered``.
    """
    check_may_wait("global_.add_member")
    _change(name, "add", node)


def remove_member(name: Any, node: str) -> None:
    """Remove a node from the quorum of a name.

    Raises ``BadArgument`` if the node is not a member, or is the only member. The other errors are
    the same as for ``global_.add_member``.
    """
    check_may_wait("global_.remove_member")
    _change(name, "remove", node)


def _change(name: Any, action: str, node: str) -> None:
    if not is_node_name(node):
        raise BadArgument(f"{action}_member(..., {shown(node)}); expected {NODE_EXPECTED}")
    key = Global(name).name
    answer = _ask_holder(key, ("change", key, action, node), 2 * _leases().lease_time)
    if answer == "not_one":
        raise BadArgument(
            f"{action}_member({shown(key)}, {shown(node)}): expected a node that is "
            + ("no member yet" if action == "add" else "a member, and not the only one")
        )
    if answer != "changed":
        raise QuorumError(answer, f"the members of {shown(key)} cannot change: {WHY[answer]}")


def _ask_holder(key: Any, request: tuple[Any, ...], timeout: float | None) -> Any:
    holder = _leases().whereis(key)
    if holder is None:
        raise NotRegistered(f"nobody holds a lease of {shown(key)}")
    try:
        return gen_server.call(At(SERVER, holder.node), request, timeout)
    except CallExit as error:
        if isinstance(error, TimeoutError):
            raise
        raise NotRegistered(
            f"the holder of {shown(key)} has gone: {text_of(error.reason)}"
        ) from error
