"""Passes a name on if its holder cannot tick, but a standby on another node could.

The holder may have lost the database, or hang in a tick whose lease is over. It loses its state, so
it stays through an outage of the database itself, at whose end the nodes also reconnect at
different times.
"""

from collections.abc import Callable

from otpy import erpc, process
from otpy._behaviours._singleton.claims import Claims, name_key
from otpy._behaviours._singleton.name_term import NameTerm
from otpy._inspection.answers import answer
from otpy.election._reports import LOG
from otpy.election._ticks.rights import QUESTION, TIMEOUT

INTERVAL = 3.0  # seconds between two questions to the other nodes
CONFIRMATIONS = 3  # answers in a row; the holder has tried to reconnect between the first and last


def yield_name(
    term: NameTerm, obstacle: Callable[[], str | None], give_back: Callable[[], None]
) -> None:
    """Unregister the name once another node could tick. Return if the holder can tick again."""
    node, confirmations = term.holder.node, 0
    while obstacle() and term.is_valid():
        confirmations = confirmations + 1 if _has_successor(term) else 0
        if confirmations < CONFIRMATIONS:
            process.sleep(INTERVAL)
        elif (why := obstacle()) and term.service.whereis_name(term.name) == term.holder.pid:
            LOG.warning("%s gives up the name %r, because %s", node.name, term.name, why)
            give_back()
            node.own(Claims).given_up.add(name_key("global", term.name))
            term.service.unregister_name(term.name)
            return
        else:
            return


def _has_successor(term: NameTerm) -> bool:
    router = term.holder.node.router
    peers = [] if router is None else [*filter(router.is_otpy, router.nodes("visible"))]
    results = erpc.multicall(peers, answer, QUESTION, {"name": term.name}, timeout=TIMEOUT)
    return any(kind == "ok" and value.get(QUESTION) for kind, value in results)
