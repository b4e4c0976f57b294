"""Events in words: who did what, and why."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from otpy.observer._problems import SHARED_PROBLEMS, page_of_problem
from otpy.observer._texts import duration, short_node, short_pid

Data = dict[str, Any]
Description = tuple[Any, str, Any]  # about whom or what; what happened; why, or None

BAD = frozenset(
    (
        *("process_crashed", "supervisor_gave_up", "call_timed_out", "queue_long", "orphan"),
        *("renewal_failed", "name_conflict", "child_refused", "overlapping_partitions"),
        *("connection_refused", "peer_overloaded", "message_unreadable"),
        *("handler_detached", "scheduler_held", "problem_began", "problem_changed"),
    )
)

EVERYDAY = frozenset(("scheduler_released", "queue_short", "renewal_failed"))
PROBLEM_EVENTS = ("problem_began", "problem_changed", "problem_ended")
GRACEFUL = frozenset(("normal", "shutdown"))  # exit reasons
COMPARED_TEXT = 80  # two events report the same error if this many leading characters match


def _seconds(data: Data, key: str, words: str) -> str | None:
    value = data.get(key)
    return None if value is None else words.format(duration(value))


def _joined(*parts: Any) -> str | None:
    return ", ".join(str(part) for part in parts if part) or None


def _named(data: Data) -> Any:
    return data.get("name") or data.get("registered_name") or data.get("class") or data.get("pid")


def _crashed(data: Data) -> Description:
    where = f"in {data['callback']}" if data.get("callback") else ""
    message = f"with {data['message']}" if data.get("message") else ""
    error = data.get("text") if data.get("error") == "exit" else f"{data['error']}: {data['text']}"
    what = " ".join(part for part in (error, where, message) if part)
    return _named(data), "crashed", ", caused by ".join([what, *data.get("causes", ())])


def _problem_ended(data: Data) -> Description:
    """Do not call the problem solved. It also ends if you pause a job or discard a task."""
    how = str(data.get("text", data["kind"]))
    lasted = _seconds(data, "seconds", "the problem lasted {}")
    return data["subject"], "is no longer reported as a problem", _joined(how, lasted)


def _moved(data: Data) -> Description:
    where = [short_node(data[key]) for key in ("from_node", "to_node") if data.get(key)]
    return data["child"], f"moved: {' to '.join(where)}", data["reason"]


def _down(data: Data) -> Description:
    connected = _seconds(data, "connected_seconds", "connected for {}")
    text = f"disconnected from {short_node(data['node'])}"
    return None, text, _joined(data.get("reason"), connected)


def _ran(data: Data) -> Description:
    late = data.get("late_seconds")
    late_text = f"{duration(late)} late" if late is not None and late >= 1 else None
    took = _seconds(data, "seconds", "took {}")
    return data["entry"], f"ran: {data['outcome']}", _joined(data.get("reason"), took, late_text)


DESCRIBERS: dict[str, Callable[[Data], Description]] = {
    "child_started": lambda d: (
        d["class"] or d["child"],
        "restarted" if d["restart"] else "started",
        f"by {d['supervisor']}",
    ),
    "child_ended": lambda d: (d["class"] or d["child"], "ended", d["reason"]),
    "supervisor_gave_up": lambda d: (
        d["supervisor"],
        f"gave up {d['child']} after {d['restarts']} restarts",
        d["reason"],
    ),
    "process_crashed": _crashed,
    "call_timed_out": lambda d: (
        d["class"] or d["server"],
        f"did not answer {d['request']} within {duration(d['seconds'])}",
        f"called by {short_pid(str(d['pid']))}",
    ),
    "queue_long": lambda d: (_named(d), f"has {d['length']:,} messages waiting", None),
    "queue_short": lambda d: (_named(d), f"has caught up: {d['length']:,} messages wait", None),
    "scheduler_held": lambda d: (
        _named(d),
        f"blocks the other green processes for {duration(d['seconds'])}",
        d["callback"],
    ),
    "scheduler_released": lambda d: (
        _named(d),
        f"blocked the other green processes for {duration(d['seconds'])}",
        d["callback"],
    ),
    "orphan": lambda d: (_named(d), "has ended, but its thread still runs", d["reason"]),
    "elected": lambda d: (d["election"], f"is led by {short_pid(str(d['pid']))}", None),
    "surrendered": lambda d: (
        d["election"],
        f"is no longer led by {short_pid(str(d['pid']))}",
        d["reason"],
    ),
    "renewal_failed": lambda d: (d["election"], "could not renew its term", d["reason"]),
    "name_taken_over": lambda d: (d["name"], f"was taken over by {short_pid(d['pid'])}", None),
    "name_conflict": lambda d: (d["name"], "had two holders after a split", f"{d['lost']} lost it"),
    "child_moved": _moved,
    "child_refused": lambda d: (d["child"], f"was refused by {d['supervisor']}", d["reason"]),
    "raft_role_changed": lambda d: (
        d["cluster"],
        f"{short_node(str(d['member']))} is {d['role']}",
        f"term {d['term']}, {d['reason']}",
    ),
    "node_up": lambda d: (None, f"connected to {short_node(d['node'])}", None),
    "node_down": _down,
    "connection_refused": lambda d: (d["hosts"], "was refused", d["reason"]),
    "node_ready": lambda d: (None, "is ready", d["reason"]),
    "node_draining": lambda d: (None, "drains", d["reason"]),
    "node_stopped": lambda d: (None, "stopped", d["reason"]),
    "problem_began": lambda d: (d["subject"], "has a problem", d["text"]),
    "problem_changed": lambda d: (d["subject"], "still has a problem", d["text"]),
    "problem_ended": _problem_ended,
    "cron_ran": _ran,
    "cron_skipped": lambda d: (d["entry"], "was skipped", d["reason"]),
}


def describe_event(item: dict[str, Any]) -> dict[str, Any]:
    """Return an event in words: ``about``, ``text`` and ``why``, beside its plain data.

    An event of a program or of another version has its name as ``about``, and its data as ``why``.
    """
    name, data, node = item["event"], item["data"], short_node(item["node"])
    try:
        about, text, why = DESCRIBERS[name](data)
    except KeyError, TypeError, ValueError, AttributeError:
        about, text = name, ""
        why = ", ".join(f"{key}={value}" for key, value in data.items())
    return {
        "at": item["at"],
        "node": item["node"],
        "event": name,
        "about": node if about is None else str(about),
        "text": text if about is None else f"{text} on {node}".strip(),
        "why": None if why is None else str(why),
        "bad": name in BAD or data.get("outcome") == "failed",
        "link": _link(item),
    }


def _link(item: Data) -> Data | None:
    name, data = item["event"], item["data"]
    if name in PROBLEM_EVENTS:
        return page_of_problem(data)
    if name in ("cron_ran", "cron_skipped"):
        return {"page": "cron", "query": {"of": data["entry"]}}
    # The event of a timeout is named after the server, but has the pid of the caller.
    if isinstance(data.get("pid"), str) and item.get("incarnation") and name != "call_timed_out":
        return {"page": "process", "query": {"of": data["pid"], "incarnation": item["incarnation"]}}
    return None


def _error_text(run: Data) -> str | None:
    """Return the start of a cron run's error message, or None if the job did not raise.

    If the job raised, the run's reason has the form "(ValueError) message".
    """
    _, has_raised, text = str(run.get("reason")).partition(") ")
    return text[:COMPARED_TEXT] if has_raised else None


def news(items: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield the events that are worth showing in a short list.

    Routine events are left out. So are the exit and the restart that follow a child's crash. A cron
    job that raises is listed with its latest failed run only, and not again as a crash. A problem
    that all nodes report is listed with its latest event only.
    """
    items = list(items)
    reports = [one for one in items if one["event"] == "process_crashed"]
    crashed = {one["data"].get("pid") for one in reports}
    again = {(one["node"], one["data"].get("class"), int(one["at"])) for one in reports}
    runs = [one for one in items if one["event"] == "cron_ran"]
    listed_entries: set[Any] = set()
    listed_problems: set[tuple[str, str]] = set()
    failed = {(one["node"], _error_text(one["data"]), int(one["at"])) for one in runs}
    for one in items:
        name, data = one["event"], one["data"]
        if name == "child_started":
            start = (one["node"], data.get("class"))
            at = int(one["at"])
            new = data.get("restart") and not {(*start, at), (*start, at - 1)} & again
        elif name == "child_ended":
            new = data.get("reason") not in GRACEFUL and data.get("pid") not in crashed
        elif name == "process_crashed":
            run = (one["node"], str(data.get("text"))[:COMPARED_TEXT])
            at = int(one["at"])
            new = not {(*run, at), (*run, at + 1)} & failed
        elif name == "cron_ran":
            new = data.get("outcome") != "done" and data.get("entry") not in listed_entries
            if new:
                listed_entries.add(data.get("entry"))
        elif name in PROBLEM_EVENTS and data["kind"] in SHARED_PROBLEMS:
            new = (data["kind"], data["subject"]) not in listed_problems
            listed_problems.add((data["kind"], data["subject"]))
        else:
            new = name not in EVERYDAY and not data.get("hidden")
        if new:
            yield one
