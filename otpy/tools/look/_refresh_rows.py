"""``otpy keys --refresh-rows``: write the ``horde.Row`` of each stored key of a class."""

import argparse
from collections.abc import Iterable
from contextlib import closing
from itertools import chain

from otpy.tools.look import Cluster, Item
from otpy.tools.look._stores import count_keys, find_classes, full_name, pages
from otpy.tools.look.errors import PROBLEM, SUCCESS, CommandError, NoAnswer, unanswered
from otpy.tools.look.eval import _asker
from otpy.tools.look.output import RED, Output, Progress, complain
from otpy.tools.look.text import clean, joined, plural

# The maximum number of failed keys, or of rows without a key, to print. JSON output has no limit.
MAX_LISTED = 10


def refresh_rows(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    """Refresh the rows of the chosen class, and print the result."""
    horde = options.horde
    answers, stored = find_classes(cluster, options)
    members = {node for one in answers for node in one.get("hordes", {}).get(horde, ())}
    hosts = cluster.ask("stored_row_classes", members)
    name = _class_called(options.cls, stored, hosts)
    nodes = [host["node"] for host in hosts if host.get("has_row", {}).get(name)]
    if not nodes:
        raise _why_not(name, hosts)

    total = count_keys(cluster, [cls for cls in stored if cls["class"] == name])
    steps = pages(
        cluster, nodes, "stored_refresh", "refresh", horde=horde, name=name, asker=_asker()
    )
    result = {"horde": horde, "class": name, **_follow(chain.from_iterable(steps), total)}
    outdated = [host["node"] for host in hosts if host.get("has_row", {}).get(name) is False]
    if output.json:
        output.document(answers, [{**result, "outdated_nodes": outdated}])
    else:
        _print(result, output)
    if outdated:
        text = f"the older code on {joined(outdated)} saves keys without writing their rows"
        complain("keys", f"{clean(text)}; run this again when all nodes have the new code")
    return PROBLEM if result["failed"] or outdated else SUCCESS


def _class_called(text: str, stored: list[Item], hosts: list[Item]) -> str:
    """Return the full name of the class that ``text`` names. Prefer a class with stored keys."""
    loaded = {name for host in hosts for name in host.get("has_row", ())}
    if text in loaded:
        return text
    return full_name(text, {cls["class"] for cls in stored}) or full_name(text, loaded) or text


def _why_not(name: str, hosts: list[Item]) -> CommandError:
    """Return the error for a class whose rows no node can write."""
    for host in hosts:
        if host["error"]:
            return NoAnswer(f"{clean(host['node'])} {unanswered(host['error'])}")
    if any(name in host["has_row"] for host in hosts):
        text = f"{name} has no horde.Row; add one to the class, and deploy that code first"
    else:
        text = f"no node of the horde has loaded a class {name}; otpy keys lists the stored classes"
    return CommandError(clean(text))


def _follow(steps: Iterable[Item], total: int | None) -> Item:
    """Show the progress of the steps, and return the sum of their results."""
    result: Item = {"refreshed": 0, "without_row": 0, "failed": [], "orphans": []}
    writing = Progress("key", total)
    searching = Progress("page", None, "Searching the table for rows without a key: ")
    searched = 0
    try:
        with closing(searching), closing(writing):
            writing.show(0)
            for step in steps:
                for field in result:
                    result[field] += step[field]
                if step["has_more_keys"]:
                    writing.show(result["refreshed"] + len(result["failed"]))
                else:
                    writing.clear()
                    searching.show(searched)
                    searched += 1
    except KeyboardInterrupt:
        done = plural(result["refreshed"], "key")
        complain("keys", f"interrupted after {done}; it is safe to run the command again")
        raise
    return result


def _print(result: Item, output: Output) -> None:
    keys = f"{plural(result['refreshed'], 'key')} of {clean(result['class'])}"
    output.line(f"Refreshed the rows for {keys}.", whole=True)
    if count := result["without_row"]:
        output.line(
            f"For {count:,} of them, the function returns None, which means no row.", whole=True
        )
    if failed := result["failed"]:
        output.line(f"Failed for {plural(len(failed), 'key')}:", RED)
        _print_first([f"{key['key_label']}: {key['error']}" for key in failed], output)
    if orphans := result["orphans"]:
        rows = f"{plural(len(orphans), 'row')} without a stored key in {clean(result['horde'])}"
        output.line(f"Found {rows}, which otpy leaves alone:", whole=True)
        _print_first([row["key_label"] for row in orphans], output)


def _print_first(lines: list[str], output: Output) -> None:
    for line in lines[:MAX_LISTED]:
        output.line(f"  {clean(line)}", whole=True)
    if len(lines) > MAX_LISTED:
        output.line(f"  and {len(lines) - MAX_LISTED:,} more; --json lists them all")
