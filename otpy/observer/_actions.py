"""Actions on a node, which logs each of them with the name of the visitor."""

from collections.abc import Callable
from typing import Any

from otpy import process
from otpy._inspection.actions import LEVELS
from otpy._inspection.cluster import receive_trace
from otpy.observer._poller import ClusterPoller
from otpy.observer._tasks_page import change_tasks
from otpy.observer._texts import node_of
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

NO_ANSWER = "the node does not answer"
UNKNOWN_ACTION = "the node runs an older version, which does not support this"
UNCONFIRMED = "It is not known whether it was done, because {}."
# The first words of a node's answer if it has passed a request on, which may still take effect.
STILL_WAITING = {
    "it did not end within": (
        "The stop is queued. The process stops when its callback returns, after any messages that "
        "were already waiting."
    ),
    "its Cron has not answered": UNCONFIRMED.format("its Cron has not answered in time"),
}
Result = dict[str, Any]
Put = Callable[[dict[str, Any]], None]


def act(poller: ClusterPoller, action: str, order: dict[str, str], who: str) -> Result:
    """Take an action; return ``done``, and an ``error`` if it has failed.

    If the outcome is neither of these, ``text`` describes it.
    """
    if action == "stop":
        node = poller.node_with(order.get("incarnation", ""))
        if node is None:
            return _failed(why_out_of_reach(poller, order))
        kill = order.get("how") == "kill"
        return _ask(poller, node, "stop", who, pid=order.get("of", ""), kill=kill)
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


def why_out_of_reach(poller: ClusterPoller, order: dict[str, str]) -> str:
    if not order.get("incarnation"):
        return "this page is out of date; load it again"
    node = node_of(order.get("of", ""))
    (answer,) = poller.ask("node", [node]) if node in poller.present() else [{"error": NO_ANSWER}]
    return NO_ANSWER if answer["error"] else "its node has restarted, so the process has ended"


def _ask(poller: ClusterPoller, node: str, question: str, who: str, **options: Any) -> Result:
    if node not in poller.present():
        return _failed(NO_ANSWER)
    (answer,) = poller.cluster.ask(question, [node], asker=named(who), **options)
    error = answer["error"]
    if error in ("timeout", "noconnection"):  # the node may have got the request
        return _failed(NO_ANSWER) | {"text": UNCONFIRMED.format(NO_ANSWER)}
    if error is not None:
        return _failed(UNKNOWN_ACTION if error == "unknown_question" else error)
    for beginning, text in STILL_WAITING.items():
        if (answer["failed"] or "").startswith(beginning):
            return _failed(answer["failed"]) | {"text": text}
    return _failed(answer["failed"])


def named(who: str) -> str:
    """Return how the log of a node names a visitor."""
    return f"{who}, in the web observer,"


class Trace:
    """A trace whose items go to ``put``. The last one has ``ended``."""

    def __init__(self, poller: ClusterPoller, order: dict[str, str], who: str, put: Put) -> None:
        self.node = poller.cluster.node
        self.receiver: Pid | None = None
        node = poller.node_with(order["incarnation"])
        if node is None:
            put({"ended": None, "error": why_out_of_reach(poller, order)})
            return
        options = {"match": order["match"], "who": named(who)}
        with self.node.attached():
            self.receiver = process.spawn(receive_trace, node, order["of"], options, put)

    def close(self) -> None:
        if self.receiver is not None:
            with self.node.attached():
                process.exit(self.receiver, KILL)
