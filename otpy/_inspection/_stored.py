"""Merge what several nodes answer about stored keys, which they read from the same table."""

from collections.abc import Iterable
from typing import Any

Answer = dict[str, Any]


def merged_stored(answers: Iterable[Answer], process: Answer | None = None) -> Answer:
    """Return each key once in ``items``, and in ``failed`` why keys may be missing, or None.

    A node that can read a row is preferred. The row of ``process`` is left out.
    """
    found: dict[str, Answer] = {}
    failed = None
    for answer in answers:
        failed = failed or answer.get("failed")
        if answer["error"] not in (None, "unknown_question"):
            failed = failed or f"{answer['node']} did not answer"
        for item in answer.get("items", ()):
            if item["id"] not in found or found[item["id"]]["error"]:
                found[item["id"]] = {"node": answer["node"], **item}
    if process is not None and process.get("stored"):
        for item in process["stored"]["items"]:
            found.pop(item["id"], None)
    return {"items": [*found.values()], "failed": failed}
