"""The listings of keys without an entry: ``which_children``, ``count_children`` and the tools."""

from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from otpy import gen_server
from otpy.distribution.codec import encode
from otpy.horde._children.reports import LOG
from otpy.horde._hosting.horde import Horde, Hordes, find
from otpy.horde._routing.addresses import GATEWAY
from otpy.inspection.names import item
from otpy.runtime._current import may_wait
from otpy.runtime.node import Node
from otpy.terms.errors import NotRegistered
from otpy.terms.pid import Pid

ANSWER_TIMEOUT = 5.0  # seconds in which a node must list its keys


class Group(NamedTuple):
    """The keys of one class on one node. ``code`` is encoded, because the asker may lack it."""

    code: bytes
    type: str
    total: int
    running: int
    pids: list[Pid]  # empty unless they were asked for


def keys_here(node: Node, name: str, with_pids: bool) -> list[tuple[Any, ...]]:
    """Return the fields of the groups on this node."""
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


def keys_everywhere(node: Node, found: Horde, with_pids: bool) -> list[Group]:
    """Return the groups of all members within reach, and warn of those that do not answer."""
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
        else:  # coroutines have always been allowed to list children, so their loop must wait
            node.make("kernel", ask, (silent,)).start()
        with suppress(TimeoutError):
            answers, silent = result.result(0 if node.simulated else 2 * ANSWER_TIMEOUT)
            groups += [group for _, answer in answers for group in answer]
    if silent:
        LOG.warning("a listing of the horde %s lacks the keys on %s", name, ", ".join(silent))
    return [Group(*group) for group in groups]


def list_hordes(node: Node, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the dynamic supervisors with their members; with ``own`` none: nobody leads one."""
    for name, horde in [] if own else list(node.own(Hordes).table.items()):
        states = [entry.state for _, entry in list(horde.children.entries.values())]
        yield item(
            node,
            name,
            "horde",
            leads=False,
            members=sorted(pid.node for pid in horde.members()),
            children=states.count("running") + len(horde.keys),
            keys=len(horde.keys),  # the children that only this node lists
            here=len(horde.children.local) + len(horde.keys),
            given_up=states.count("given_up"),
        )
