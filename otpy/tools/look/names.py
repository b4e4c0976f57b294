"""``otpy names``: who has each name, lease and election; groups, tables and others."""

import argparse
from collections.abc import Iterator

from otpy._inspection.merging import disputed, has_problem, is_led, merged_names, unconnected_pairs
from otpy._system.dates import datetime
from otpy.tools.look import Cluster, Item
from otpy.tools.look.errors import PROBLEM, SUCCESS
from otpy.tools.look.finding import Short
from otpy.tools.look.output import RED, Output
from otpy.tools.look.text import UNKNOWN, clean, joined, period

HEAD = ("NAME", "KIND", "HOLDER", "SINCE", "TOKEN", "SEEN BY")
MAX_NAMES = 1_000_000  # names that a node returns


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("pattern", nargs="?", default="", help="a part of the name, or shop-*")
    parser.add_argument(
        "--all", action="store_true", help="show all names, even if they do not fit the screen"
    )


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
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
        output.table(HEAD, [_cells(one, short) for one in shown], "   >>")
        output.rest(len(shown), len(items))
    else:
        output.line(
            f"no name matches {options.pattern}" if options.pattern else "there are no names"
        )
    if not output.json:
        for text in problems:
            output.line(text, RED, whole=True)
    return PROBLEM if problems else SUCCESS


def _cells(one: Item, short: Short) -> tuple[str, ...]:
    return (
        f"! {one['name']}" if has_problem(one) else one["name"],
        one["kind"],
        _holder(one, short) if is_led(one) else _extent(one),
        period(one["seconds"]),
        "-" if one["token"] is None else str(one["token"]),
        " ".join(map(short.node, one["seen_by"])),
    )


def _holder(one: Item, short: Short) -> str:
    return "elsewhere" if one.get("elsewhere") else short.pid(one["holder"])


def _extent(one: Item) -> str:
    """Return how much belongs to a name, or when an entry of a crontab runs next."""
    if one["kind"] != "cron":
        return one["extent"] or UNKNOWN
    if one["paused"]:
        return "paused"
    if one["next"] is None:
        return UNKNOWN
    at = datetime.fromisoformat(one["next"])
    return at.strftime(f"next %a %Y-%m-%d %H:%M{':%S' if at.second else ''}%z")


def _disputed(items: list[Item]) -> list[str]:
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


def _between(cluster: Cluster, answers: list[Item], short: Short) -> Iterator[str]:
    if silent := [short.node(one["node"]) for one in answers if one["error"]]:
        yield f"No answer from {joined(silent)}."
    well = [one["node"] for one in answers if not one["error"]]
    for node, other in unconnected_pairs(cluster.ask("node", of=well)):
        yield f"{short.node(node)} and {short.node(other)} do not see each other."
    for one in answers:
        for kind, why in one.get("failed", {}).items():
            what = f"cannot list its names of kind {clean(kind)}"
            yield f"{short.node(one['node'])} {what}: {clean(why)}"
