"""``otpy tasks``: list, retry and discard the saved tasks of stored keys."""

import argparse
from collections.abc import Iterator
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

from otpy.tools.look._stored import moment, title
from otpy.tools.look._stores import ask_node, find_classes, pages
from otpy.tools.look.errors import PROBLEM, SUCCESS, CommandError, NoAnswer
from otpy.tools.look.eval import _asker
from otpy.tools.look.output import BOLD, RED, Output, complain
from otpy.tools.look.text import clean, count, joined

if TYPE_CHECKING:
    from otpy.inspection.cluster import Cluster

Item = dict[str, Any]
ROW = "{:<36}  {:<7}  {:>8}  {:<23}  {}"  # fixed widths, because rows are printed as they arrive
DESCRIPTION = """\
List, retry or discard the saved tasks of stored keys. A node of the horde must be running.

  otpy tasks                 all tasks, timers and saved requests; failed and stuck ones first
  otpy tasks orders          those of one horde
  otpy tasks --retry ID      attempt a task now, and count its attempts from zero
  otpy tasks --discard ID    remove a task

A failed task is no longer attempted. A stuck one still is, but makes no progress. With either in
the list, the exit code is 1. A key that changes meanwhile may be listed twice, or be missing.

A discarded task gets neither then nor on_error, and it may already have had its effect. If a task
has its result, --retry repeats only then or on_error. A timer that is retried fires at once.
Both options start the key, and the node logs them.
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the horde, and what to do with a task."""
    parser.description = DESCRIPTION
    parser.add_argument("horde", metavar="HORDE", nargs="?", help="the name of a horde")
    action = parser.add_mutually_exclusive_group().add_argument
    action("--all", action="store_true", help="list all tasks, also on a terminal")
    action("--retry", metavar="ID", help="attempt this task now")
    action("--discard", metavar="ID", help="remove this task")


def run(cluster: "Cluster", options: argparse.Namespace, output: Output) -> int:
    """Do what the command line asks for."""
    tasks = Tasks(cluster, options, output)
    if options.retry is not None:
        return tasks.command("retry", options.retry)
    if options.discard is not None:
        return tasks.command("discard", options.discard)
    return tasks.show(None if options.all else output.rows)


class Tasks:
    """The tasks of the hordes that a command line has chosen."""

    def __init__(self, cluster: "Cluster", options: argparse.Namespace, output: Output) -> None:
        self.cluster = cluster
        self.output = output
        self.answers, self.classes = find_classes(cluster, options)
        self.nodes: dict[str, list[str]] = {}  # by horde
        for cls in self.classes:
            known = self.nodes.setdefault(cls["horde"], [])
            known += [node for node in cls["nodes"] if node not in known]
        self.has_problem = False

    def _keys(self, troubled: bool) -> Iterator[Item]:
        for horde, nodes in self.nodes.items():
            for page in pages(self.cluster, nodes, "stored_tasks", horde=horde, troubled=troubled):
                yield from page

    def _in_order(self) -> Iterator[Item]:
        """Yield all tasks. Troubled keys are read twice, so that no task is kept in memory."""
        for key in self._keys(troubled=True):
            self.has_problem = True
            yield from (task for task in _tasks_of(key) if task["is_troubled"])
        for key in chain(self._keys(troubled=True), self._keys(troubled=False)):
            if key["error"]:
                self.has_problem = True
                complain("tasks", f"cannot read the tasks of {title(key)}: {clean(key['error'])}")
            yield from (task for task in _tasks_of(key) if not task["is_troubled"])

    def show(self, most: int | None) -> int:
        """Print the tasks."""
        output = self.output
        tasks = self._in_order()
        if output.json:
            output.document(self.answers, [*tasks])
        else:
            output.line(ROW.format("ID", "STATUS", "ATTEMPTS", "NEXT ATTEMPT", "TASK"), BOLD)
            for task in islice(tasks, most):
                _print(task, output)
            if next(tasks, None) is not None:
                output.line("There are more tasks; --all shows the rest")
        return PROBLEM if self.has_problem else SUCCESS

    def _find(self, id_: str) -> tuple[Item, Item]:
        """Return the key that has a task, and the task. Raises ``CommandError``."""
        for troubled in (True, False) * 2:  # one search can miss a key that is saved meanwhile
            for key in self._keys(troubled):
                for task in _tasks_of(key):
                    if task["id"] == id_:
                        return key, task
        raise CommandError(f"there is no task {id_!r}; it may have ended. otpy tasks lists the ids")

    def _node_for(self, key: Item) -> str:
        """Return a node that still answers, if possible one that has the class of a key."""
        nodes = self.nodes[key["horde"]]
        fitting = [cls["nodes"] for cls in self.classes if key["id"].startswith(cls["prefix"])]
        return next((node for node in chain(*fitting) if node in nodes), nodes[0])

    def command(self, command: str, id_: str) -> int:
        """Retry or discard a task."""
        key, task = self._find(id_)
        options = {"horde": key["horde"], "row_id": key["id"], "command": command, "task_id": id_}
        try:
            answer = ask_node(
                self.cluster, self._node_for(key), "stored_task_command", asker=_asker(), **options
            )
        except NoAnswer as error:
            text = f"{title(key)} has not confirmed the command: {error}. {self._remedy(key)}"
            raise NoAnswer(text) from None
        if not any(answer["items"]):
            raise CommandError(f"{title(key)} no longer has the task {clean(id_)}")
        if self.output.json:
            self.output.document(self.answers, [task])
        elif command == "discard":
            self.output.line(f"Discarded {_title(task)}.", whole=True)
        elif task["status"] == "running":
            self.output.line(f"An attempt of {_title(task)} is already running.", whole=True)
        else:
            self.output.line(f"Retrying {_title(task)}.", whole=True)
        return SUCCESS

    def _remedy(self, key: Item) -> str:
        members = {x for one in self.answers for x in one.get("hordes", {}).get(key["horde"], ())}
        older = {one["node"] for one in self.answers if one["error"] == "unknown_question"}
        if nodes := sorted(members & older):
            return clean(f"A key with tasks needs otpy 0.5, so upgrade {joined(nodes)}")
        return "Try again when the key can start and save"


def _tasks_of(key: Item) -> Iterator[Item]:
    for task in key["tasks"] or ():
        yield task | {name: key[name] for name in ("horde", "class", "key_label", "is_deleting")}


def _title(task: Item) -> str:
    return f"{clean(task['name'])} of {title(task)} in {clean(task['horde'])}"


def _print(task: Item, output: Output) -> None:
    cells = task["status"], count(task["attempts"]), moment(task["next_attempt"]), _title(task)
    style = RED if task["is_troubled"] else None
    output.line(ROW.format(clean(task["id"]), *cells), style, whole=True)
    if task["last_error"]:
        output.line(f"  last error: {clean(task['last_error'])}", whole=True)
