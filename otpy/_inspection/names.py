"""List the names of the cluster, as one node knows them.

Each package that has such things registers a listing in ``Node.listings``. A listing returns
dicts with these keys, and more that belong to its kind:

| key       | value                                                                       |
|-----------|-----------------------------------------------------------------------------|
| `name`    | the name                                                                    |
| `kind`    | `global`, `lease`, `pg`, `horde`, `registry`, `raft`, `cron`, `table`,      |
|           | `pubsub`, `presence`; of an election the store that decides it, as `etcd`   |
| `holder`  | the process that has the name, or None                                      |
| `class`   | its class, if it runs on this node                                          |
| `node`    | the node of the holder                                                      |
| `leads`   | True if one process at a time has the name, and does something as its holder |
| `seconds` | for how long it has had the name, or None if this node does not know        |
| `token`   | the fencing token, or None                                                  |
"""

from fnmatch import fnmatchcase
from typing import Any

from otpy import process
from otpy._inspection.rows import READ_PAUSE, process_class_text
from otpy._runtime.node import Node
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text, pid_text, reason_text

NAMES_AT_ONCE = 200  # names that are read in one go, in about a millisecond


def item(
    node: Node,
    name: Any,
    kind: str,
    holder: Pid | str | None = None,
    *,
    leads: bool = True,
    seconds: float | None = None,
    token: int | None = None,
    **more: Any,
) -> dict[str, Any]:
    """Return the item of one name; ``holder`` is a string if it is no process of otpy."""
    proc = node.procs.get(holder) if isinstance(holder, Pid) else None
    return {
        "name": name_text(name),
        "kind": kind,
        "holder": pid_text(holder) if isinstance(holder, Pid) else holder,
        "class": None if proc is None else process_class_text(proc),
        "node": holder.node if isinstance(holder, Pid) else None,
        "leads": leads and holder is not None,
        "seconds": seconds,
        "token": token,
        **more,
    }


def fits(name: str, match: str) -> bool:
    """Return whether ``match`` is a part of a name, or a pattern with ``*`` for all of it."""
    return fnmatchcase(name, match) if "*" in match else match in name


def names(
    node: Node, match: str = "", kind: str | None = None, most: int = 1_000
) -> dict[str, Any]:
    """Return the first ``most`` items whose name fits ``match``, or only those of a kind.

    ``total`` counts the items that fit, and ``failed`` has the errors of listings.
    """
    items: list[dict[str, Any]] = []
    failed: dict[str, str] = {}
    total = 0
    for what, listing in node.listings.copy().items():
        try:
            for number, one in enumerate(listing(False), 1):
                if kind in (None, one["kind"]) and fits(one["name"], match):
                    total += 1
                    if len(items) < most:
                        items.append(one)
                if not number % NAMES_AT_ONCE:
                    process.sleep(READ_PAUSE)
        except Exception as error:  # noqa: BLE001 - what it lists may end meanwhile
            failed[what] = reason_text(error)
    return {"total": total, "items": items, "failed": failed}
