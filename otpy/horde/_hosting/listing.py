"""Lists running keys for ``which_children``, ``count_children`` and the tools.

Most keys have no full record in the replicated map, so each node must be asked for its keys.
"""

from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from otpy import gen_server
from otpy._distribution.codec import encode
from otpy._inspection.names import item
from otpy._runtime._current import may_wait
from otpy._runtime.node import Node
from otpy.horde._children.reports import LOG
from otpy.horde._key.horde import Hordes, LocalHorde, find
from otpy.horde._routing.addresses import GATEWAY
from otpy.terms.errors import NotRegistered
from otpy.terms.pid import Pid

ANSWER_TIMEOUT = 5.0  # seconds in which a node must list its keys


class Group(NamedTuple):
    """``code`` holds the keys' class in encoded form, because the asking node may lack it."""

    code: bytes
    type: str
    total: int
    running: int
    pids: list[Pid]  # empty unless ``with_pids`` was given


def keys_here(node: Node, name: str, with_pids: bool) -> list[tuple[Any, ...]]:
    """Return this node's keys by class, as plain tuples with the fields of ``Group``."""
    try:
        found = find(node, name)
    except NotRegistered:
        return []
    keys = found.keys.copy()
    resting = found.resting.copy()
    by_class: dict[tuple[Any, str], list[Pid | None]] = {}
    by_class["dynamic", "worker"] = [None for key in resting if key not in keys]
    for local in keys.values():
        is_over = local.started_as is not None and local.started_as not in node.procs
        if not is_over or local.spec.restart != "temporary":
            pids = by_class.setdefault((local.spec.modules, local.spec.type), [])
            pids.append(None if is_over else local.started_as)
    groups: list[tuple[Any, ...]] = []
    for (code, type_), pids in by_class.items():
        running = [pid for pid in pids if pid is not None]
        groups.append((encode(code), type_, len(pids), len(running), running if with_pids else []))
    return groups


def keys_everywhere(node: Node, found: LocalHorde, with_pids: bool) -> list[Group]:
    """Return the keys of all reachable members by class, and warn of members that are silent."""
    name = found.replica.name
    others = found.directory.others
    groups = keys_here(node, name, with_pids)
    silent = [one.node for one in found.members() if found.has_keys and one in others]
    result: Future[tuple[list[tuple[str, Any]], list[str]]] = Future()

    def ask(nodes: list[str]) -> None:
        request = ("keys", name, with_pids)
        result.set_result(gen_server.multi_call(GATEWAY, request, nodes, ANSWER_TIMEOUT))

    if silent:
        if may_wait():
            ask(silent)
        else:
            # A coroutine cannot make this call, but has always been allowed to list children. So a
            # helper process asks, while the event loop blocks.
            node.make("kernel", ask, (silent,)).start()
        with suppress(TimeoutError):
            answers, silent = result.result(0 if node.simulated else 2 * ANSWER_TIMEOUT)
            groups += [group for _, answer in answers for group in answer]
    if silent:
        LOG.warning(
            "a listing of the horde %s lacks the keys on %s, which did not answer in time",
            name,
            ", ".join(silent),
        )
    return [Group(*group) for group in groups]


def list_hordes(node: Node, own: bool) -> Iterator[dict[str, Any]]:
    """Describe this node's hordes. A horde has no leader, so ``own`` selects none."""
    for name, horde in [] if own else list(node.own(Hordes).by_name.items()):
        states = [entry.state for _, entry in list(horde.children.entries.values())]
        yield item(
            node,
            name,
            "horde",
            leads=False,
            members=sorted(pid.node for pid in horde.members()),
            children=states.count("running") + len(horde.keys),
            # Keys without an entry in the replicated map, which other nodes do not count.
            keys=len(horde.keys),
            here=len(horde.children.local) + len(horde.keys),
            given_up=states.count("given_up"),
        )
