"""The keys without an entry, for ``which_children`` and ``count_children``: each node is asked."""

from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from otpy import gen_server
from otpy.distribution.codec import encode
from otpy.horde._horde import LOCATOR, Horde, find
from otpy.horde._reports import LOG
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
    tenures, resting = found.keys.copy(), found.resting.copy()
    by_class: dict[tuple[Any, str], list[Pid | None]] = {}
    by_class["dynamic", "worker"] = [None for key in resting if key not in tenures]
    for tenure in tenures.values():
        is_over = tenure.started_as is not None and tenure.started_as not in node.procs
        if not is_over or tenure.spec.restart != "temporary":
            pids = by_class.setdefault((tenure.spec.modules, tenure.spec.type), [])
            pids.append(None if is_over else tenure.started_as)
    groups: list[tuple[Any, ...]] = []
    for (code, type_), pids in by_class.items():
        running = [pid for pid in pids if pid is not None]
        groups.append((encode(code), type_, len(pids), len(running), running if with_pids else []))
    return groups


def keys_everywhere(node: Node, found: Horde, with_pids: bool) -> list[Group]:
    """Return the groups of all members within reach, and warn of those that do not answer."""
    name, others = found.replica.name, found.directory.others
    groups = keys_here(node, name, with_pids)
    silent = [one.node for one in found.members() if found.has_keys and one in others]
    result: Future[tuple[list[tuple[str, Any]], list[str]]] = Future()

    def ask(nodes: list[str]) -> None:
        request = ("keys", name, with_pids)
        result.set_result(gen_server.multi_call(LOCATOR, request, nodes, ANSWER_TIMEOUT))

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
