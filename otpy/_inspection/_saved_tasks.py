"""Read and change the saved tasks of a horde, for ``otpy tasks`` and the observer.

The nodes of the horde answer the questions (``horde/_tools/questions.py``). Keys that have a failed
or stuck task are called troubled. They have their own part of the index, so reading them costs the
same however many other keys there are.
"""

from collections import Counter, deque
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

from otpy._system import clocks

if TYPE_CHECKING:
    from otpy._inspection.cluster import Cluster

Item = dict[str, Any]
TROUBLED = ("failed", "stuck")
STATES = (*TROUBLED, "running", "waiting", "retrying", "scheduled")
WORK_TIME = 30.0  # seconds that a node gets to answer, on top of its timeout for the database
# Each scan for a sample stops after this many tasks or this many pages, but never within a key.
SAMPLE_TASKS = 1_000
SAMPLE_PAGES = 16  # a page holds at most 500 keys, or about 1 MiB
BATCH = 50  # the maximum number of tasks that one request to a node changes


class NoNode(Exception):
    """None of a horde's nodes can answer. The message says why the last node failed."""


class Result(NamedTuple):
    task: Item
    outcome: str  # "done", "gone", "refused" or "unconfirmed"
    reason: str = ""


@dataclass
class Sample:
    tasks: dict[str, Item] = field(default_factory=dict[str, Item])  # by id
    # The keys whose tasks cannot be read, by row id.
    unreadable: dict[str, Item] = field(default_factory=dict[str, Item])
    incomplete: tuple[str, ...] = ()  # the states in which there may be more tasks

    def counts(self) -> list[Item]:
        """Return the number of tasks in each state for each function, troubled functions first."""
        found: dict[tuple[str, str], Counter[str]] = {}
        for task in self.tasks.values():
            found.setdefault((task["horde"], task["function"]), Counter())[task["state"]] += 1
        rows: list[Item] = [
            {"horde": horde, "function": function, "at_least": self.incomplete}
            | {state: counts[state] for state in STATES}
            for (horde, function), counts in found.items()
        ]
        return sorted(rows, key=lambda row: (not (row["failed"] or row["stuck"]), row["function"]))


def tasks_of(key: Item) -> Iterator[Item]:
    """Yield the tasks of a key, each with its key, its ``function`` and its ``state``."""
    about = {name: key[name] for name in ("horde", "class", "key_label", "is_deleting")}
    for task in key["tasks"] or ():
        # A saved request is named "REQUEST to RECEIVER". Only the first part names the function.
        function = task["name"].partition(" to ")[0]
        yield task | about | {"row_id": key["id"], "function": function, "state": _state(task)}


def is_of(task: Item, function: str) -> bool:
    """Return whether a task belongs to a function, whose name may include its module."""
    return function in (task["function"], task["full_name"])


def _state(task: Item) -> str:
    if task["status"] != "pending":
        return str(task["status"])
    if task["next_attempt"] <= clocks.unix_time():
        return "waiting"
    return "retrying" if task["last_error"] else "scheduled"


class HordeTasks:
    """The tasks of one horde. A read raises ``NoNode`` if none of its nodes can answer."""

    def __init__(self, cluster: "Cluster", name: str, answers: list[Item]) -> None:
        self.cluster = cluster
        self.name = name
        # For each node, the row id prefixes of the classes that the node has loaded.
        self.prefixes = {
            one["node"]: tuple(cls["prefix"] for cls in one["items"] if cls["is_loaded"])
            for one in answers
        }
        self.nodes: list[str] = [
            one["node"] for one in sorted(answers, key=lambda one: bool(one["failed"]))
        ]
        self.failure = ""  # the error of the node that was last removed from ``nodes``

    def _node(self, row_id: str = "") -> str:
        if not self.nodes:
            raise NoNode(self.failure)
        return min(self.nodes, key=lambda x: not row_id.startswith(self.prefixes[x]))

    def _ask(self, node: str, question: str, **options: Any) -> Item:
        seconds = self.cluster.timeout
        options |= {"horde": self.name, "seconds": seconds}
        (answer,) = self.cluster.ask(question, [node], seconds + WORK_TIME, **options)
        if answer["error"]:
            answer["failed"] = f"{node} does not answer ({answer['error']})"
        return answer

    def _give_up(self, node: str, answer: Item) -> None:
        self.nodes.remove(node)
        self.failure = answer["failed"]

    # Reading.

    def _read(self, question: str, **options: Any) -> Item:
        """Return a node's answer. If a node fails, as in a deploy, ask the next node."""
        while True:
            node = self._node(options.get("row_id", ""))
            answer = self._ask(node, question, **options)
            if not answer["failed"]:
                return answer
            self._give_up(node, answer)

    def _pages(self, troubled: bool, since: float | None = None) -> Iterator[Item]:
        cursor = None
        while True:
            page = self._read("stored_tasks", troubled=troubled, cursor=cursor, since=since)
            yield page
            if (cursor := page["cursor"]) is None:
                return

    def stored(self, troubled: bool) -> Iterator[Item]:
        """Yield the troubled keys, or the other keys that may have tasks."""
        for page in self._pages(troubled):
            yield from page["items"]

    def tasks(self, troubled: bool) -> Iterator[Item]:
        for key in self.stored(troubled):
            yield from tasks_of(key)

    def of_function(self, function: str, state: str) -> list[Item]:
        tasks = (task for task in self.tasks(troubled=True) if is_of(task, function))
        return [*{task["id"]: task for task in tasks if task["state"] == state}.values()]

    def find(self, ids: Collection[str], troubled: bool) -> list[Item]:
        """Return the tasks with these ids. The search ends as soon as it has found them all."""
        found: dict[str, Item] = {}
        for task in self.tasks(troubled) if ids else ():
            if task["id"] in ids:
                found[task["id"]] = task
                if len(found) == len(ids):
                    break
        return [*found.values()]

    def sample(self) -> Sample:
        """Read a limited number of tasks, both from the troubled keys and from the other keys."""
        sample = Sample()
        if not self._fill(sample, troubled=False):
            sample.incomplete = STATES[len(TROUBLED) :]
            # Scan again from the current time on, because the index sorts the running and the
            # scheduled tasks after the whole backlog.
            self._fill(sample, troubled=False, since=clocks.unix_time())
        if not self._fill(sample, troubled=True):
            sample.incomplete = STATES
        return sample

    def _fill(self, sample: Sample, troubled: bool, since: float | None = None) -> bool:
        """Add tasks to a sample. Return False if a limit has cut the scan short."""
        room = SAMPLE_TASKS
        for page in islice(self._pages(troubled, since), SAMPLE_PAGES):
            for key in page["items"]:
                if room <= 0:
                    return False
                if key["error"]:
                    sample.unreadable[key["id"]] = key
                for task in tasks_of(key):
                    sample.tasks[task["id"]] = task
                    room -= task["is_troubled"] == troubled
            if page["cursor"] is None:
                return True
        return False

    def detailed(self, task: Item) -> Item:
        """Return the task with its ``arguments`` and ``frames``, which are None if it has ended."""
        answer = self._read("stored_task_details", row_id=task["row_id"], task_id=task["id"])
        return {**task, **next(iter(answer["items"]), {"arguments": None, "frames": None})}

    # Changing.

    def change(self, command: str, tasks: Iterable[Item], asker: str) -> Iterator[Result]:
        """Retry, discard or fail tasks, and yield the result for each."""
        # Sorting by row id groups the tasks by class, so neighboring tasks go to the same node.
        left = deque(sorted(tasks, key=lambda task: task["row_id"]))
        while left and self.nodes:
            node = self._node(left[0]["row_id"])
            batch: list[Item] = []
            while left and len(batch) < BATCH and self._node(left[0]["row_id"]) == node:
                batch.append(left.popleft())
            yield from self._change_batch(node, command, batch, asker)
        for task in left:
            yield Result(task, "unconfirmed", self.failure)

    def _change_batch(self, node: str, command: str, batch: list[Item], asker: str) -> list[Result]:
        ids: dict[str, list[str]] = {}
        for task in batch:
            ids.setdefault(task["row_id"], []).append(task["id"])
        answer = self._ask(node, "stored_task_batch", command=command, task_ids=ids, asker=asker)
        if answer["failed"]:
            # Do not resend the batch to another node. The first node may have applied it, and
            # retrying a task twice could repeat the task's side effects.
            self._give_up(node, answer)
            return [Result(task, "unconfirmed", self.failure) for task in batch]
        results = dict(answer["items"])
        return [Result(task, *results.get(task["id"], ("gone", ""))) for task in batch]


def hordes_in(cluster: "Cluster", answers: Iterable[Item]) -> list[HordeTasks]:
    """Return the hordes in the answers to ``stored_classes``, sorted by name.

    Nodes that are not connected may run separate hordes of one name, with different databases.
    """
    groups: list[tuple[str, list[Item]]] = []
    for answer in answers:
        for name, members in answer.get("hordes", {}).items():
            for other, group in groups:
                if other == name and {*members} & {*group[0]["hordes"][name]}:
                    group.append(answer)
                    break
            else:
                groups.append((name, [answer]))
    return sorted((HordeTasks(cluster, *group) for group in groups), key=lambda horde: horde.name)
