"""Merge the answers of all nodes: their processes, who has each name, and where nodes disagree."""

from collections.abc import Collection, Iterable
from itertools import combinations
from typing import Any

Answer = dict[str, Any]
Key = tuple[str, str, str]  # the name, its kind and the scope of a group
EXTENTS = {  # the field with the size of each kind that nobody leads, and its word in the singular
    "pg": ("members", "member"),
    "horde": ("children", "child"),
    "registry": ("names", "name"),
    "cron": ("entries", "entry"),
    "table": ("rows", "row"),
    "pubsub": ("subscribers", "subscriber"),
    "presence": ("entries", "entry"),
}
PARTS = frozenset(("table", "pubsub"))  # kinds of which each node has a part of its own
ASCENDING = frozenset(("name", "class", "pid"))  # columns of processes that begin with the smallest
# Seconds for which two holders must have run. The answers of two nodes may be nearly that far
# apart, with a hand-over between them.
LEAST_OVERLAP = 5.0
LEAST_SHOWN_BUSY = 0.005  # a smaller share of the time is shown as 0%


def merged_processes(
    answers: Iterable[Answer], sort: str, most: int | None = None
) -> list[dict[str, Any]]:
    """Return the first ``most`` rows of the answers to "processes". Unknown values come last."""
    rows = [{"node": one["node"], **row} for one in answers for row in one.get("items", ())]
    rows.sort(key=lambda row: _rank(row, sort))
    return rows[:most]


def merged_stored(answers: Iterable[Answer], process: Answer | None = None) -> Answer:
    """Return each key once in ``items``, and in ``failed`` why keys may be missing, or None.

    A node that can read a row is preferred. The row of ``process`` is left out.
    """
    found: dict[str, Answer] = {}
    failed = None
    for answer in answers:
        failed = failed or answer.get("failed")
        if answer["error"] not in (None, "unknown_question"):
            failed = failed or f"{answer['node']} did not answer"
        for item in answer.get("items", ()):
            if item["id"] not in found or found[item["id"]]["error"]:
                found[item["id"]] = {"node": answer["node"], **item}
    if process is not None and process.get("stored"):
        for item in process["stored"]["items"]:
            found.pop(item["id"], None)
    return {"items": [*found.values()], "failed": failed}


def busy_rank(busy: float | None, queued: int, messages: float | None) -> tuple[float, ...]:
    """Return the rank of a process by its work.

    Among processes that show 0%, or nothing as coroutines do, those with a queue come first, and
    then those that handle messages.
    """
    busy = busy or 0.0
    return (busy if busy >= LEAST_SHOWN_BUSY else 0.0, queued, messages or 0.0, busy)


def _rank(row: dict[str, Any], sort: str) -> tuple[Any, ...]:
    value = row[sort]
    if sort == "pid":
        return (row["node"], int(value.rpartition(".")[2]))
    if sort == "busy_ratio":
        return tuple(-part for part in busy_rank(value, row["queued"], row["messages_per_second"]))
    known = value if value is None or sort in ASCENDING else -value
    return (value is None, known, -row["queued"])


def merged_names(answers: Iterable[Answer]) -> list[dict[str, Any]]:
    """Return an item for each name and holder, from the answers to "names", sorted by name.

    ``seen_by`` has the nodes that agree: those that name this holder, and those that take part in
    the election and follow. ``conflict`` is True if another holder has the same name. ``extent``
    says how much belongs to a name that nobody leads, such as "3 members".
    """
    holders: dict[Key, dict[Any, dict[str, Any]]] = {}
    followers: dict[Key, list[tuple[str, dict[str, Any]]]] = {}
    for one in answers:
        for item in one.get("items", ()):
            # An election may have the name and the kind of the group in which it is held.
            key = (item["name"], item["kind"], item.get("scope") or "")
            if item.get("election") and item["holder"] is None:
                followers.setdefault(key, []).append((one["node"], item))
            else:
                _add(holders.setdefault(key, {}), one["node"], item)
    for key, follow in followers.items():
        found = holders.setdefault(key, {})
        if not found:  # none of these nodes leads
            informed = max((item for _, item in follow), key=has_leader)
            found[None] = {**informed, "seen_by": []}
        for item in found.values():
            item["seen_by"] += [node for node, _ in follow]
    return [
        {
            **item,
            "seen_by": sorted(set(item["seen_by"])),
            "conflict": len(holders[key]) > 1,
            "extent": _extent(item),
        }
        for key in sorted(holders)
        for item in holders[key].values()
    ]


def _add(found: dict[Any, dict[str, Any]], node: str, item: dict[str, Any]) -> None:
    # Only the leader of a Raft cluster knows its pid; the other members know its node.
    holder = item["node"] if item["kind"] == "raft" else item["holder"]
    known = found.get(holder)
    if known is None:
        found[holder] = {**item, "seen_by": [node]}
        return
    known["seen_by"].append(node)
    if item["kind"] in PARTS:
        known[EXTENTS[item["kind"]][0]] += item[EXTENTS[item["kind"]][0]]
    elif item["kind"] == "horde":
        known["children"] += item.get("keys", 0)
    if item["node"] == node:  # the holder's own node knows more than the others
        known.update(item)


def _extent(item: dict[str, Any]) -> str | None:
    many, single = EXTENTS.get(item["kind"], ("", ""))
    number = item.get(many)
    return None if number is None else f"{number:,} {single if number == 1 else many}"


def is_led(item: dict[str, Any]) -> bool:
    """Return whether one process at a time should hold a name."""
    return bool(item.get("election")) or item["kind"] not in EXTENTS


def has_leader(item: dict[str, Any]) -> bool:
    """Return whether a name has a holder, be it one that only the election's store knows."""
    return item["holder"] is not None or bool(item.get("elsewhere"))


def has_problem(item: dict[str, Any]) -> bool:
    """Return whether a name has several holders, or none although processes want to lead."""
    return bool(item["conflict"] or (is_led(item) and not has_leader(item)))


def disputed(items: Iterable[dict[str, Any]]) -> list[tuple[str, list[dict[str, Any]]]]:
    """Return each name of which ``has_problem`` is True, with the items of its holders."""
    holders: dict[Key, list[dict[str, Any]]] = {}
    for one in filter(has_problem, items):
        found = holders.setdefault((one["name"], one["kind"], one.get("scope") or ""), [])
        if one["holder"] is not None:
            found.append(one)
    return [(name, found) for (name, _, _), found in holders.items()]


def hangs(answers: Iterable[Answer], silent: Collection[str]) -> bool:
    """Return whether others still see a node that does not answer. Such a node may lead."""
    seen = {name for one in answers for name in one.get("sees") or () if one["node"] not in silent}
    return not seen.isdisjoint(silent)


def unled(answers: Iterable[Answer]) -> list[str]:
    rows = list(answers)
    if hangs(rows, [one["node"] for one in rows if one["error"]]):
        return []
    known: dict[str, bool] = {}
    for one in rows:
        for name, is_known in one.get("elections", {}).items():
            known[name] = is_known or known.get(name, False)
    return sorted(name for name, is_known in known.items() if not is_known)


def held_twice(answers: Iterable[Answer]) -> list[tuple[str, list[str]]]:
    """Return each name that has several holders, and their pids, from the answers to "node"."""
    found: dict[tuple[str, str], dict[str, str]] = {}
    for one in answers:
        for holder in one.get("holders", ()):
            if holder["seconds"] >= LEAST_OVERLAP:
                found.setdefault((holder["name"], holder["kind"]), {})[one["node"]] = holder["pid"]
    return sorted(
        (name, sorted(pids.values())) for (name, _), pids in found.items() if len(pids) > 1
    )


def lost(answers: Iterable[Answer]) -> dict[str, dict[str, Any]]:
    """Return the nodes that others have lost lately, from the answers to "node".

    Each has the time ``at`` and the ``reason``. A node that is among the answers is left out.
    """
    rows = list(answers)
    found: dict[str, dict[str, Any]] = {}
    for one in rows:
        found |= one.get("lost", {})
    for one in rows:
        found.pop(one["node"], None)
    return found


def unconnected_pairs(answers: Iterable[Answer]) -> list[tuple[str, str]]:
    sees = {one["node"]: one["sees"] for one in answers if one.get("sees") is not None}
    return [
        (one, other)
        for one, other in combinations(sorted(sees), 2)
        if other not in sees[one] or one not in sees[other]
    ]
