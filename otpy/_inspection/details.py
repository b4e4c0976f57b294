"""Everything that is known about one process, alive or dead."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from otpy import process, sys
from otpy._behaviours._internal_server import supervises
from otpy._behaviours._machines.supervision import Dynamic, Restarts, wants_restart
from otpy._inspection.answers import Subjects
from otpy._inspection.finding import find, number_of
from otpy._inspection.rows import message_text, row, work
from otpy._runtime._current import has_gil
from otpy._runtime._watch.sampling import Sampling
from otpy._runtime.mailbox import queued
from otpy._runtime.node import Node
from otpy._runtime.process_state import Call, Cast, Process, System, behaviour_of
from otpy._runtime.reports import first_function
from otpy._system.gil import IS_FREE_THREADED, is_gil_requested
from otpy.terms.errors import CallExit
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text, pid_text, plain, reason_text, sendable
from otpy.terms.reasons import KILL, SHUTDOWN
from otpy.terms.texts import shown

MAX_MESSAGES = 10_000  # messages of a queue that are counted by their kind
MAX_LINKS = 50
MAX_TEXT = 4_000  # characters of a state
MAX_EVENTS = 20
ASKED = "sys get_status"  # how ``_messages`` calls a question for the state
POLL_INTERVAL = 0.02  # seconds between two checks whether an earlier question was answered


def details(
    node: Node, text: str, rates: bool = True, state: bool = True, state_timeout: float = 1.0
) -> dict[str, Any]:
    """Return the processes that a text stands for in ``found``, with details if there is only one.

    With ``state`` a behaviour is asked for its state, and has ``state_timeout`` seconds to answer.
    """
    found = find(node, text)
    if not found:
        return _dead(node, text)
    if len(found) > 1:
        return {"found": [row(node, proc, None) for proc in found]}
    (proc,) = found
    interval = node.own(Sampling).interval(node) if rates else None
    one = row(node, proc, interval)
    child = node.counts.restarted.get(proc.pid)
    supervisor = _supervisor_of(node, proc)
    about: dict[str, Any] = {
        **one,
        "alive": proc.alive,
        "stack": work(node, proc)["stack"],
        "uptime_seconds": node.clock.now() - proc.born,
        "messages_handled": proc.handled if proc.server is not None else None,
        "messages": _messages(proc),
        "ends": [] if child is None else [list(end) for end in child.ends],
        "initial_call": plain(first_function(proc)),
        "cluster_names": [name_text(name) for name in node.cluster_names(proc.pid)],
        "trap_exit": proc.trap_exit,
        "gil": _gil(proc),
        "ancestors": [_target(one) for one in proc.ancestors],
        "links": [pid_text(pid) for pid in _first(proc.links or ())],
        "supervisor": None if supervisor is None else pid_text(supervisor.pid),
        "ends_tree": {
            "stop": _ends_tree(node, proc, SHUTDOWN),
            "kill": _ends_tree(node, proc, KILL),
        },
        "monitors": [_target(one.target) for one in _first((proc.monitors or {}).values())],
        "monitored_by": [pid_text(pid) for pid, _ in _first((proc.monitored_by or {}).values())],
        "events": _events(node, pid_text(proc.pid)),
        "report": None,
        "stage": None,
        "tables": [],
        **{key: find_out(proc) for key, find_out in node.own(Subjects).details.copy().items()},
    }
    about |= (
        _status(node, proc, state_timeout)
        if state and proc.server is not None
        else _no_status(None)
    )
    return {"found": [one], "process": about}


def _gil(proc: Process) -> str | None:
    """Return the state of the GIL on free-threaded Python, or None on ordinary Python.

    An isolated process gets None too, because its code runs in another interpreter.
    """
    if not IS_FREE_THREADED or proc.os_process is not None:
        return None
    if not has_gil():
        return "off"
    return "on_by_request" if is_gil_requested() else "on_by_import"


def _first[T](found: Iterable[T]) -> list[T]:
    """Return the first ``MAX_LINKS`` of them, from a copy: other threads change the original."""
    return list(found)[:MAX_LINKS]


def _target(target: Any) -> str | None:
    if isinstance(target, Pid):
        return pid_text(target)
    return f"{target.name} on {target.node}" if isinstance(target, At) else name_text(target)


def _messages(proc: Process) -> dict[str, int]:
    return dict(Counter(map(_kind, queued(proc, MAX_MESSAGES))).most_common())


def _kind(item: Any) -> str:
    if isinstance(item, Call):
        return f"Call {message_text(item)}"
    if isinstance(item, Cast):
        return f"Cast {message_text(item)}"
    return f"sys {item.kind}" if isinstance(item, System) else message_text(item)


def _no_status(why: str | None) -> dict[str, Any]:
    return {"status": None, "state": None, "state_error": why, "dictionary": None, "log": None}


def _status(node: Node, proc: Process, timeout: float) -> dict[str, Any]:
    """Ask a behaviour for its state, as its ``format_status`` shows it.

    While an earlier question waits in its queue, no other one is added. So looking at a process
    that hangs again and again does not fill the queue.
    """
    deadline, late = node.clock.now() + timeout, f"did not answer within {timeout:g} s"
    while ASKED in _messages(proc):
        if node.clock.now() >= deadline:
            return _no_status(late)
        process.sleep(POLL_INTERVAL)
    try:
        status = sys.get_status(proc.pid, max(0.0, deadline - node.clock.now()))
    except CallExit as error:
        return _no_status(late if isinstance(error, TimeoutError) else reason_text(error.reason))
    own = {
        key: value
        for key, value in status.items()
        if key not in ("pid", "module", "status", "parent", "dictionary", "log")
    }
    value = own["state"] if list(own) == ["state"] else own
    return {
        "status": status["status"],
        "state": sendable(shown(value, MAX_TEXT)),
        "state_error": None,
        "dictionary": sendable(shown(status["dictionary"], MAX_TEXT)),
        "log": [sendable(shown(event)) for event in status["log"]],
    }


def _events(node: Node, pid: str) -> list[dict[str, Any]]:
    about = [one for one in node.events.kept.since() if one.data.get("pid") == pid]
    return [one.as_dict() for one in about[-MAX_EVENTS:]]


def _supervisor_of(node: Node, proc: Process) -> Process | None:
    parent: Any = next(iter(proc.ancestors), None)
    pid = parent if isinstance(parent, Pid) else node.names.table.get(parent)
    other = node.procs.get(pid) if pid is not None and pid in (proc.links or ()) else None
    return other if other is not None and supervises(other) else None


def _ends_tree(node: Node, proc: Process, reason: str) -> bool:
    """Return whether the top of a supervision tree would end if a process ended now."""
    if (supervisor := _supervisor_of(node, proc)) is not None:
        return _gives_up(node, supervisor, proc.pid, reason) and _ends_tree(
            node, supervisor, SHUTDOWN
        )
    linked = filter(None, map(node.procs.get, list(proc.links or ())))
    started = (one for one in linked if behaviour_of(one).parent == proc.pid)
    return supervises(proc) or any(map(supervises, started))


def _gives_up(node: Node, supervisor: Process, pid: Pid, reason: str) -> bool:
    """Return whether a supervisor would end after the end of a child."""
    state = getattr(supervisor.server, "state", None)
    if not isinstance(state, (Restarts, Dynamic)):
        return False
    child = (state.by_pid if isinstance(state, Restarts) else state.children).get(pid)
    if child is None:
        return False
    if wants_restart(child.restart, reason):
        since = node.clock.now() - state.max_seconds
        restarts = sum(at >= since for at in state.recent.copy())
        return child.backoff is None and restarts >= state.max_restarts
    if not (child.significant and isinstance(state, Restarts)):
        return False
    is_last = not any(x.significant and x is not child for x in list(state.by_pid.values()))
    return state.auto_shutdown == "any_significant" or is_last


def _dead(node: Node, text: str) -> dict[str, Any]:
    """Return the last report of a process that has ended, or that nothing is known."""
    number = number_of(node, text)
    names = (node.name, node.original_identity.node)
    pids = [f"{name}.{number}" for name in names] if number is not None else []
    kept = node.events.kept.since()
    if not pids:  # a name or a class, of which the latest one counts
        same = [one.data for one in kept if text in (one.data.get("name"), one.data.get("class"))]
        pids = [str(data["pid"]) for data in same[-1:] if data.get("pid")]
    about = [one.as_dict() for one in kept if one.data.get("pid") in pids]
    if not about:
        return {"found": []}
    reports = [one for one in about if one["event"] == "process_crashed"]
    known: dict[str, Any] = {}  # not each event has all of it
    for one in about:
        known.update((key, value) for key, value in one["data"].items() if value is not None)
    dead = {
        "pid": known["pid"],
        "name": known.get("name"),
        "class": known.get("class"),
        "alive": False,
        "report": reports[-1] if reports else None,
        "events": about[-MAX_EVENTS:],
    }
    return {"found": [], "process": dead}
