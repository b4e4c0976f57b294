"""The page of saved tasks, and its actions."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from otpy._inspection._saved_tasks import (
    STATES,
    TROUBLED,
    HordeTasks,
    NoNode,
    Result,
    Sample,
    hordes_in,
)
from otpy.observer._poller import ANSWER_TIMEOUT, COST_FACTOR, ClusterPoller, Poll
from otpy.observer._threads import begin

Data = dict[str, Any]
MAX_LISTED = 100  # the maximum number of tasks that the page lists
MAX_UNREADABLE = 3  # the maximum number of unreadable keys that the page reports for each horde
SHORTEST_ID = 8  # characters of an id in a filter; a short key would fit random ids by chance
DONE = {"retry": "retried", "discard": "discarded"}


def tasks(poll: Poll, query: Mapping[str, str], first: bool) -> Data:
    """Return the task counts, the matching tasks, and the details of the task ``query["of"]``.

    Only the task's ``row`` can prove that it ``has_ended``, because the sample may miss a task.
    """
    poller = poll.poller
    hordes = hordes_in(poller.cluster, _stores(poll))
    reads = [begin(partial(_sample, poller, horde)) for horde in hordes]
    counts: list[Data] = []
    items: list[Data] = []
    notes: list[str] = []
    incomplete: set[str] = set()
    details: list[Data] = []
    for horde, read in zip(hordes, reads, strict=True):
        # Each row names one of the horde's nodes, because separate hordes may have the same name.
        place = {"node": min(horde.prefixes)}
        try:
            sample = read.result()
            details += _details(poller, horde, sample, query)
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
    existing = [one for one in details if one["arguments"] is not None]
    return {
        "hordes": [horde.name for horde in hordes],
        "states": STATES,
        "counts": counts,
        "at_least": sorted(incomplete),
        "items": items[:MAX_LISTED],
        "total": len(items),
        "of": query.get("of"),
        "task": next((one for one in existing if "state" in one), None),
        "has_ended": bool(details) and not existing and not notes,
        "notes": notes,
    }


def _stores(asker: Poll | ClusterPoller) -> list[Data]:
    return asker.ask("stored_classes", costly=True, horde=None, seconds=0.8 * ANSWER_TIMEOUT)


def _details(
    poller: ClusterPoller, horde: HordeTasks, sample: Sample, query: Mapping[str, str]
) -> list[Data]:
    """Read the row of the task ``query["of"]``, if the sample or the query has its id."""
    id_ = query.get("of", "")
    task = sample.tasks.get(id_)
    if task is None and query.get("row") and query.get("horde") == horde.name:
        task = {"id": id_, "row_id": query["row"]}
    if task is None:
        return []
    key = ("task", id_, task["row_id"], task.get("state"), horde.name, *horde.nodes)
    return [poller._shared(key, partial(horde.detailed, task))]


def _sample(poller: ClusterPoller, horde: HordeTasks) -> Sample:
    return poller._shared(("tasks", horde.name, *horde.nodes), horde.sample, COST_FACTOR)


def _fits(task: Data, query: Mapping[str, str]) -> bool:
    states = [query["state"]] if query.get("state") else TROUBLED
    if task["state"] not in states:
        return False
    if any(query.get(name) not in (None, "", task[name]) for name in ("horde", "function")):
        return False
    match = query.get("match", "").lower()
    if len(match) >= SHORTEST_ID and task["id"].startswith(match):
        return True
    text = " ".join(task[name] or "" for name in ("name", "class", "key_label", "last_error"))
    return match in text.lower()


def change_tasks(poller: ClusterPoller, order: Mapping[str, str], asker: str) -> Data:
    """Retry or discard the tasks with some ``ids``, or all failed tasks of a ``function``.

    If the function now has more than the ``most`` that the visitor has seen, nothing is done.
    """
    how = order.get("how", "")
    if how not in DONE:
        return {"done": False, "error": f"expected one of {', '.join(DONE)}"}
    ids = {*order.get("ids", "").split()}
    results: list[Result] = []
    errors: list[str] = []
    hordes = hordes_in(poller.cluster, _stores(poller))
    if not hordes:
        return {"done": False, "error": "no node of the horde answers"}
    for horde in hordes:
        try:
            found = _ordered(horde, order, ids)
        except NoNode as error:
            errors.append(str(error))
            continue
        if order.get("most", "").isdecimal() and len(found) > int(order["most"]):
            reason = f"more tasks have failed meanwhile, and there are {len(found):,} now"
            return {"done": False, "error": reason}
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
    if order.get("state") == "retrying":
        found = horde.find(ids, troubled=False)
        found += horde.find(ids - {task["id"] for task in found}, troubled=True)
        return [task for task in found if task["last_error"] and task["status"] != "running"]
    if "function" not in order:
        return [task for task in horde.find(ids, troubled=True) if task["is_troubled"]]
    if order.get("horde") == horde.name and order.get("node") in horde.nodes:
        return horde.of_function(order["function"], "failed")
    return []
