"""The page of saved tasks, and its actions."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from otpy.inspection._saved_tasks import (
    STATES,
    TROUBLED,
    HordeTasks,
    NoNode,
    Result,
    Sample,
    hordes_in,
)
from otpy.observer.poller import ANSWER_TIMEOUT, COST_FACTOR, ClusterPoller
from otpy.observer.threads import begin

Data = dict[str, Any]
MAX_LISTED = 100  # the maximum number of tasks that the page lists
MAX_UNREADABLE = 3  # the maximum number of unreadable keys that the page reports for each horde
DONE = {"retry": "retried", "discard": "discarded"}


def tasks(poller: ClusterPoller, query: Mapping[str, str], first: bool) -> Data:
    """Return the task counts, the matching tasks, and the details of the task ``query["of"]``."""
    answers = _stores(poller)
    hordes = hordes_in(poller.cluster, answers)
    reads = [begin(partial(_sample, poller, horde)) for horde in hordes]
    counts: list[Data] = []
    items: list[Data] = []
    notes: list[str] = []
    incomplete: set[str] = set()
    chosen = None
    for horde, read in zip(hordes, reads, strict=True):
        # Each row names one of the horde's nodes, because separate hordes may have the same name.
        place = {"node": min(horde.prefixes)}
        try:
            sample = read.result()
            if task := sample.tasks.get(query.get("of", "")):
                chosen = poller._shared(("task", task["id"]), partial(horde.detailed, task))
        except NoNode as error:
            notes.append(f"The tasks of {horde.name} cannot be read: {error}.")
            continue
        counts += [row | place for row in sample.counts()]
        items += [task for task in sample.tasks.values() if _fits(task, query)]
        incomplete.update(sample.incomplete)
        notes += [
            f"The tasks of {key['class']} {key['key_label']} cannot be read: {key['error']}."
            for key in [*sample.unreadable.values()][:MAX_UNREADABLE]
        ]
    return {
        "hordes": [horde.name for horde in hordes],
        "states": STATES,
        "counts": counts,
        "at_least": sorted(incomplete),
        "items": items[:MAX_LISTED],
        "total": len(items),
        "of": query.get("of"),
        "task": chosen,
        "notes": notes,
        # "unknown_question" is not a failure. It only means that the node has no horde with a
        # store.
        "failed": [one for one in answers if one["error"] not in (None, "unknown_question")],
    }


def _stores(poller: ClusterPoller) -> list[Data]:
    return poller.ask("stored_classes", costly=True, horde=None, seconds=0.8 * ANSWER_TIMEOUT)


def _sample(poller: ClusterPoller, horde: HordeTasks) -> Sample:
    """Return a sample of a horde's tasks, which all open pages share.

    The sample is cached for ``COST_FACTOR`` times as long as it took to read, to limit the load.
    """
    sample: Sample = poller._shared(("tasks", horde.name, *horde.nodes), horde.sample, COST_FACTOR)
    return sample


def _fits(task: Data, query: Mapping[str, str]) -> bool:
    states = [query["state"]] if query.get("state") else TROUBLED
    if task["state"] not in states:
        return False
    if any(query.get(name) not in (None, "", task[name]) for name in ("horde", "function")):
        return False
    text = " ".join(task[name] or "" for name in ("id", "name", "class", "key_label", "last_error"))
    return query.get("match", "").lower() in text.lower()


def change_tasks(poller: ClusterPoller, order: Mapping[str, str], asker: str) -> Data:
    """Retry or discard the tasks with some ``ids``, or all failed tasks of a ``function``."""
    how = order.get("how", "")
    if how not in DONE:
        return {"done": False, "error": f"expected one of {', '.join(DONE)}"}
    ids = {*order.get("ids", "").split()}
    results: list[Result] = []
    errors: list[str] = []
    for horde in hordes_in(poller.cluster, _stores(poller)):
        try:
            found = _ordered(horde, order, ids)
        except NoNode as error:
            errors.append(str(error))
            continue
        ids -= {task["id"] for task in found}
        results += horde.change(how, found, asker)
    total = len(results) + len(ids)
    done = sum(result.outcome == "done" for result in results)
    if 0 < done == total:
        text = f"{done:,} {'task was' if done == 1 else 'tasks were'} {DONE[how]}."
        return {"done": True, "error": None, "text": text}
    errors += [f"{task['class']} {task['key_label']}: {why}" for task, _, why in results if why]
    reason = errors[0] if errors else "a task has ended or has been retried meanwhile"
    text = f"Confirmed for {done:,} of {total:,}. The first error was: {reason}."
    return {"done": False, "error": reason, "text": text if total else None}


def _ordered(horde: HordeTasks, order: Mapping[str, str], ids: set[str]) -> list[Data]:
    """Return the tasks to which an action applies.

    They are looked up again, because somebody may have retried them since the page was drawn.
    """
    if "function" not in order:
        return [task for task in horde.find(ids, troubled=True) if task["is_troubled"]]
    if order.get("horde") == horde.name and order.get("node") in horde.nodes:
        return horde.of_function(order["function"], "failed")
    return []
