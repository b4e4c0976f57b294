"""The check that a node may hold the leases of ticks.

A standby needs the table only when it takes over, which may be long after its deploy has looked
healthy. So each node takes a lease of its own once, and gives it back.
"""

from contextlib import suppress
from typing import Any

from otpy._behaviours._singleton.claims import Claims, name_key
from otpy._inspection.answers import Subjects
from otpy._runtime._current import current
from otpy._runtime._role import lacks_database
from otpy._runtime.node import Node
from otpy.election._reports import cause_text
from otpy.election._requests import ask_once
from otpy.election._ticks.store import TickStore, election_of
from otpy.election.store import Acquired
from otpy.terms.errors import StoreError, StoreRefused

QUESTION = "may_take_ticks"
TIMEOUT = 5.0  # seconds for all requests of a check


class Rights:
    """Records that a node has been checked, so that a restart does not depend on the database."""

    is_checked = False


def refusal() -> str | None:
    """Return why the current node may not use the table, or None. An outage is no refusal."""
    node = current().node
    rights = node.own(Rights)
    node.own(Subjects).questions[QUESTION] = _may_take_ticks
    if rights.is_checked or node.simulated:
        return None
    try:
        _try_lease(node)
    except StoreRefused as error:
        return (
            "a server with a Global name ticks only under a lease in the table otpy_elections of "
            f"the cluster's database, which this node may not use: {cause_text(error)}"
        )
    except StoreError:
        pass  # the elector reports an outage
    rights.is_checked = True
    return None


def _may_take_ticks(node: Node, name: Any) -> dict[str, Any]:
    """Answer whether this node has a standby for a name, and could hold its lease."""
    claim = node.own(Claims).oldest.get(name_key("global", name))
    if claim is not None and claim.is_alive and claim.may_lead() and not lacks_database(node):
        with suppress(StoreError):
            _try_lease(node)
            return {QUESTION: True}
    return {QUESTION: False}


def _try_lease(node: Node) -> None:
    """Use each right that a holder needs, and clear away old rows. Raises ``StoreError``."""

    def use(store: TickStore, timeout: float) -> None:
        until = node.clock.now() + timeout
        if isinstance(answer := store.acquire(None, timeout), Acquired):
            store.release(answer.session, until - node.clock.now())
        store.purge(until - node.clock.now())

    ask_once(election_of(node, ("check", node.name, next(node.numbers))), use, TIMEOUT)
