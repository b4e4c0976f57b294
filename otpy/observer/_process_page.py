"""The page of a process, of a search, or of a durable server's key.

| query                          | shows                                                    |
|--------------------------------|----------------------------------------------------------|
| ``of``                         | all that a text stands for: processes and stored keys    |
| ``of`` and ``incarnation``     | the process with this pid, and never one of a later node |
| ``key``, ``class``, ``horde``  | this key, and never a process that is only named like it |
"""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any

from otpy._inspection._key_labels import key_from
from otpy._inspection.merging import merged_stored
from otpy.observer._event_texts import describe_event
from otpy.observer._poller import Poll
from otpy.observer._texts import node_of, short_node
from otpy.observer._threads import begin

Data = dict[str, Any]
STATE = ("status", "state", "state_error", "dictionary", "log")  # what a process itself reports


def process(poll: Poll, query: Mapping[str, str], first: bool) -> Data:
    nothing: Data = {"text": "", "found": [], "process": None, "stored": merged_stored([])}
    if query.get("key"):
        return nothing | _key(poll, query)
    if text := query.get("of", "").strip():
        return nothing | _search(poll, text, query.get("incarnation"), first)
    return nothing


def _key(poll: Poll, query: Mapping[str, str]) -> Data:
    label = query["key"]
    text = query.get("row", label)
    asked = begin(partial(poll.ask, "stored_key", costly=True, text=text, horde=query.get("horde")))
    running = _running_keys(poll, key_from(label), label)
    stored = merged_stored(asked.result())

    def is_meant(one: Data) -> bool:
        return (one["key_label"], one["class"]) == (label, query.get("class"))

    stored["items"] = [
        x for x in stored["items"] if is_meant(x) and x["horde"] == query.get("horde")
    ]
    return {"text": label, "is_key": True, "found": [*filter(is_meant, running)], "stored": stored}


def _running_keys(poll: Poll, key: object, label: str) -> list[Data]:
    """Return the processes of a key. In quotes, a node takes no string for a name or a pid."""
    text = repr(key) if isinstance(key, str) else label
    answers = poll.ask("process", costly=True, text=text, rates=False, state=False)
    return [row for row in _rows(answers) if "key" in row]


def _rows(answers: Iterable[Data]) -> list[Data]:
    return [
        {**row, "node": one["node"], "incarnation": one["incarnation"]}
        for one in answers
        for row in one.get("found", ())
    ]


def _search(poll: Poll, text: str, incarnation: str | None, first: bool) -> Data:
    place = node_of(text) if text.rpartition(".")[2].isdecimal() else None
    nodes = [row["node"] for row in poll.rows if place in (row["node"], short_node(row["node"]))]
    is_pid = bool(nodes or incarnation)
    may_be_key = not (incarnation and "@" in text)  # the pages link to a process in this form
    if incarnation:
        node = poll.poller.node_with(incarnation)
        if node is None:
            return {"text": text, "gone": _gone(poll, text, incarnation, nodes)}
        nodes = [node]
    nodes = [name for name in poll.present if name in nodes or not is_pid]
    # A server that is stuck gets a message with each question for its state, so it gets few.
    states = begin(partial(poll.ask, "process", nodes, costly=True, text=text, rates=False))
    keys = begin(partial(poll.ask, "stored_key", None if may_be_key else [], True, text=text))
    answers = poll.ask("process", nodes, text=text, rates=not first, state=False)
    answers = [one for one in answers if incarnation in (None, "", one["incarnation"])]
    found = _rows(answers)
    if may_be_key and (is_pid or any("key" not in row for row in found)):
        # A node that has a process with this name or pid does not look for keys.
        pids = {row["pid"] for row in found}
        found += [row for row in _running_keys(poll, text, text) if row["pid"] not in pids]
    known = [one for one in answers if one.get("process") and (one["found"] or not found)]
    one = None
    if known and len(found) < 2:
        one = _with_state(max(known, key=_latest), states.result())
    stored = merged_stored(keys.result(), one)
    return {"text": text, "is_pid": is_pid, "found": found, "process": one, "stored": stored}


def _gone(poll: Poll, pid: str, incarnation: str, nodes: list[str]) -> Data:
    """Return what is still known of a process whose node has restarted or does not answer."""
    node = nodes[0] if nodes else node_of(pid)
    number = pid.rpartition(".")[2]
    events = [
        describe_event(one)
        for one in poll.events()
        if one["incarnation"] == incarnation and str(one["data"].get("pid")).endswith(f".{number}")
    ]
    now = {row["node"]: row.get("incarnation") for row in poll.rows}
    has_restarted = bool(poll.only(node)) and now[node] != incarnation
    return {"node": node, "has_restarted": has_restarted, "events": events}


def _latest(answer: Data) -> float:
    events = answer["process"]["events"]
    return float(events[-1]["at"]) if events else 0.0


def _with_state(answer: Data, states: Iterable[Data]) -> Data:
    """Return what is known of a process, with the state that it reports, and events in words."""
    place = {key: answer[key] for key in ("node", "incarnation")}
    found = answer["process"] | place
    if found["alive"] and found["messages_handled"] is not None:  # a behaviour has a state
        found["state_error"] = "has not answered yet"
    for other in states:
        details: Data = other.get("process") or {}
        is_same = (details.get("pid"), other["incarnation"]) == (found["pid"], found["incarnation"])
        if is_same and found["alive"] and details["alive"]:
            found |= {key: details.get(key) for key in STATE}
    return {**found, "events": [describe_event(one | place) for one in reversed(found["events"])]}
