"""Passes a name on if its holder has lost the database, but a standby on another node has not.

Otherwise nobody would tick. The holder loses its state, so it stays through an outage of the
database itself, at whose end the nodes also reconnect at different times.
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


def yield_name(term: NameTerm, is_cut_off: Callable[[], bool]) -> None:
    """Unregister the name once another node could tick. Return if ``is_cut_off()`` turns false."""
    node, confirmations = term.holder.node, 0
    while is_cut_off() and term.is_valid():
        confirmations = confirmations + 1 if _has_successor(term) else 0
        if confirmations < CONFIRMATIONS:
            process.sleep(INTERVAL)
        elif is_cut_off() and term.service.whereis_name(term.name) == term.holder.pid:
            text = "%s gives up the name %r, because only other nodes can use the database"
            LOG.warning(text, node.name, term.name)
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
