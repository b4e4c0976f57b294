"""The rules for the ticks of a server that should run only once in the cluster.

A ``Global`` name without a quorum has a holder on each side of a split. So if the cluster has a
database, the holder's ticks need a lease there (``election/_ticks``). The same goes for the servers
below a supervisor with such a name. A server that works under another lease needs none, and a
``Leader`` ticks as its own election decides.
"""

from importlib import import_module
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Protocol

from otpy._behaviours._singleton.holders import is_cluster_wide
from otpy._behaviours._singleton.name_term import NameTerm
from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.term import Term
from otpy._runtime._role import Role
from otpy._runtime.node import Node
from otpy._runtime.process_state import behaviour_of
from otpy.terms.errors import BadArgument
from otpy.terms.names import Global
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._behaviours._loop import BehaviourLoop
    from otpy._behaviours._ticker import Ticker

LONGEST_INTERVAL = 3600.0  # seconds


class TickLease(Protocol):
    def term_for(self, ticker: "Ticker") -> Term | None:
        """Return the term for a tick. If there is none, ``ticker.resume`` will be called."""


def check_interval(kind: Any) -> None:
    """Raise ``BadArgument`` if a singleton's interval is so long that an extra tick matters."""
    every = getattr(kind, "_otpy_every", None)
    if every is not None and every > LONGEST_INTERVAL:
        raise BadArgument(
            f"{kind.__name__} has every={every:.10g}, but it would also tick at each deploy and "
            "takeover, so a singleton's interval is at most an hour. Move the work to a function "
            f'job, and list (Cron, {{"crontab": [(timedelta(seconds={every:.10g}), job)]}}) as a '
            "child, because Cron records each run. If repeating the work is harmless, write "
            "every=3600"
        )


def check_ticks(node: Node, kind: Any, name: Any, around: Term | None) -> None:
    """Raise ``BadArgument`` if a ticking server that starts in ``around`` would tick too often."""
    supervised = (term for term in outwards(around) if behaviour_of(term.holder).supervises)
    is_below = any(term.is_leadership or isinstance(term, NameTerm) for term in supervised)
    if kind._otpy_is_holder or is_cluster_wide(name) or is_below:
        check_interval(kind)
    if (shared := _name_without_lease(kind, name, around)) is None:
        return
    role, subject = node.own(Role), f"{kind.__name__} ticks under the name {shown(shared)}"
    if role.is_apart:
        raise BadArgument(
            f"{subject}, but with OTPY_CLUSTER=none the hosts cannot know of each other, so each "
            'would run it. Make it a Leader with election=election.in_database("NAME", url), and '
            "stop the old nodes first, because in a rolling deploy an old and a new node would "
            "both run it. If it should run once on each host, use election=Global(...) instead"
        )
    if role.ignores_cluster:
        raise BadArgument(
            f"{subject}, but {node.name} was started without the value of OTPY_CLUSTER, so each "
            'host would run it. Pass cluster=os.environ["OTPY_CLUSTER"] to start_node. That is '
            "another cluster, so first stop the nodes that run without it"
        )
    is_alone = node.router is None and "global" in node.name_services
    if is_alone and not (role.is_test or node.simulated):
        raise BadArgument(
            f"{subject}, but {node.name} is connected to no other program, so each copy of this "
            'program would run it. Start the node with start_node("NAME@HOST")'
        )


def may_need_lease(loop: "BehaviourLoop") -> bool:
    """Return whether ticks under the name of a starting process may need a lease.

    A supervisor that stands by does not know its children yet, so it has to expect that they tick.
    """
    module, proc = loop.module, loop.proc
    may_tick = loop.supervises or getattr(module, "_otpy_every", None) is not None
    if not (may_tick and isinstance(loop.name, Global) and proc.node.own(Role).database):
        return False
    return _name_without_lease(module, loop.name, proc.term) is not None


def database_refusal() -> str | None:
    """Return why the current node may not hold leases in its cluster's database, or None."""
    refusal: str | None = import_module("otpy.election._ticks.rights").refusal()
    return refusal


def lease_for(loop: "BehaviourLoop") -> TickLease | None:
    """Return the lease that a server's ticks need, and begin to compete for it."""
    name = _name_without_lease(loop.module, loop.name, loop.proc.term)
    for term in outwards(loop.proc.term):
        if isinstance(term, NameTerm) and term.leases_ticks and term.given is name:
            lease: TickLease = import_module("otpy.election._ticks.elector").lease_of(term)
            return lease
    return None


def _name_without_lease(kind: Any, name: Any, around: Term | None) -> Global | None:
    """Return the ``Global`` name that alone keeps a server from running twice, or None."""
    terms = list(outwards(around))
    if kind._otpy_is_holder or any(term.is_leased for term in terms):
        return None
    if isinstance(name, Global):
        return name if name.quorum is None else None
    for term in takewhile(lambda term: not term.is_elected, terms):
        is_supervisor = behaviour_of(term.holder).supervises
        if is_supervisor and isinstance(term, NameTerm) and isinstance(term.given, Global):
            return term.given
    return None
