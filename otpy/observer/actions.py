"""Actions on a node, which logs each of them with the name of the visitor."""

from typing import Any

from otpy.inspection.actions import LEVELS
from otpy.observer._tasks_page import change_tasks
from otpy.observer.poller import ClusterPoller
from otpy.observer.texts import node_of

ERRORS = {
    "timeout": "the node does not answer",
    "noconnection": "the node cannot be reached",
    "unknown_question": "the node runs an older version, which does not support this",
}
Result = dict[str, Any]


def act(poller: ClusterPoller, action: str, order: dict[str, str], who: str) -> Result:
    """Take an action; return ``done``, and an ``error`` if it has failed."""
    if action == "stop":
        pid = order.get("of", "")
        return _ask(poller, node_of(pid), "stop", who, pid=pid, kill=order.get("how") == "kill")
    if action == "log-level":
        level = order.get("level", "")
        if level not in LEVELS:
            return _failed(f"expected one of {', '.join(LEVELS)}")
        return _ask(poller, order.get("node", ""), "log_level", who, level=level)
    if action == "cron":
        which = {key: order.get(key, "") for key in ("cron", "entry", "how")}
        return _ask(poller, order.get("node", ""), "cron_action", who, **which)
    if action == "tasks":
        return change_tasks(poller, order, named(who))
    return _failed("there is no such action")


def _failed(why: str | None) -> Result:
    return {"done": why is None, "error": why}


def _ask(poller: ClusterPoller, node: str, question: str, who: str, **options: Any) -> Result:
    if node not in poller.present():
        return _failed("the node does not answer")
    (answer,) = poller.cluster.ask(question, [node], asker=named(who), **options)
    error = answer["error"]
    return _failed(answer["failed"] if error is None else ERRORS.get(error, error))


def named(who: str) -> str:
    """Return how the log of a node names a visitor."""
    return f"{who}, in the web observer,"
