"""Answers for nodes of version 0.1.0, which have no ``answers.py``.

They are asked to evaluate an expression, which reads the records of their processes as that version
has them. A key that it cannot supply is None.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from otpy.inspection.names import fits
from otpy.terms.plain import name_in

HERE = "__import__('sys').modules['otpy.runtime._current'].current().node"
ROWS = (
    "[(len(n.procs), sum(len(p.mailbox) for p in list(n.procs.values())), [(p.pid, p.name, "
    "getattr(k, '__module__', ''), getattr(k, '__qualname__', ''), p.kind, "
    "len(p.mailbox), bool(p.waiting)) for p in __import__('heapq').nlargest("
    "{most}, list(n.procs.values()), key=lambda p: len(p.mailbox)) "
    "for k in [type(p.server.module) if hasattr(p.server, 'module') else p.fn]]) "
    "for n in [{here}]][0]"
)
OVERVIEW = (
    "[(len(n.procs), sum(len(p.mailbox) for p in list(n.procs.values())), "
    "[m for m in list(n.peers) if m not in n.hidden]) for n in [{here}]][0]"
)
NAMES = (
    "[(repr(k), s.whereis_name(k)) for s in [{here}.name_services.get('global')] if s "
    "for k in list(s.names.table)]"
)
VALUE = "repr(eval({expression!r}, {{**__import__('sys').modules, 'node': {here}}}))"
Converter = Callable[[Any], dict[str, Any]]
MAX_ROWS = 10_000  # processes


def request(question: str, options: dict[str, Any]) -> tuple[str, Converter] | None:
    """Return the expression for a question, and what makes the answer of its value; or None."""
    if question == "node":
        return OVERVIEW.format(here=HERE), _overview
    if question == "processes":
        match, most = str(options.get("match", "")), options.get("most", 20)
        most = MAX_ROWS if most is None else int(most)
        convert = partial(_processes, match=match.lower(), most=most)
        return ROWS.format(here=HERE, most=MAX_ROWS if match else most), convert
    if question == "names":
        match, kind = str(options.get("match", "")), options.get("kind")
        return NAMES.format(here=HERE), partial(_names, match=match, kind=kind)
    if question == "eval":
        text = VALUE.format(here=HERE, expression=str(options["expression"]).strip())
        return text, lambda value: {"value": value, "raised": None, "traceback": None}
    return None


def _overview(value: Any) -> dict[str, Any]:
    processes, queued, sees = value
    unknown = ("uptime_seconds", "busy_ratio", "memory_bytes", "crashes_last_hour", "leads")
    return {
        "state": "ready",
        "processes": processes,
        "queued": queued,
        "sees": sorted(sees),
        "warnings": [],
        **dict.fromkeys(unknown),
    }


def _processes(value: Any, match: str, most: int) -> dict[str, Any]:
    processes, waiting, rows = value
    unknown = ("busy_ratio", "messages_per_second", "queued_change", "restarts", "line")
    items = [
        {
            "pid": f"{pid.node}.{pid.number}",
            "name": name,
            "class": name_in(module, qualname) if qualname else None,
            "kind": executor,
            "queued": queued,
            "doing": "waiting" if waits else "running",
            "doing_seconds": None,
            **dict.fromkeys(unknown),
        }
        for pid, name, module, qualname, executor, queued, waits in rows
    ]
    if match:
        items = [row for row in items if _has(row, match)]
    return {
        "processes": processes,
        "matching": len(items) if match else processes,
        "queued": waiting,
        "messages_per_second": None,
        "items": items[:most],
    }


def _has(row: dict[str, Any], text: str) -> bool:
    """Return whether a process has a string in its name or class, or as its pid."""
    node, _, number = row["pid"].rpartition(".")
    pids = (number, f"{node.partition('@')[0]}.{number}", row["pid"])
    texts = [str(row[key]).lower() for key in ("name", "class") if row[key] is not None]
    return text in pids or any(text in one for one in texts)


def _names(value: Any, match: str, kind: str | None) -> dict[str, Any]:
    items = [
        {
            "name": name,
            "kind": "global",
            "holder": f"{holder.node}.{holder.number}",
            "class": None,
            "node": holder.node,
            "leads": True,
            "seconds": None,
            "token": None,
        }
        for name, holder in ((text.strip("'"), holder) for text, holder in value)
        if holder is not None and kind in (None, "global") and fits(name, match)
    ]
    return {"total": len(items), "items": items, "failed": {}}
