"""The elections in which processes of a node take part, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item

if TYPE_CHECKING:
    from otpy.election._elector import Elections


def elections(found: "Elections", own: bool) -> Iterator[dict[str, Any]]:
    """Yield an item for each candidate: ``holder`` is None while another one leads."""
    for elector in list(found.electors.values()):
        term = elector.candidate.term if elector.leads else None
        if own and term is None:
            continue
        kind = type(elector.election).__name__.removesuffix("Election").lower()
        yield item(
            elector.node,
            elector.label if isinstance(elector.name, str) else elector.name,
            kind,
            None if term is None else elector.leader,
            seconds=None if term is None else elector.now() - elector.since,
            token=None if term is None else term.token,
            election=True,
            silent=elector.silent,
        )
