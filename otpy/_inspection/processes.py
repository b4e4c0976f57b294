"""The processes of a node, which the node itself sorts and filters because it may have 100,000."""

import heapq
from collections.abc import Callable
from functools import partial
from types import FunctionType, MethodType
from typing import Any

from otpy import process
from otpy._behaviours._supervision.children import reports_as
from otpy._inspection.finding import is_of_class, number_of
from otpy._inspection.merging import ASCENDING, busy_rank
from otpy._inspection.rows import READ_PAUSE, KindOf, in_parts, is_idle, living, restarts, row
from otpy._runtime._watch.sampling import IDLE, Interval, Sampling
from otpy._runtime.mailbox import queue_length
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._runtime.reports import class_of, name_of, without_arguments
from otpy._runtime.threads import ThreadProcess
from otpy.terms.plain import class_name, name_text
from otpy.terms.values import is_exactly

PROCESSES_AT_ONCE = 1_000  # processes that are read in one go, in about a millisecond
SHOWN_AT_ONCE = 50  # processes of the answer that are described in one go
SORTS = (
    *("busy_ratio", "messages_per_second", "queued", "queued_change", "restarts"),
    *("name", "class", "pid"),
)
# These servers belong to otpy, but count as user code because they only run the user's functions or
# objects. They are listed by name, because most nodes never import their modules.
SERVERS_OF_USER_CODE = frozenset(("Agent", "Applier", "_FromEnumerable"))
FUNCTIONS = (FunctionType, MethodType, partial)
Key = Callable[[Process], Any]


def code_of(proc: Process) -> Any:
    """Return the class or function that a process runs.

    If that is a function of otpy that was passed a user's function, return the user's function.
    """
    code = class_of(proc)
    if proc.server is not None or not _is_part_of_otpy(code):
        return code
    given = (without_arguments(one) for one in proc.args if is_exactly(one, FUNCTIONS))
    return next((one for one in given if not _is_part_of_otpy(one)), code)


def is_internal(proc: Process) -> bool:
    """Return whether a process only does otpy's own work.

    A process belongs to the user if its class or function does, or if otpy started it in order to
    call a function of the user's, as it does for a saved task or a remote call.
    """
    code = code_of(proc)
    # An existing thread that has attached itself as a process is judged by the thread's target.
    if code is None and isinstance(proc, ThreadProcess):
        code = getattr(proc.thread, "_target", None)
    return _is_part_of_otpy(code) and class_name(code) not in SERVERS_OF_USER_CODE


def _is_part_of_otpy(code: Any) -> bool:
    try:
        return str(code.__module__).partition(".")[0] == "otpy"
    except BaseException:  # noqa: BLE001 - a metaclass may run user code
        return False


def _keys(node: Node, interval: Interval | None, kind_of: KindOf) -> dict[str, Key]:
    active = interval.active if interval is not None else {}
    names: dict[int, str] = {}

    def by_class(proc: Process) -> str:
        kind = kind_of(proc)
        if id(kind) not in names:  # not the class itself, whose hash may run user code
            names[id(kind)] = "" if kind is None else class_name(kind)
        return names[id(kind)]

    def by_busy(proc: Process) -> tuple[float, ...]:
        activity = active.get(proc.pid, IDLE)
        return busy_rank(activity.busy, queue_length(proc), activity.handled)

    return {
        "busy_ratio": by_busy,
        "messages_per_second": lambda proc: active.get(proc.pid, IDLE).handled,
        "queued": queue_length,
        "queued_change": lambda proc: active.get(proc.pid, IDLE).change,
        "restarts": lambda proc: restarts(node, proc),
        "name": lambda proc: name_text(name_of(proc)) or "\uffff",
        "class": by_class,
        "pid": lambda proc: proc.pid.number,
    }


def _filter(node: Node, text: str, kind_of: KindOf) -> Callable[[Process], bool]:
    text = text.lower()
    number = int(text) if text.isdecimal() else number_of(node, text)
    known: dict[int, bool] = {}

    def fits(proc: Process) -> bool:
        if is_of_class(proc, known, lambda name: text in name.lower()):
            return True
        if number is not None and proc.pid.number == number:
            return True
        return text in (name_text(name_of(proc)) or "").lower()

    def fits_with_code(proc: Process) -> bool:
        code = kind_of(proc) if proc.server is None else proc.fn
        return fits(proc) or (code is not proc.fn and text in class_name(code).lower())

    return fits if kind_of is class_of else fits_with_code


def _is_idle_runner(proc: Process, interval: Interval | None) -> bool:
    """Return whether a process only supervises one child of a horde, and has nothing to do."""
    # ``trap_exit`` is tested first, because it cheaply rules out most processes.
    is_runner = proc.trap_exit and reports_as(proc) is not None
    if not is_runner or not is_idle(proc) or queue_length(proc):
        return False
    return interval is None or not interval.active.get(proc.pid, IDLE).handled


def processes(
    node: Node,
    sort: str = "busy_ratio",
    most: int | None = 20,
    match: str = "",
    rates: bool = True,
    internal: str | None = None,
) -> dict[str, Any]:
    """Return the first ``most`` processes that fit ``match``, or all if ``most`` is None.

    The idle runners of hordes, one for each child, are left out unless ``most`` is None or there is
    a ``match``. With ``rates`` the node measures what each process does, which takes a second the
    first time.

    The observer passes "hide" or "show" as ``internal``. With "hide", otpy's own processes are left
    out before the first ``most`` are chosen, and ``hidden`` counts those that would have matched.
    With either, a process that otpy started to call a user's function has that as its class.
    """
    interval = node.own(Sampling).interval(node) if rates else None
    kind_of = class_of if internal is None else code_of
    keys = _keys(node, interval, kind_of)
    key = keys.get(sort, keys["busy_ratio"])
    greatest = sort not in ASCENDING
    fits = _filter(node, match, kind_of) if match else None
    procs = living(node)
    best: list[Process] = []
    matching = queued = hidden = 0

    def rank(proc: Process) -> tuple[Any, int, int]:
        waiting = queue_length(proc)
        return (key(proc), waiting, -proc.pid.number) if greatest else (key(proc), -waiting, 0)

    choose = heapq.nlargest if greatest else heapq.nsmallest
    parts: list[list[Process]] = []
    for part in in_parts(procs, PROCESSES_AT_ONCE):
        queued += sum(map(queue_length, part))
        if fits is not None:
            part = [proc for proc in part if fits(proc)]
        if internal == "hide":
            visible = [proc for proc in part if not is_internal(proc) and proc.alive]
            hidden += len(part) - len(visible)
            part = visible
        matching += len(part)
        if most is None:
            parts.append(sorted(part, key=rank, reverse=greatest))
        elif part:
            if fits is None:
                part = [x for x in part if not (x.trap_exit and _is_idle_runner(x, interval))]
            best = choose(most, [*best, *part], key=rank)
    chosen = best if most is not None else heapq.merge(*parts, key=rank, reverse=greatest)
    items: list[dict[str, Any]] = []
    for number, proc in enumerate(chosen, 1):
        if proc.alive:  # one that has ended meanwhile is a row less
            items.append(row(node, proc, interval, kind_of))
        if not number % SHOWN_AT_ONCE:
            process.sleep(READ_PAUSE)
    handled = None
    if interval is not None and interval.seconds > 0:
        handled = sum(one.handled for one in interval.active.values()) / interval.seconds
    return {
        "processes": len(procs),
        "matching": matching,
        "queued": queued,
        "messages_per_second": handled,
        "items": items,
        **({"hidden": hidden} if internal == "hide" else {}),
    }
