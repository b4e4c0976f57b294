"""``otpy keys``: list, export and delete the stored keys of hordes, and refresh their rows."""

import argparse
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from itertools import chain, groupby, islice
from operator import itemgetter

from otpy.tools.look import Cluster, Item
from otpy.tools.look._stored import described_key, moment, title
from otpy.tools.look._stores import (
    ask_node,
    class_options,
    count_keys,
    find_classes,
    full_name,
    pages,
)
from otpy.tools.look.errors import PROBLEM, SUCCESS, CommandError, NoAnswer, unanswered
from otpy.tools.look.eval import _asker
from otpy.tools.look.inspect import print_parts
from otpy.tools.look.output import BOLD, RED, Output, Progress, complain
from otpy.tools.look.text import clean, count, joined, plural

ROW = "{:<23}  {:<23}  {:>8}  {}"  # fixed widths, because rows are printed as they arrive
DESCRIPTION = """\
List, export or delete durable servers by their keys. A node of the horde must be running.

  otpy keys                              the classes that have saved servers
  otpy keys carts Cart                   the keys of a class
  otpy keys carts Cart ann               one server with its state
  otpy keys carts Cart ann --delete      delete it, as horde.delete does
  otpy keys carts --export > carts.jsonl
  otpy keys carts Cart --refresh-rows    write each server's horde.Row into your table

Write a key as the list shows it: 7 is a number, and "'7'" a string. In place of ***, write the
secret that the list hides.

An export has one JSON object for each key. Data classes become objects, bytes base64, times
ISO 8601, and durations seconds. A dict whose keys do not become distinct strings is a list of
pairs. A row that cannot be read has an "error" and no "state", and the exit code is then 1.
An export is not a backup: states may change while it runs, and otpy cannot import it.

--refresh-rows does what horde.refresh_rows does, and you can interrupt it and run it again. It
exits with 1 if a row cannot be written, or if a node still runs code without the Row. It cannot
tell two versions of your function apart, so wait for the end of a deploy.
"""
# The maximum number of failed keys, or of rows without a key, to print. JSON output has no limit.
MAX_LISTED = 10


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.description = DESCRIPTION
    parser.add_argument("horde", metavar="HORDE", nargs="?", help="the name of a horde")
    parser.add_argument("cls", metavar="CLASS", nargs="?", help="Cart, or shop.Cart")
    parser.add_argument("key", metavar="KEY", nargs="?", help="one key of that class")
    action = parser.add_mutually_exclusive_group().add_argument
    action("--all", action="store_true", help="list all keys, also on a terminal")
    action("--export", action="store_true", help="print the keys and their states as JSON lines")
    action("--delete", action="store_true", help="delete KEY with its state, alarm and tasks")
    action("--refresh-rows", action="store_true", help="write the horde.Row of all keys of CLASS")
    parser.add_argument(
        "--with-secrets", action="store_true", help="also export secrets and hidden states"
    )


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    if options.delete and options.key is None:
        raise CommandError("--delete needs a horde, a class and a key")
    if options.export and options.key is not None:
        raise CommandError("--export takes all keys of a class; leave out the key")
    if options.with_secrets and not options.export:
        raise CommandError("--with-secrets needs --export")
    if options.refresh_rows:
        if options.cls is None or options.key is not None:
            raise CommandError("--refresh-rows needs a horde and a class, and takes no key")
        return refresh_rows(cluster, options, output)
    keys = Keys(cluster, options, output)
    if options.export:
        return keys.export()
    if options.key is not None:
        return keys.show_or_delete()
    return keys.list_classes() if options.cls is None else keys.list_keys()


class Keys:
    """The stored keys that a command line has chosen."""

    def __init__(self, cluster: Cluster, options: argparse.Namespace, output: Output) -> None:
        self.cluster = cluster
        self.options = options
        self.output = output
        self.answers, self.classes = find_classes(cluster, options)
        if options.cls is not None:
            names = sorted({cls["class"] for cls in self.classes})
            if (name := full_name(options.cls, names)) is None:
                others = f", only of {joined(names)}" if names else ""
                raise CommandError(clean(f"the horde has no stored keys of {options.cls}{others}"))
            self.classes = [cls for cls in self.classes if cls["class"] == name]

    def _pages(self) -> Iterator[list[Item]]:
        options = {"exports": self.options.export, "with_secrets": self.options.with_secrets}
        for cls in self.classes:
            yield from pages(
                self.cluster, cls["nodes"], "stored_page", **class_options(cls), **options
            )

    def list_classes(self) -> int:
        items: list[Item] = [
            {"horde": horde, "class": name, "keys": count_keys(self.cluster, entries)}
            for (horde, name), entries in groupby(self.classes, itemgetter("horde", "class"))
        ]
        if self.output.json:
            self.output.document(self.answers, items)
        else:
            rows = [(one["horde"], one["class"], count(one["keys"])) for one in items]
            self.output.table(("HORDE", "CLASS", "KEYS"), rows, "  >")
        return SUCCESS

    def list_keys(self) -> int:
        output = self.output
        keys = chain.from_iterable(self._pages())
        if output.json:
            items = [*keys]
            output.document(self.answers, items)
            return PROBLEM if any(key["error"] for key in items) else SUCCESS
        code = SUCCESS
        most = None if self.options.all else output.rows
        output.line(ROW.format("LAST SAVE", "ALARM", "FAILURES", "KEY"), BOLD)
        for key in islice(keys, most):
            times = moment(key["saved_at"]), moment(key["alarm"])
            output.line(ROW.format(*times, count(key["failures"]), clean(key["key_label"])))
            if key["error"]:
                output.line(f"! {clean(key['error'])}", RED)
                code = PROBLEM
        if next(keys, None) is not None:
            output.line("There are more keys; --all shows the rest")
        return code

    def export(self) -> int:
        """Print a line of JSON for each key, and then say what the lines lack."""
        done = unreadable = hidden = 0
        with closing(Progress("key", count_keys(self.cluster, self.classes))) as progress:
            progress.show(done)
            for page in self._pages():
                progress.clear()
                self.output.stream.writelines(f"{key['line']}\n" for key in page)
                self.output.stream.flush()
                done += len(page)
                unreadable += sum(key["error"] is not None for key in page)
                hidden += sum(key["lacks_secrets"] for key in page)
                progress.show(done)
        complain("keys", f"exported {plural(done, 'key')}")
        if hidden:
            complain("keys", f"hid secrets of {plural(hidden, 'key')}; --with-secrets exports them")
        if unreadable:
            complain("keys", f'could not read {plural(unreadable, "state")}; see the field "error"')
        return PROBLEM if unreadable else SUCCESS

    def show_or_delete(self) -> int:
        deletes = self.options.delete
        keys = self._about_key("stored_delete" if deletes else "stored_key")
        if not keys:
            text = f"{self.classes[0]['class']} has no stored key {self.options.key}"
            if deletes and (similar := self._about_key("stored_key")):
                text += f'; for the string, write "{similar[0]["key_label"]}"'
            raise CommandError(clean(text))
        if self.output.json:
            self.output.document(self.answers, keys)
        elif deletes:
            self.output.line(f"Deleted {title(keys[0])}.")
        else:
            for key in keys:
                print_parts(described_key(key), self.output)
        return PROBLEM if not deletes and any(key["error"] for key in keys) else SUCCESS

    def _about_key(self, question: str) -> list[Item]:
        """Ask the first node of each class. Raises ``NoAnswer``."""
        ask = partial(ask_node, self.cluster, text=self.options.key)
        return [
            key
            for cls in self.classes
            for key in ask(cls["nodes"][0], question, **class_options(cls))["items"]
            if key["id"].startswith(cls["prefix"])
            and (cls["has_all_rows"] or key["class"] == cls["class"])
        ]


def refresh_rows(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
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
        _print_refreshed(result, output)
    if outdated:
        text = f"the older code on {joined(outdated)} saves keys without writing their rows"
        complain("keys", f"{clean(text)}; run this again when all nodes have the new code")
    return PROBLEM if result["failed"] or outdated else SUCCESS


def _class_called(text: str, stored: list[Item], hosts: list[Item]) -> str:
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


def _print_refreshed(result: Item, output: Output) -> None:
    keys = f"{plural(result['refreshed'], 'key')} of {clean(result['class'])}"
    output.line(f"Refreshed the rows for {keys}.", whole=True)
    if without_row := result["without_row"]:
        text = f"For {without_row:,} of them, the function returns None, which means no row."
        output.line(text, whole=True)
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
