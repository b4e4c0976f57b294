"""The data of the page about cron.

The ledger knows an entry's runs on all nodes, so of the nodes with the same crontab only one is
asked. If that node cannot read the ledger, the nodes only list their entries.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

from otpy.observer._event_texts import describe_event
from otpy.observer._poller import Poll
from otpy.observer._threads import begin

Data = dict[str, Any]
SHOWN_EVENTS = 20
UNHEALTHY = ("failing", "hanging", "late", "missed", "no job", "unreadable")


def cron(poll: Poll, query: Mapping[str, str], first: bool) -> Data:
    """Return the entries with their health and their last runs, or only the one named ``of``."""
    match, of = query.get("match", ""), query.get("of", "")
    groups: dict[tuple[str, str], list[Data]] = {}
    for one in poll.ask("crons"):
        for item in one.get("items", ()):
            group = groups.setdefault((item["ledger"], item["crontab"]), [])
            group.append({**item, "node": one["node"]})
    ask = partial(poll.ask, "cron", costly=True, match=match, entry=of)
    chosen = {key: min(group, key=lambda one: one["silent"]) for key, group in groups.items()}
    asked = {
        key: begin(partial(ask, [one["node"]], cron=one["cron"])) for key, one in chosen.items()
    }
    items: dict[tuple[str, str], Data] = {}
    listing: list[str] = []  # the nodes that can only list their entries
    has_more = False
    for key, answers in asked.items():
        (answer,), nodes = answers.result(), [one["node"] for one in groups[key]]
        if answer["error"]:
            listing += nodes
            continue
        has_more = has_more or (not match and answer["total"] > len(answer["items"]))
        for item in answer["items"]:
            place: Data = {"node": answer["node"], "cron": chosen[key]["cron"], "nodes": []}
            items.setdefault((key[0], item["name"]), {**item, **place})["nodes"] += nodes
    found = _with_listed(poll, listing, [*items.values()], of or match)
    events = [
        one
        for one in poll.events()
        if one["event"] in ("cron_ran", "cron_skipped") and match in one["data"]["entry"]
    ]
    return {
        "of": of,
        "items": sorted(
            (one for one in found if of in ("", one["name"])),
            key=lambda one: (one["health"] not in UNHEALTHY, one["name"]),
        ),
        "has_more": has_more,
        "runs": [describe_event(one) for one in events[:SHOWN_EVENTS]],
    }


def _with_listed(poll: Poll, nodes: list[str], items: list[Data], text: str) -> list[Data]:
    by_name = {one["name"]: one for one in items}
    for one in poll.ask("names", nodes, kind="cron", match=text) if nodes else ():
        for item in one.get("items", ()):
            if item["name"] not in by_name:
                health = "running" if item["running"] else "paused" if item["paused"] else "unknown"
                by_name[item["name"]] = dict(item, health=health, runs=[], node=None, nodes=[])
                items.append(by_name[item["name"]])
            by_name[item["name"]]["nodes"].append(one["node"])
    return items
