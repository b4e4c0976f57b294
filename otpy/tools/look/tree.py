"""``otpy tree``: the supervision trees of all nodes, or of one, with their restarts."""

import argparse
from collections.abc import Iterator, Mapping

from otpy.tools.look import Cluster, Item
from otpy.tools.look.errors import PROBLEM, SUCCESS, unanswered
from otpy.tools.look.finding import Short, node_of, the_process
from otpy.tools.look.output import BOLD, RED, Output
from otpy.tools.look.text import (
    ago,
    called,
    clean,
    columns,
    duration,
    pad,
    period,
    plural,
    rate,
    size,
)
from otpy.tools.parser import whole

Leads = Mapping[str, list[str]]  # for the pid of a leader, what it leads


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("root", nargs="?", metavar="NODE|SUPERVISOR", help="b, or b.40, or a name or class")
    add("--depth", metavar="N", type=whole, help="how many levels to show; 1 is the root")
    add(
        "--all",
        action="store_true",
        help="list each child, even if more than 10 have the same class",
    )


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    node = None if options.root is None else node_of(cluster, options.root)
    root = options.root if node is None else None
    of = None if node is None else [node]
    answers = cluster.ask("tree", of=of, root=root, depth=options.depth, all=options.all)
    if root is not None:
        found = [one for one in answers if one.get("items")]
        if not found:
            where = the_process(cluster, root)  # raises, unless the process has ended
            found = [one for one in answers if one["node"] == where.node]
        answers = found
    if output.json:
        items = [{"node": one["node"], **item} for one in answers for item in one.get("items", ())]
        output.document(answers, items)
    else:
        nodes = [one["node"] for one in answers if not one["error"]]
        leads = _leads(cluster.ask("names", of=nodes))
        short = Short(cluster.known)
        for one in answers:
            output.line(short.node(one["node"]) if root else clean(one["node"]), BOLD)
            if one["error"]:
                output.line(f"! {unanswered(one['error'])}", RED)
            elif not one["items"]:
                output.line("has no supervisor")
            _print(one.get("items", []), leads, output)
    return PROBLEM if any(one["error"] for one in answers) else SUCCESS


def _leads(answers: list[Item]) -> Leads:
    """Return what each process leads, as its own node knows it."""
    found: dict[str, list[str]] = {}
    for one in answers:
        for item in one.get("items", ()):
            if item["leads"] and item["node"] == one["node"] and item["holder"]:
                since = "" if item["seconds"] is None else f" for {period(item['seconds'])}"
                token = "" if item["token"] is None else f", token {item['token']}"
                found.setdefault(item["holder"], []).append(f"{item['name']}{since}{token}")
    return found


def _print(items: list[Item], leads: Leads, output: Output) -> None:
    lines = list(_lines(items, "", leads))
    widest = max((columns(branch) for branch, _, _ in lines), default=0)
    longest = max((len(number) for _, number, _ in lines), default=0)
    for branch, number, text in lines:
        output.line(f"{pad(branch, widest)} {number.ljust(longest)}  {text}".rstrip())


def _lines(items: list[Item], before: str, leads: Leads) -> Iterator[tuple[str, str, str]]:
    """Yield for each process its branch of the tree, its number and what it does."""
    for position, item in enumerate(items, 1):
        last = position == len(items)
        number = "" if item["pid"] is None else f".{item['pid'].rpartition('.')[2]}"
        name = called(item) if item["class"] or item["name"] else item["id"] or "process"
        children: list[Item] = item["children"] or []
        text = _doing(item, leads)
        if item["count"] > 1:
            name = f"{item['count']:,} × {name}"
        elif len(children) == 1 and children[0]["count"] > 1:
            (group,) = children
            many = [
                f"{group['count']:,} × {clean(group['class'] or 'process')}",
                _doing(group, leads),
            ]
            text = "; ".join([*filter(None, many), text])
            children = []
        yield f"{before}{'└─' if last else '├─'} {clean(str(name))}", number, text
        yield from _lines(children, before + ("   " if last else "│  "), leads)


def _doing(item: Item, leads: Leads) -> str:
    parts: list[str] = []
    if item.get("strategy"):
        limit = f"at most {item['max_restarts']} restarts in {item['max_seconds']:g} s"
        parts.append(f"{item['strategy']}, {limit}")
    if item["doing"] not in (None, "waiting") or not (parts or item["doing"] is None):
        parts.append(doing(item))
    parts += os_process(item)
    parts += [f"leads {name}" for name in leads.get(item["pid"] or "", ())]
    if "keys" in item:
        parts.append(f"keys {', '.join(item['keys'])}, ...")
    if item.get("started_per_second"):
        parts.append(f"{rate(item['started_per_second'])} started a second")
    if item["queued"]:
        parts.append(f"{plural(item['queued'], 'message')} in its queue")
    if item["restarts"] or item["last_reason"]:
        what = "restarted" if item["restarts"] else "ended"
        often = f" {item['restarts']} times, last" if item["restarts"] > 1 else ""
        parts.append(f"{what}{often} {ago(item['last_end'])}: {item['last_reason']}")
    if item["children"] is None and item["count"] == 1:
        parts.append("its children are not shown")
    return clean("; ".join(parts))


def os_process(item: Item) -> list[str]:
    """Return the text for what the OS process of an isolated process uses, if it has one."""
    used = item.get("os_process")
    if used is None:
        return []
    which = "OS processes" if used["pid"] is None else f"OS process {used['pid']}"
    if command := used.get("command"):
        which = f"`{clean(command)}`, {which}"
    return [f"{which}: {size(used['memory_bytes'])}, {used['cpu_seconds']:.1f} s CPU"]


def doing(item: Item) -> str:
    """Return what a process does, and for how long."""
    seconds = item.get("doing_seconds")
    return str(item["doing"]) + ("" if seconds is None else f" for {duration(seconds)}")
