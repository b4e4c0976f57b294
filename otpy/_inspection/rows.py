"""Describe a process in a row of a table.

Other threads change the records meanwhile, so the values of a row may be of different instants.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from types import FrameType
from typing import Any

from otpy import process
from otpy._behaviours._loop import BehaviourLoop, callback_for
from otpy._runtime._current import current
from otpy._runtime._watch.frames import frames_now, is_frame_of_loop, variable_of
from otpy._runtime._watch.interrupt import callback_of, is_own, package_of
from otpy._runtime._watch.sampling import IDLE, Interval
from otpy._runtime.mailbox import Sealed, queue_length
from otpy._runtime.marks import handles_message
from otpy._runtime.node import Node
from otpy._runtime.process_state import ANY, Call, Cast, Process
from otpy._runtime.reports import class_of, key_of, name_of
from otpy._runtime.scheduler import GreenProcess
from otpy._runtime.source_lines import place
from otpy._runtime.threads import ThreadProcess
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text, pid_text, sendable
from otpy.terms.texts import shown

# Relies on internals of CPython: the local variables in the frame of another process can be read.
# If that changes, an inspection lacks the message that is being handled. Check with
# tests/inspection/test_processes.py.

KindOf = Callable[[Process], Any]  # returns the class or function to display for a process
READ_PAUSE = 0.0005  # seconds to pause between two batches of reads, so that other threads can run
MAX_TEXT = 60  # characters of a message that is no object of a class
MAX_STACK_DEPTH = 20  # the maximum number of stack frames to report


def living(node: Node) -> list[Process]:
    """Return the processes of a node, without the one that inspects them."""
    me = current()
    procs = list(node.procs.values())
    for number in reversed(range(len(procs))):  # the inspection has begun a moment ago
        if procs[number] is me:
            del procs[number]
            break
    return procs


def in_parts[T](items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    """Yield the items in parts of ``size``, and let other threads run between two parts."""
    for first in range(0, len(items), size):
        if first:
            process.sleep(READ_PAUSE)
        yield items[first : first + size]


def process_class_text(proc: Process, kind_of: KindOf = class_of) -> str | None:
    kind = kind_of(proc)
    return None if kind is None else class_name(kind)


def described(proc: Process) -> str:
    """Return a process as logs name it: ``b@10.0.0.2.40 ('orders')``."""
    name = name_text(name_of(proc)) or process_class_text(proc)
    return pid_text(proc.pid) + ("" if name is None else f" ({shown(name)})")


def is_idle(proc: Process) -> bool:
    return (
        proc.server is not None
        and proc.waiting == ANY
        and (not isinstance(proc, GreenProcess) or proc.body is None)
    )


def message_text(message: Any) -> str:
    if isinstance(message, (Call, Cast)):
        message = message.request
    if isinstance(message, Sealed):
        message = message.value
    shape: object = message
    kind = type(shape)
    if kind.__module__ == "builtins":
        return sendable(shown(message, MAX_TEXT))
    return sendable(str(kind.__name__))


def _in_hand(stack: Iterable[FrameType]) -> Any:
    """Return the message that a behaviour handles, from the variables of its loop, or None."""
    for frame in stack:
        if handles_message.is_on(frame):
            return variable_of(frame, frame.f_code.co_varnames[1])
    return None


def work(node: Node, proc: Process, kind_of: KindOf = class_of) -> dict[str, Any]:
    """Return what a process does: ``doing`` in words, and ``line``, the place in the user's code.

    ``doing_seconds`` is for how long it does that, or None if nothing has measured it. ``stack``
    has all places in the user's code, the innermost first.
    """
    server: Any = proc.server
    found: dict[str, Any] = {"doing": "waiting", "doing_seconds": None, "line": None, "stack": []}
    if isinstance(server, BehaviourLoop) and server.stands_by:
        return found | {"doing": "standby"}
    if isinstance(server, BehaviourLoop) and server.suspended:
        return found | {"doing": "suspended"}
    if is_idle(proc):
        return found
    stack = frames_now(proc)
    kind = kind_of(proc)
    own = [frame for frame in stack if not is_frame_of_loop(frame)]
    code = [frame for frame in own if is_own(frame, package_of(kind))] or own
    doing = "running" if not proc.waiting else "waiting"
    if server is not None and (own or not proc.waiting):
        own_module: object = server.module
        module = type(own_module)
        callback = callback_of(stack, module, None)
        if os_process(proc) and (item := _in_hand(stack)) is not None:  # its code is not here
            callback = callback_for(item)
        if server.starter is not None:
            callback, found["doing_seconds"] = "init", node.clock.now() - proc.born
        if callback is not None:
            message = None if callback == "init" else _in_hand(stack)
            doing = f"running {callback}"
            if message is not None:
                doing += f" {message_text(message)}"
    elif server is None and own:
        name = getattr(kind, "__name__", None)
        doing = f"{doing} in {name}" if type(name) is str else doing
    if (callee := proc.callee) is not None:
        doing += f", calls {_dest(node, callee)}"
    places = [place(frame.f_code, frame.f_lineno) for frame in own[:MAX_STACK_DEPTH]]
    line = place(code[0].f_code, code[0].f_lineno) if code else None
    watchdog = node.watchdog
    for holder, seconds, _ in watchdog.holding() if watchdog is not None else ():
        if holder is proc:
            found["doing_seconds"] = seconds
    return found | {"doing": doing, "line": line, "stack": places}


def _dest(node: Node, dest: Pid | At) -> str:
    if isinstance(dest, At):
        return f"{dest.name} on {dest.node}"
    proc = node.procs.get(dest)
    kind = None if proc is None else process_class_text(proc)
    return pid_text(dest) if kind is None else f"{kind} {pid_text(dest)}"


def os_process(proc: Process) -> dict[str, Any]:
    """Return ``os_process`` with its pid, usage and command, if the process has one."""
    child = proc.os_process if isinstance(proc, ThreadProcess) else None
    used = None if child is None else child.usage()
    if child is None or used is None:
        return {}
    found = {"pid": child.command_pid or child.os_pid, "memory_bytes": used[0]}
    command = {} if child.command is None else {"command": child.command}
    return {"os_process": {**found, "cpu_seconds": used[1], **command}}


def restarts(node: Node, proc: Process) -> int:
    child = node.counts.restarted.get(proc.pid)
    return 0 if child is None else child.starts - 1


def about_key(proc: Process) -> dict[str, Any]:
    """Return the ``key`` of a process that has one, and the label that tells 7 from "7"."""
    key = key_of(proc)
    if key is None:
        return {}
    from otpy._inspection._key_labels import label_of_process  # most nodes never need ``ast``

    return {"key": key, "key_label": label_of_process(proc) or key}


def row(
    node: Node, proc: Process, interval: Interval | None, kind_of: KindOf = class_of
) -> dict[str, Any]:
    """Return the row of a process. Without an ``interval`` its rates are None."""
    busy = rate = change = None
    if interval is not None and interval.seconds > 0:
        activity = interval.active.get(proc.pid, IDLE)
        busy = None if activity.busy is None else min(1.0, activity.busy / interval.seconds)
        rate = activity.handled / interval.seconds
        change = activity.change
    did = work(node, proc, kind_of)
    return about_key(proc) | {
        "pid": pid_text(proc.pid),
        "name": name_text(name_of(proc)),
        "class": process_class_text(proc, kind_of),
        "kind": proc.kind,
        "busy_ratio": busy,
        "messages_per_second": rate,
        "queued": queue_length(proc),
        "queued_change": change,
        "restarts": restarts(node, proc),
        "doing": did["doing"],
        "doing_seconds": did["doing_seconds"],
        "line": did["line"],
        **os_process(proc),
    }
