"""Sentences that explain likely mistakes in a program.

Each one-time warning has a *kind*, which is its stable name. Write the kind as a literal string,
and describe it in ``docs/site/warning_kinds.py``.
"""

from logging import LogRecord
from typing import TYPE_CHECKING, Any

from otpy._runtime.logger import Logger, logger
from otpy.terms.errors import NotRegistered
from otpy.terms.names import At, Global, Via

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.gen_server")
LABEL = "warning"  # the label in the ``otpy_report`` of a one-time warning
MAX_WARNINGS = 100  # distinct warnings of one kind, because a program may generate endless names
LAST_OF_KIND = " (further warnings of this kind are not logged)"


class Warned(dict[str, dict[str, object]]):
    """For each kind of warning, the subjects about which a node has warned."""


def warning_named(kind: str) -> dict[str, Any]:
    """Return the ``extra`` argument that gives a log record the name of a one-time warning.

    Use this where ``warn_once`` does not fit: there is no node, or each object warns for itself.
    """
    return {"otpy_report": {"label": LABEL, "kind": kind}}


def has_process_report(record: LogRecord) -> bool:
    """Return whether a record has an ``otpy_report`` that is more than the name of a warning."""
    report: dict[str, Any] | None = getattr(record, "otpy_report", None)
    return report is not None and report.get("label") != LABEL


def may_warn(node: "Node", kind: str, subject: str) -> bool:
    """Return whether ``warn_once`` would log this warning, for callers with an expensive check."""
    warned = node.own(Warned).get(kind, ())
    return subject not in warned and len(warned) < MAX_WARNINGS


def warn_once(
    node: "Node", kind: str, text: str, log: Logger = LOG, subject: str | None = None
) -> None:
    """Log a warning, unless the node has done so before.

    Each ``kind`` has a limit of its own, so that a flood of one kind cannot silence another. Two
    warnings of a kind are the same if they have the same ``subject``, which is the whole text by
    default.
    """
    subject = text if subject is None else subject
    if not may_warn(node, kind, subject):
        return
    warned = node.own(Warned).setdefault(kind, {})
    mine = object()  # a unique marker, so that only one of two concurrent threads warns
    if warned.setdefault(subject, mine) is mine:
        text = text if len(warned) < MAX_WARNINGS else text + LAST_OF_KIND
        log.warning("%s", text, extra=warning_named(kind))


def name_hint(node: "Node", name: Any) -> str:
    """Return what may have been meant by a name that has no process, as the end of an error.

    The result is empty if nothing is known. This asks no other node, and never waits.
    """
    own = getattr(name, "_otpy_name", (None,))[0] if isinstance(name, type) else None
    if isinstance(own, (str, Global, Via)):
        return f": this class starts under the name {own!r}, so use that instead of the class"
    key = name.name if isinstance(name, (Global, At)) else name
    if not isinstance(key, str):
        return ""
    if isinstance(name, Global):
        if key in node.names.table:
            return f": a process of this node has the local name {key!r}, so leave out Global"
    elif (service := node.name_services.get("global")) and service.whereis_name(key):
        return f": {key!r} is a local name, but the process has a global one; use Global({key!r})"
    elections = node.listings.get("election")
    if elections and any(x["name"] == key and x["kind"] != "global" for x in elections(False)):
        return f": {key!r} names an election, not a process; election.call reaches its leader"
    return ""


def check_dropped_cast(node: "Node", name: Any) -> None:
    """Raise ``NotRegistered`` if a cast has found no process because of the kind of its name."""
    if hint := name_hint(node, name):
        raise NotRegistered(f"a cast to {name!r} cannot arrive{hint}")
