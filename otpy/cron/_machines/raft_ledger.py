"""The ledger of cron as a replicated machine: rows, a lock, and the latest changes.

| command                | effect                                                                  |
|------------------------|-------------------------------------------------------------------------|
| ``begin, who, version``| lock the ledger; return the time and the changes since that version, or |
|                        | "locked", or "behind" if these changes are not kept any more            |
| ``commit, who, rows``  | store the rows and unlock the ledger; return "lost" if another has it   |
"""

from dataclasses import dataclass, field
from typing import Any

from otpy.ra._machines.epochs import LEAP
from otpy.ra._machines.user_machine import Machine, Meta

LOCK_TIME = 5.0  # seconds after which a transaction that has not ended loses the lock
KEPT_TRANSACTIONS = 100  # transactions whose changes are kept

Key = tuple[str, ...]  # the table, and the values of the columns that identify the row
Changes = dict[Key, tuple[Any, ...] | None]  # whole rows; None for one that was deleted


@dataclass
class Tables:
    """The replicated state. ``version`` counts the transactions that changed a row."""

    version: int = 0
    rows: dict[Key, tuple[Any, ...]] = field(default_factory=dict[Key, tuple[Any, ...]])
    recent: list[Changes] = field(default_factory=list[Changes])
    holder: str = ""  # the holder of the lock, or "" if it is free
    until: float = 0.0


class RaftLedger(Machine[Tables]):
    """A ledger without a database: ``ra.start_cluster("cron", cron.RaftLedger, nodes)``.

    Under a supervisor, give each node the child ``ra.child_spec(folder,
    clusters=[ra.ClusterSpec("cron", cron.RaftLedger, nodes)])``, and give ``Cron`` the ledger
    "raft", or ``raft://NAME`` for a cluster of another name.

    The ledger works while a majority of its members run. It keeps stored entries in memory and in
    each snapshot. Only nodes with a member can use the ledger, so the command ``otpy cron`` has to
    connect to those nodes. It finds them as ``otpy ls`` does, and also takes ``--node``.
    """

    def init(self, config: Any, /) -> Tables:
        return Tables()

    def apply(self, meta: Meta, command: Any, state: Tables, /) -> tuple[Tables, Any]:
        match command:
            case ("begin", who, version):
                if state.holder not in ("", who) and meta.time < state.until:
                    return state, "locked"
                # After a recovery the version jumps with the term, because a copy may have rows
                # that the cluster has lost.
                if meta.term > max(LEAP, state.version):
                    state.version, state.recent = meta.term, []
                if (missed := changes_since(version, state)) is None:
                    return state, "behind"
                state.holder, state.until = who, meta.time + LOCK_TIME
                return state, (meta.time, missed)
            case ("commit", who, changes):
                if state.holder != who:
                    return state, "lost"
                state.holder = ""
                if changes:
                    merge(state.rows, changes)
                    state.version += 1
                    state.recent = [*state.recent[1 - KEPT_TRANSACTIONS :], changes]
                return state, "committed"
            case _:
                raise ValueError("expected begin or commit")


def merge(rows: dict[Key, tuple[Any, ...]], changes: Changes) -> None:
    for key, row in changes.items():
        if row is None:
            rows.pop(key, None)
        else:
            rows[key] = row


def changes_since(version: int, state: Tables) -> list[Changes] | None:
    """Return the changes after a version, or None if they are not kept any more."""
    missed = state.version - version
    return state.recent[len(state.recent) - missed :] if 0 <= missed <= len(state.recent) else None


def whole(state: Tables) -> tuple[int, Changes]:
    return state.version, dict(state.rows)
