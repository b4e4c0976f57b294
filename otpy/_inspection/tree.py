"""Supervision trees, as the records of the supervisors have them.

No supervisor is asked, so a tree can be shown while one of them starts a child that takes long.
"""

from itertools import islice
from typing import Any

from otpy._behaviours._internal_server import supervises
from otpy._behaviours._machines.supervision import Child, Restarts
from otpy._behaviours._server_loop import Loop
from otpy._inspection.finding import PROCESSES_AT_ONCE, find
from otpy._inspection.rows import (
    about_key,
    in_parts,
    is_idle,
    living,
    os_process,
    process_class_text,
    work,
)
from otpy._runtime.mailbox import queue_length
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process, behaviour_of
from otpy._runtime.reports import key_of, name_of
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text, pid_text, plain
from otpy.terms.values import is_tuple

MAX_SIMILAR_CHILDREN = 10  # children of one class that have a line each
SHOWN_KEYS = 5  # keys that the line for many children names
LATEST_LINKS = 10  # links of a supervisor among which the child is that it starts now
STARTS_PERIOD = 10.0  # seconds over which starts are counted


def tree(
    node: Node, root: str | None = None, depth: int | None = None, all: bool = False
) -> dict[str, Any]:
    """Return the trees of a node, or the one below ``root``, in ``items``.

    Many children of one class become one item with their ``count``, unless ``all`` is True.
    ``depth`` is the number of levels, and 1 is the supervisor alone. Where it leaves children out,
    ``children`` is None.
    """
    found = _tops(node) if root is None else find(node, root)
    return {"items": [_item(node, proc, None, depth, all) for proc in found if proc.alive]}


def _tops(node: Node) -> list[Process]:
    found: dict[Pid, Process] = {}
    for part in in_parts(living(node), PROCESSES_AT_ONCE):
        for proc in part:
            if proc.trap_exit and supervises(proc):  # all supervisors trap exits, and few others
                found[proc.pid] = proc
    return [proc for proc in found.values() if behaviour_of(proc).parent not in found]


def _without_process(child: Child | None) -> dict[str, Any]:
    """Return what a supervisor's record says about a child."""
    last_end, last_reason = child.ends[-1] if child is not None and child.ends else (None, None)
    return {
        "pid": None,
        "id": None if child is None else plain(child.id),
        "name": None,
        "class": None if child is None else _class_of_spec(child),
        "kind": "worker" if child is None else child.spec.type,
        "doing": "restarting" if child is not None and child.restarting else "stopped",
        "doing_seconds": None,
        "queued": 0,
        "restarts": 0 if child is None else max(0, child.starts - 1),
        "last_reason": last_reason,
        "last_end": last_end,
        "count": 1,
        "children": [],
    }


def _item(
    node: Node, proc: Process | None, child: Child | None, depth: int | None, all: bool
) -> dict[str, Any]:
    """Return the item of a process, or of a child that has none now."""
    item = _without_process(child)
    if proc is None:
        return item
    did = work(node, proc)
    item |= {
        "pid": pid_text(proc.pid),
        "name": name_text(name_of(proc)),
        "class": process_class_text(proc),
        "doing": did["doing"],
        "doing_seconds": did["doing_seconds"],
        "queued": queue_length(proc),
        **os_process(proc),
    }
    item |= about_key(proc)
    if supervises(proc):
        item["kind"] = "supervisor"
        if isinstance(server := proc.server, Loop) and server.state is not None:
            item |= _flags(server.state)
        item["children"] = None if depth == 1 else _children(node, proc, depth, all)
    return item


def _class_of_spec(child: Child) -> Any:
    modules = child.spec.code
    return class_name(modules[0]) if is_tuple(modules) and modules else plain(modules)


def _flags(state: Any) -> dict[str, Any]:
    if not hasattr(state, "max_restarts"):
        return {}
    return {
        "strategy": state.strategy if isinstance(state, Restarts) else "one_for_one",
        "max_restarts": state.max_restarts,
        "max_seconds": state.max_seconds,
    }


def _children(node: Node, proc: Process, depth: int | None, all: bool) -> list[dict[str, Any]]:
    below = None if depth is None else depth - 1
    server: Any = proc.server
    is_up = server and server.state is not None
    listed: list[Child] = list(server.module.children(server.state)) if is_up else []
    alike: dict[Any, list[Child]] = {}
    for part in in_parts(listed, PROCESSES_AT_ONCE):
        for child in part:
            alike.setdefault((child.spec.start[0], *child.spec.code[:1]), []).append(child)
    items: list[dict[str, Any]] = []
    for children in alike.values():
        if len(children) > MAX_SIMILAR_CHILDREN and not all:
            items.append(_group(node, children))
            continue
        for child in children:
            one = None if child.pid is None else node.procs.get(child.pid)
            items.append(_item(node, one, child, below, all))
    return items + [_item(node, one, None, below, all) for one in _starting(node, proc)]


def _starting(node: Node, proc: Process) -> list[Process]:
    """Return the child that a supervisor is starting now: it does not list it yet."""
    if is_idle(proc):
        return []
    latest = islice(reversed(list(proc.links or ())), LATEST_LINKS)
    linked = [node.procs.get(pid) for pid in latest]
    return [
        one
        for one in linked
        if one is not None and behaviour_of(one).parent == proc.pid and behaviour_of(one).starter
    ]


def _group(node: Node, children: list[Child]) -> dict[str, Any]:
    """Return the item that stands for many children of one class."""
    recent = node.clock.now() - STARTS_PERIOD
    restarts = lately = 0
    last: tuple[float, str] | None = None
    isolated: list[dict[str, Any]] = []
    for part in in_parts(children, PROCESSES_AT_ONCE):
        for child in part:
            if child.pid is not None and (proc := node.procs.get(child.pid)) is not None:
                isolated += os_process(proc).values()
            if child.since > recent:
                lately += 1
            if child.starts > 1:
                restarts += child.starts - 1
            if child.ends and (last is None or child.ends[-1] > last):
                last = child.ends[-1]
    first = [node.procs.get(child.pid) for child in children[:SHOWN_KEYS] if child.pid is not None]
    keys = [key for proc in first if proc is not None and (key := key_of(proc)) is not None]
    used = {key: sum(one[key] for one in isolated) for key in ("memory_bytes", "cpu_seconds")}
    return _without_process(children[0]) | {
        **({"keys": keys} if keys else {}),
        **({"os_process": {"pid": None, **used}} if isolated else {}),
        "id": None,
        "doing": None,
        "queued": None,
        "restarts": restarts,
        "last_reason": None if last is None else last[1],
        "last_end": None if last is None else last[0],
        "count": len(children),
        "started_per_second": lately / STARTS_PERIOD,
        "children": None,
    }
