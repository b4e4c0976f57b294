"""Everything that is known about one process, alive or dead.

Other parts of otpy add their own fields through ``Subjects.details``.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from otpy import process, sys
from otpy._inspection._supervision import ends_tree, supervisor_of
from otpy._inspection.answers import Subjects
from otpy._inspection.finding import find, number_of
from otpy._inspection.rows import message_text, row, work
from otpy._runtime._current import has_gil
from otpy._runtime._watch.sampling import Sampling
from otpy._runtime.mailbox import queued
from otpy._runtime.node import Node
from otpy._runtime.process_state import Call, Cast, Process, System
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
    """Return ``found``, the processes that a string stands for, and with one all about it.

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
    supervisor = supervisor_of(node, proc)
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
        "ends_tree": {"stop": ends_tree(node, proc, SHUTDOWN), "kill": ends_tree(node, proc, KILL)},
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
    """Return how many messages of each kind wait."""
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
    """Return the latest events about a process."""
    about = [one for one in node.events.kept.since() if one.data.get("pid") == pid]
    return [one.as_dict() for one in about[-MAX_EVENTS:]]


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
