"""The global names and leases of a node, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item
from otpy.terms.names import Global

if TYPE_CHECKING:
    from otpy.global_ import _GlobalNames


def global_names(service: "_GlobalNames", own: bool) -> Iterator[dict[str, Any]]:
    """Yield the global names with their holders; with ``own`` those of this node's processes."""
    node, names = service.node, service.names
    if own:
        held = [names.named.get(pid, ()) for pid in list(names.named) if node.is_here(pid)]
        wanted = [name for of_one in held for name in list(of_one)]
    else:
        wanted = list(names.table)
    now = node.clock.now()
    for name in wanted:
        holder = service.whereis_plain(name)
        if holder is not None:
            since = service.since.get(holder)
            yield item(
                node, Global(name), "global", holder, seconds=None if since is None else now - since
            )


def leases(service: "_GlobalNames", own: bool) -> Iterator[dict[str, Any]]:
    """Yield the leases with their holders; with ``own`` those of this node's processes.

    A name that processes of this node wait for is an election without a leader if nobody has it.
    """
    found = service.leases
    node, now = service.node, service.node.clock.boottime()
    for name, pids in found.holders.table.copy().items():
        holder = found.whereis(name)
        if holder is None or (own and not node.is_here(holder)):
            continue
        candidacy = found.candidacies.get((name, holder))
        token = pids.get(holder) if candidacy is None else candidacy.token
        seconds = None if candidacy is None or candidacy.since is None else now - candidacy.since
        yield item(node, Global(name), "lease", holder, seconds=seconds, token=token)
    wanted = {name: one.candidate for (name, _), one in found.candidacies.copy().items()}
    for name, candidate in wanted.items():
        if not own and found.whereis(name) is None:
            needed, connected = candidate.quorum.majority, len(candidate.reachable())
            yield item(
                node, Global(name), "lease", election=True, needed=needed, connected=connected
            )
