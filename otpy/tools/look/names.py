"""``otpy names``: who has each name, lease and election; groups, tables and others."""

import argparse
from typing import TYPE_CHECKING, Any

from otpy._inspection.merging import disputed, has_problem, is_led, merged_names, unconnected_pairs
from otpy._system.dates import datetime
from otpy.tools.look.errors import PROBLEM, SUCCESS
from otpy.tools.look.finding import Short
from otpy.tools.look.output import RED, Output
from otpy.tools.look.text import UNKNOWN, clean, joined, period, table

if TYPE_CHECKING:
    from otpy._inspection.cluster import Cluster

HEAD = ("NAME", "KIND", "HOLDER", "SINCE", "TOKEN", "SEEN BY")
MAX_NAMES = 1_000_000  # names that a node returns


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("pattern", nargs="?", default="", help="a part of the name, or shop-*")
    parser.add_argument(
        "--all", action="store_true", help="show all names, even if they do not fit the screen"
    )


def run(cluster: "Cluster", options: argparse.Namespace, output: Output) -> int:
    """Print a row for each name and holder, and then what the nodes do not agree on."""
    cut = output.rows if not options.all else None
    answers = cluster.ask("names", match=options.pattern, most=MAX_NAMES)
    items = sorted(merged_names(answers), key=lambda one: not one["conflict"])
    short = Short(cluster.known)
    problems = [*_disputed(items), *_between(cluster, answers, short)]
    if output.json:
        output.document(answers, items)
    elif items:
        shown = items[:cut]
        output.table(table(HEAD, [_cells(one, short) for one in shown], "   >>", output.width))
        output.rest(len(shown), len(items))
    else:
        output.line(
            f"no name matches {options.pattern}" if options.pattern else "there are no names"
        )
    if not output.json:
        for text in problems:
            output.line(text, RED, whole=True)
    return PROBLEM if problems else SUCCESS


def _cells(one: dict[str, Any], short: Short) -> tuple[str, ...]:
    return (
        f"! {one['name']}" if has_problem(one) else one["name"],
        one["kind"],
        _holder(one, short) if is_led(one) else _extent(one),
        period(one["seconds"]),
        "-" if one["token"] is None else str(one["token"]),
        " ".join(map(short.node, one["seen_by"])),
    )


def _holder(one: dict[str, Any], short: Short) -> str:
    return "elsewhere" if one.get("elsewhere") else short.pid(one["holder"])


def _extent(one: dict[str, Any]) -> str:
    """Return how much belongs to a name, or when an entry of a crontab runs next."""
    if one["kind"] != "cron":
        return one["extent"] or UNKNOWN
    if one["paused"]:
        return "paused"
    if one["next"] is None:
        return UNKNOWN
    at = datetime.fromisoformat(one["next"])
    return at.strftime(f"next %a %Y-%m-%d %H:%M{':%S' if at.second else ''}%z")


def _disputed(items: list[dict[str, Any]]) -> list[str]:
    """Return a sentence for each name that has not exactly one holder."""
    short_of_quorum = {
        one["name"]: f": its quorum needs {one['needed']} nodes, and has {one['connected']}"
        for one in items
        if one.get("connected", 0) < one.get("needed", 0)
    }
    return [
        f"{clean(name)} has {len(holders)} holders."
        if len(holders) > 1
        else f"{clean(name)} has a holder that not all nodes know."
        if holders
        else f"Nobody leads {clean(name)}{short_of_quorum.get(name, '')}."
        for name, holders in disputed(items)
    ]


def _between(cluster: "Cluster", answers: list[dict[str, Any]], short: Short) -> list[str]:
    """Return which nodes do not answer, and which do not see each other."""
    silent = [short.node(one["node"]) for one in answers if one["error"]]
    well = [one["node"] for one in answers if not one["error"]]
    pairs = unconnected_pairs(cluster.ask("node", of=well))
    return [
        *([f"No answer from {joined(silent)}."] if silent else []),
        *(
            f"{short.node(one)} and {short.node(other)} do not see each other."
            for one, other in pairs
        ),
        *(
            f"{short.node(one['node'])} cannot list its names of kind {clean(kind)}: {clean(why)}"
            for one in answers
            for kind, why in one.get("failed", {}).items()
        ),
    ]
