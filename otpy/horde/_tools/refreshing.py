"""The answers for ``otpy keys --refresh-rows``.

The command lacks the user's classes, so it names them. They are found among the loaded classes
rather than in the store, because a class may have left rows behind without having a stored key.
"""

from typing import Any

from otpy.distribution.codec.naming import find
from otpy.gen_server import GenServer
from otpy.horde._api.requests import TIMEOUT
from otpy.horde._key.saving import LOG
from otpy.horde._routing.table_questions import REFRESH_ROWS, ask_table
from otpy.horde._rows.row import row_of
from otpy.horde._storage.refresh import Step
from otpy.inspection._key_labels import label_of
from otpy.runtime._current import current
from otpy.runtime.node import Node
from otpy.terms.errors import OtpyError
from otpy.terms.plain import class_name, sendable
from otpy.terms.texts import text_of

Answer = dict[str, Any]


def row_classes(node: Node) -> Answer:
    """Answer with ``has_row``, which tells for each loaded server class if it has a ``Row``."""
    has_row = {name: row_of(cls) is not None for name, cls in _server_classes().items()}
    return {"items": [], "failed": None, "has_row": has_row}


def refresh_step(
    node: Node, horde: str, name: str, cursor: Any, seconds: float, asker: str
) -> Answer:
    """Refresh one batch of rows. Answer with its result, and the next ``cursor`` or None."""
    if (cls := _server_classes().get(name)) is None:
        return {"items": [], "failed": f"{node.name} has not loaded {name}"}
    if cursor is None:
        LOG.warning("%s: %s refreshes the rows of %s in %s", node.name, asker, name, horde)
    # A batch needs extra time, because it makes many queries and waits for locked rows.
    seconds = max(seconds, TIMEOUT)
    try:
        step = Step(*ask_table(current(), horde, seconds, REFRESH_ROWS, cls, cursor))
    except OtpyError as error:
        return {"items": [], "failed": text_of(error)}
    item = {
        "refreshed": step.refreshed,
        "without_row": step.without_row,
        "failed": [{"key_label": label_of(x), "error": sendable(why)} for x, why in step.failed],
        "orphans": [{"key_label": label_of(key)} for key in step.orphans],
        "has_more_keys": bool(step.cursor and step.cursor[0]),
    }
    return {"items": [item], "failed": None, "cursor": step.cursor}


def _server_classes() -> dict[str, type]:
    """Return the server classes by name, without those that a later definition has replaced."""
    found: list[type] = [GenServer]
    for cls in found:
        found += cls.__subclasses__()
    return {class_name(cls): cls for cls in found if find(cls.__module__, cls.__qualname__) is cls}
