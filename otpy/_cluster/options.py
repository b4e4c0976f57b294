"""The options of a node.

To add one, add a field here and a parameter to ``start_node`` and ``node.start``;
``tests/cluster/test_options.py`` compares them. ``asgi`` and the test kit pass on every field. A
field whose type is ``Annotated`` with a help text also becomes a flag and a variable of
``otpy run``.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Annotated, Any, Self

from otpy._distribution.start import MeshOptions
from otpy._runtime._watch.switch_interval import check_switch_interval
from otpy._runtime._watch.watchdog import Watchdog
from otpy._runtime.arguments import check_flag, check_seconds, listed
from otpy.global_ import _check_names_options
from otpy.terms.defaults import (
    GREEN_LIMIT,
    LEASE_TIME,
    NAMES_PER_MINUTE,
    ORPHAN_GRACE,
    SYNC_NODES_TIMEOUT,
)
from otpy.terms.errors import BadArgument
from otpy.terms.names import is_node_name
from otpy.terms.texts import shown, suggestion
from otpy.terms.values import all_in_seconds, is_mapping

# The options that only otpy itself and its tests may set.
INTERNAL = (
    "base_name",
    "ignores_cluster",
    "inspects",
    "is_apart",
    "is_service",
    "listing",
    "seeks_port",
    "timings",
)


class NodeOptions(MeshOptions, frozen=True, kw_only=True):
    """The options of ``start_node``, documented there."""

    sync_nodes_timeout: Annotated[float, "how long the start waits for silent nodes"] = (
        SYNC_NODES_TIMEOUT
    )
    lease_time: Annotated[float, "the length of the leases of names with a quorum"] = LEASE_TIME
    state_dir: str | Path | None = None
    names_per_minute: Annotated[int | None, "registrations of global names before a warning"] = (
        NAMES_PER_MINUTE
    )
    orphan_grace: Annotated[float, "how long a killed process that runs on keeps its names"] = (
        ORPHAN_GRACE
    )
    green_limit: Annotated[float, "how long a green process may block its scheduler"] = GREEN_LIMIT
    watchdog: Annotated[bool, "report and end green processes that block their scheduler"] = True
    switch_interval: float | None = None

    @classmethod
    def among(cls, arguments: Mapping[str, Any]) -> Self:
        """Return the options among the arguments of a function, as ``locals()`` gives them."""
        return cls(**all_in_seconds({name: arguments[name] for name in NAMES if name in arguments}))

    def checked(self, name: str) -> Self:
        check_seconds("sync_nodes_timeout", self.sync_nodes_timeout)
        check_seconds("orphan_grace", self.orphan_grace)
        _check_names_options(self.lease_time, self.names_per_minute)
        Watchdog.check_limit(self.green_limit)
        check_switch_interval(self.switch_interval)
        check_flag("watchdog", self.watchdog)
        return super().checked(name)


NAMES = tuple(name for name in NodeOptions.__struct_fields__ if name not in INTERNAL)
PerNode = Mapping[str, Mapping[str, Any]]  # options by the name of a node


def full_name(node: str, nodes: Collection[str]) -> str:
    """Return the node with this name, or this part before its ``@``. Raises ``BadArgument``."""
    for name in nodes:
        if node in (name, name.split("@")[0]):
            return name
    raise BadArgument(f"node={shown(node)}; expected one of {', '.join(nodes)}")


def for_each_node(
    what: str, nodes: Collection[str], common: Mapping[str, Any], per_node: PerNode | None
) -> dict[str, dict[str, Any]]:
    """Return the options of each node of a cluster in a test. Raises ``BadArgument``.

    ``refused`` becomes a list of the full names of other nodes.
    """
    common = {**_known(what, common), "refused": listed("refused", common.get("refused", ()))}
    found = {name: dict(common) for name in nodes}
    if per_node is not None and not (
        is_mapping(per_node) and all(map(is_mapping, per_node.values()))
    ):
        raise BadArgument('per_node=: expected a dict of dicts, such as {"a": {"port": 9100}}')
    for node, own in (per_node or {}).items():
        found[full_name(node, nodes)] |= _known(what, own)
    for name, options in found.items():
        given = listed("refused", options["refused"])
        names = [one if is_node_name(one) else full_name(one, nodes) for one in given]
        options["refused"] = [one for one in names if one != name]
    return found


def _known(what: str, options: Mapping[str, Any]) -> dict[str, Any]:
    for option in options.keys() - NAMES:
        raise BadArgument(
            f"{what}(..., {option}=...): expected one of the options {', '.join(sorted(NAMES))}"
            + suggestion(option, NAMES)
        )
    return all_in_seconds(options)
