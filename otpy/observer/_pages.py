"""Collect the data of each page.

A page is a function of a ``Poll`` and the query in the page's address. ``first`` is True for
the answer with which a page opens: it comes without the rates, for which a node needs a second.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import islice
from typing import Any

from otpy._inspection.merging import has_leader, merged_names, merged_processes
from otpy._inspection.processes import SORTS
from otpy._runtime._watch.vitals import Record
from otpy._system import clocks
from otpy.observer._cron_page import cron
from otpy.observer._event_texts import describe_event, news
from otpy.observer._poller import ClusterPoller, Poll
from otpy.observer._problems import heading, list_problems
from otpy.observer._process_page import process
from otpy.observer._tasks_page import tasks
from otpy.observer._threads import begin

Query = Mapping[str, str]
Data = dict[str, Any]
Page = Callable[[Poll, Query, bool], Data]

ROWS_PER_PAGE = 100  # processes, names or events on a page
BUSIEST_SHOWN = 6  # processes on the first page
LATEST_EVENTS = 7  # events on the first page
HOUR = 3600.0  # seconds
SHORTEST_GRAPH = 300.0  # seconds that a graph shows at least
GRAPH_POINTS = 120  # points of a graph
NODE_KEYS = ("node", "silent_since", "incarnation")  # what every page knows of each node
OPEN_BRANCHES = 30  # branches of a tree that are open at the same time


def cluster(poll: Poll, query: Query, first: bool) -> Data:
    """Return the warnings, the nodes with their last hour, who leads, and the last events."""
    rows = poll.rows
    hiding = {key: value for key, value in query.items() if key == "internal"}
    busiest = begin(lambda: _processes(poll, hiding, BUSIEST_SHOWN, first))
    asked = begin(lambda: _ask_names(poll, "", None))
    history, events = begin(poll.poller.history), begin(poll.events)
    branches = tree(poll, query, first)
    names, now = merged_names(asked.result()), clocks.unix_time()
    span = _span(history.result().values(), now)
    processes, kept = busiest.result(), events.result()  # only now are all failures known
    is_complete = poll.failed.keys().isdisjoint(poll.present)
    known = [one for one in names if is_complete or has_leader(one)]
    items = list_problems(rows, known, kept, now)
    return {
        "heading": heading(items, is_complete),
        "amiss": items,
        "rows": [_node_row(row, history.result().get(row["node"], []), now, span) for row in rows],
        "graph_seconds": span,
        "busiest": processes,
        "leaders": [one for one in names if one["leads"]][:ROWS_PER_PAGE],
        "events": _latest_news(kept),
        "tree": branches,
    }


def _latest_news(events: list[Data]) -> list[Data]:
    return [describe_event(one) for one in islice(news(events), LATEST_EVENTS)]


def _span(histories: Iterable[list[list[Any]]], now: float) -> float:
    """Return how far the graphs go back, in seconds: as far as the oldest record, up to an hour."""
    oldest = min((records[0][0] for records in histories if records), default=now)
    return min(HOUR, max(SHORTEST_GRAPH, (now - oldest) // 60 * 60 + 60))


def _node_row(row: Data, history: list[list[Any]], now: float, span: float) -> Data:
    shown = {key: value for key, value in row.items() if key not in ("warnings", "holders")}
    return shown | {
        "busy_graph": _graph(history, "busy_ratio", now, span),
        "memory_graph": _graph(history, "memory_bytes", now, span),
    }


def _graph(history: list[list[Any]], key: str, now: float, span: float) -> list[float | None]:
    """Return the past of a figure: the greatest value in each part of the time."""
    column = Record._fields.index(key)
    points: list[float | None] = [None] * GRAPH_POINTS
    for record in history:
        point = int((record[0] - now + span) / span * GRAPH_POINTS)
        value = record[column]
        if 0 <= point < GRAPH_POINTS and value is not None:
            points[point] = max(value, points[point] or 0)
    return [None if one is None else round(one, 3) for one in points]


# Processes.


def processes(poll: Poll, query: Query, first: bool) -> Data:
    """Return the first hundred processes of all nodes or one, sorted and filtered there."""
    return _processes(poll, query, ROWS_PER_PAGE, first)


def _processes(poll: Poll, query: Query, most: int, first: bool) -> Data:
    sort = query.get("sort", "")
    sort = sort if sort in SORTS else "busy_ratio"
    answers = poll.ask(
        "processes",
        poll.only(query["node"]) if query.get("node") else None,
        sort=sort,
        most=most,
        match=query.get("match", ""),
        rates=not first,
        internal=query.get("internal"),
    )
    incarnations = {one["node"]: one["incarnation"] for one in answers}
    rows = merged_processes(answers, sort, most)
    return {
        "sort": sort,
        "items": [row | {"incarnation": incarnations[row["node"]]} for row in rows],
        "answered": _answered(answers),
        **{key: _sum(answers, key) for key in ("processes", "matching", "queued")},
        "messages_per_second": None if first else _sum(answers, "messages_per_second"),
        **({"hidden": _sum(answers, "hidden")} if query.get("internal") == "hide" else {}),
    }


def _sum(answers: Iterable[Data], key: str) -> float:
    return sum(one.get(key) or 0 for one in answers)


def _answered(answers: Iterable[Data]) -> list[str]:
    return [one["node"] for one in answers if one["error"] is None]


# Trees.


def tree(poll: Poll, query: Query, first: bool) -> Data:
    """Return the trees of a node: the first three levels, and one more for each ``open`` branch."""
    node = query.get("node") or poll.present[0]
    nodes = poll.only(node)
    wanted = [one for one in query.get("open", "").split(",") if one][:OPEN_BRANCHES]
    below = [begin(partial(poll.ask, "tree", nodes, root=root, depth=2)) for root in wanted]
    answers = poll.ask("tree", nodes, depth=3)
    incarnation = answers[0]["incarnation"] if answers else None
    branches = {
        root: item["children"]
        for root, asked in zip(wanted, below, strict=True)
        for one in asked.result()
        if one["incarnation"] == incarnation
        for item in one.get("items", ())
    }
    return {
        "node": node,
        "incarnation": incarnation,
        "answered": _answered(answers),
        "items": [item for one in answers for item in one.get("items", ())],
        "branches": branches,
    }


# Names and events.


def names(poll: Poll, query: Query, first: bool) -> Data:
    """Return the names of the cluster that fit, and which nodes agree on their holders."""
    answers = _ask_names(poll, query.get("match", ""), query.get("kind") or None)
    found = [one for one in merged_names(answers) if one["kind"] != "cron"]
    found.sort(key=lambda one: not one["conflict"])
    jobs = {one["node"]: sum(i["kind"] == "cron" for i in one.get("items", ())) for one in answers}
    total = max((one.get("total", 0) - jobs[one["node"]] for one in answers), default=0)
    return {
        "items": found[:ROWS_PER_PAGE],
        "total": max(total, len(found)),
        "answered": _answered(answers),
    }


def _ask_names(poll: Poll, match: str, kind: str | None) -> list[Data]:
    """Ask for names. A holder gets an ``incarnation`` only if its own node knows the process.

    The store of a lease, for example, may still name a process from before a restart.
    """
    answers = poll.ask("names", costly=True, match=match, kind=kind)
    for one in answers:
        for what, error in one.get("failed", {}).items():
            poll.failed.setdefault(
                one["node"], f"its names of the kind {what} are unknown: {error}"
            )
        for item in one.get("items", ()):
            if item["class"] is not None:
                item["incarnation"] = one["incarnation"]
    return answers


def events(poll: Poll, query: Query, first: bool) -> Data:
    match, wanted = query.get("match", "").lower(), query.get("event")
    kept = poll.events()
    found: list[Data] = []
    for one in kept:
        if wanted in ("", None, one["event"]):
            described = describe_event(one)
            words = [described[key] for key in ("node", "event", "about", "text", "why")]
            words += [one["data"].get(key) for key in ("class", "pid")]
            if match in " ".join(str(word) for word in words if word).lower():
                found.append(described)
    kinds = sorted({one["event"] for one in kept})
    return {"items": found[:ROWS_PER_PAGE], "total": len(found), "kinds": kinds}


PAGES: dict[str, Page] = {
    "cluster": cluster,
    "processes": processes,
    "tree": tree,
    "names": names,
    "process": process,
    "events": events,
    "cron": cron,
    "tasks": tasks,
}


def show(poller: ClusterPoller, name: str, query: Query, first: bool) -> Data:
    """Return the data of a ``page``, with the nodes that have ``failed`` to answer for it.

    If no node answers, there is no ``page``, and ``events`` has the last that were seen.
    """
    poll = Poll(poller)
    page = None if poll.reaches_nobody else PAGES[name](poll, query, first)
    shared = {
        "at": clocks.unix_time(),
        "nodes": [{key: row.get(key) for key in NODE_KEYS} for row in poll.rows],
    }
    if page is None or poll.reaches_nobody:
        return shared | {"page": None, "events": _latest_news(poll.events())}
    failed = [{"node": node, "error": error} for node, error in sorted(poll.failed.items())]
    return shared | {"page": page | {"failed": failed}}
