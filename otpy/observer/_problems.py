"""The warnings about a cluster, each with the page that shows more.

An item has ``about``, the beginning of the sentence; ``text``, the rest of it; ``calm``, True for
what is no problem but worth knowing; and ``link``: the page, its query and the link's text.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any

from otpy._inspection.merging import disputed, hangs, held_twice, lost, unconnected_pairs
from otpy._inspection.overview import GRACEFUL
from otpy._runtime.problems import NUMBER
from otpy.observer._texts import duration, listed, number, short_node, short_pid

Item = dict[str, Any]
MAX_SHOWN_ITEMS = 20  # the maximum number of warnings to show
MANY_CRASHES = 3  # crashes per hour that count as a problem; fewer are only worth knowing
FAILING_JOBS = ("cron_job_failing", "cron_single_runs_failing")
# All nodes find these problems in the same database.
SHARED_PROBLEMS = (*FAILING_JOBS, "cron_job_missing", "cron_entry_unreadable", "horde_tasks")
# Extracts the number of failures from a problem's text, because nodes report it in no other form.
FAILURES = re.compile(r"(\d+) (?:times in a row|single runs)")


def list_problems(
    rows: list[Item], names: Iterable[Item], events: Iterable[Item], now: float
) -> list[Item]:
    """Return the warnings, from the nodes and events of a ``ClusterPoller`` and merged names."""
    silent = [row["node"] for row in rows if row["silent_since"] is not None]
    present = [row for row in rows if row["silent_since"] is None]
    twice = dict(held_twice(present))
    found = [
        *_silent(rows, _stopped(events), now),
        *_lost(rows, now),
        *_unconnected(present),
        *_held_twice(twice),
        *_disputed((one for one in names if one["name"] not in twice), hangs(rows, silent)),
        *_problems(present),
        *_warnings(present),
        *_crashes(present),
    ]
    return [*found, *_changing(present)][:MAX_SHOWN_ITEMS]


def _item(about: str, text: str, calm: bool = False, link: Item | None = None) -> Item:
    return {"about": about, "text": text, "calm": calm, "link": link}


def _link(page: str, text: str, **query: str) -> Item:
    return {"page": page, "query": query, "text": text}


def _stopped(events: Iterable[Item]) -> set[str]:
    """Return the nodes that took leave of the others, from events with the newest first."""
    reasons: dict[str, str] = {}
    for one in events:
        if one["event"] == "node_down":
            reasons.setdefault(one["data"]["node"], one["data"]["reason"])
    return {name for name, reason in reasons.items() if reason in GRACEFUL}


def _silent(rows: list[Item], stopped: set[str], now: float) -> Iterator[Item]:
    for row in rows:
        if row["silent_since"] is None:
            continue
        about, ago = short_node(row["node"]), duration(now - row["silent_since"])
        link = _link("events", "Events", match=about)
        if row["node"] in stopped:
            yield _item(about, f"stopped gracefully {ago} ago.", True, link)
        else:
            yield _item(about, f"has not answered for {ago}.", link=link)


def _lost(rows: list[Item], now: float) -> Iterator[Item]:
    """Yield the nodes that were lost before the observer saw them."""
    for name, one in lost(rows).items():
        about = short_node(name)
        text = f"was lost {duration(now - one['at'])} ago: {one['reason']}."
        yield _item(about, text, link=_link("events", "Events", match=about))


def _unconnected(rows: list[Item]) -> Iterator[Item]:
    for one, other in unconnected_pairs(rows):
        about = f"{short_node(one)} and {short_node(other)}"
        yield _item(about, "do not see each other, so each side may have leaders of its own.")


def _holder(one: Item) -> str:
    """Return the short text for the holder of a name: a process, or a member of a Raft cluster."""
    found: str = one["holder"]
    return short_node(found) if found == one["node"] else short_pid(found)


def _held_twice(twice: dict[str, list[str]]) -> Iterator[Item]:
    for name, pids in twice.items():
        text = f"has {len(pids)} holders: {listed([short_pid(pid) for pid in pids])}."
        yield _item(name, text, link=_link("names", "See who has it", match=name))


def _disputed(names: Iterable[Item], one_hangs: bool) -> Iterator[Item]:
    for name, items in disputed(names):
        holders = [_holder(one) for one in items]
        link = _link("names", "See who has it", match=name)
        if len(holders) > 1:
            yield _item(name, f"has {len(holders)} holders: {listed(holders)}.", link=link)
        elif holders:
            yield _item(name, f"is led by {holders[0]}, which not all nodes know.", link=link)
        elif not one_hangs:
            yield _item(name, "has no leader.", link=link)


def _problems(rows: list[Item]) -> Iterator[Item]:
    """Yield the lasting problems, errors first. One that several nodes have alike is one item."""
    alike: dict[tuple[str, str, str], list[tuple[str, Item]]] = {}
    for row in rows:
        for one in row["warnings"]:
            if "subject" in one:
                key = (one["kind"], one["subject"], _cause(one))
                alike.setdefault(key, []).append((short_node(row["node"]), one))
    for found in sorted(alike.values(), key=lambda found: found[0][1]["level"] != "error"):
        worst = max((one for _, one in found), key=lambda one: (_failures(one), one["seconds"]))
        link = page_of_problem(worst) or _link("events", "Events", match=worst["subject"])
        yield _item(listed([node for node, _ in found]), f": {worst['text']}.", link=link)


def page_of_problem(problem: Item) -> Item | None:
    if problem["kind"] in ("cron_job_failing", "cron_job_hanging", "cron_entry_unreadable"):
        return _link("cron", "Its runs", of=problem["subject"])
    if problem["kind"] in ("cron_job_missing", "cron_single_runs_failing"):
        return _link("cron", "Cron")
    return _link("tasks", "Tasks") if problem["kind"] == "horde_tasks" else None


def _cause(problem: Item) -> str:
    """Return the part of a problem's text that must match for two nodes' reports to be merged."""
    if problem["kind"] in SHARED_PROBLEMS:
        # Ignore the text. The nodes look at different times, so their latest errors may differ.
        return ""
    return NUMBER.sub("", problem["text"].rpartition("(")[0])


def _failures(problem: Item) -> int:
    """Return how many failures of a cron job a node knows of, or 0 for any other problem."""
    found = FAILURES.search(problem["text"]) if problem["kind"] in FAILING_JOBS else None
    return int(found[1]) if found else 0


def _warnings(rows: list[Item]) -> Iterator[Item]:
    for row in rows:
        node = short_node(row["node"])
        for one in row["warnings"]:
            if "subject" in one:
                continue
            about, pid = one["name"] or one["class"] or node, one["pid"]
            link = _link("events", "Events", match=node)
            if pid is not None:
                which = {"of": pid, "incarnation": row.get("incarnation", "")}
                link = _link("process", f"Inspect {short_pid(pid)}", **which)
            place = "" if about == node else f"on {node}"
            yield _item(about, f"{place}: {one['text']}.".strip(), link=link)


def _crashes(rows: list[Item]) -> Iterator[Item]:
    """Yield the recent crashes, because those of keys and tasks make no loop of restarts."""
    crashed = [row for row in rows if row.get("crashes_last_hour")]
    if total := sum(row["crashes_last_hour"] for row in crashed):
        nodes = listed([short_node(row["node"]) for row in crashed])
        about = f"{number(total)} {'process' if total == 1 else 'processes'}"
        link = _link("events", "See why", event="process_crashed")
        yield _item(about, f"crashed on {nodes} in the last hour.", total < MANY_CRASHES, link)


def _changing(rows: list[Item]) -> Iterator[Item]:
    texts = {
        "starting": "is starting.",
        "draining": "is draining: it will not become a leader, and is about to stop.",
        "stopping": "is stopping gracefully.",
    }
    for row in rows:
        if row["state"] in texts:
            link = _link("tree", "Follow", node=row["node"])
            yield _item(short_node(row["node"]), texts[row["state"]], True, link)


def heading(items: list[Item], is_complete: bool) -> str:
    if not items:
        return "All is well" if is_complete else "Some answers are missing"
    things = "item needs" if len(items) == 1 else "items need"
    return f"{number(len(items))} {things} attention"
