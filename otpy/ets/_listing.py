"""The tables of a node and of a process, for inspection."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from otpy.inspection.names import item
from otpy.runtime.node import Node
from otpy.runtime.process_state import Process
from otpy.terms.plain import name_text, pid_text

if TYPE_CHECKING:
    from otpy.ets._server import Owners, Table

MAX_TABLES = 50  # of one process


def named_tables(node: Node, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the tables that processes find by name; with ``own`` none: nobody leads one."""
    for table in [] if own else list(node.tables.values()):
        if (about := _info(table)) is not None:
            yield item(
                node,
                table.name,
                "table",
                leads=False,
                rows=about["size"],
                owner=pid_text(about["owner"]),
                type=about["type"],
                access=about["protection"],
            )


def tables_of(owners: "Owners", proc: Process) -> list[dict[str, Any]]:
    """Return the tables of a process."""
    found = map(_info, list(owners.tables.get(proc.pid, ()))[:MAX_TABLES])
    return [
        {
            "name": name_text(one["name"]),
            "rows": one["size"],
            "type": one["type"],
            "access": one["protection"],
        }
        for one in found
        if one is not None
    ]


def _info(table: "Table") -> dict[str, Any] | None:
    from otpy import ets  # which imports this module

    about: dict[str, Any] | None = ets.info(table)
    return about
