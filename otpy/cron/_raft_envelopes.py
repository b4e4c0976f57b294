"""How Raft stores the rows of tables that migrations have added.

Each such row travels in an *envelope*: a row of three values for the scratch table "changed". So a
new table needs no new machine version, which would rule out a rollback. Envelopes are never
deleted, but emptied and used again. Stored ledgers have this form, so it must not change.
"""

import json
from itertools import count

from otpy.cron._machines.raft_ledger import Changes, Key
from otpy.cron._migrations import ADDED_TABLES
from otpy.cron._row_copy import KEYS

IGNORED_TABLE, FORMAT = "changed", "otpy cron row 1"


class Envelopes:
    """The envelopes that are in use, as of the version of one copy."""

    def __init__(self) -> None:
        self._contents: dict[Key, Key] = {}  # the key of the row in each

    def wrap(self, changes: Changes) -> Changes:
        """Return the changes of a transaction as the cluster stores them."""
        wrapped = {key: row for key, row in changes.items() if key[0] not in ADDED_TABLES}
        used = {key: envelope for envelope, key in self._contents.items()}
        free = (one for n in count() if (one := (IGNORED_TABLE, str(n))) not in self._contents)
        for key in sorted(changes.keys() - wrapped.keys()):
            content = (json.dumps(key), json.dumps(changes[key])) if changes[key] else (None, None)
            wrapped[used.get(key) or next(free)] = (FORMAT, *content)
        return wrapped

    def unwrap(self, changes: Changes) -> Changes:
        """Take up changes that the cluster has stored, and return them as the copy needs them."""
        rows: Changes = {self._contents.pop(key): None for key in changes if key in self._contents}
        for key, row in changes.items():
            if key[0] != IGNORED_TABLE:
                rows[key] = row
            elif row is not None and row[1] is not None:
                self._contents[key] = inner = tuple(json.loads(row[1]))
                rows[inner] = tuple(json.loads(row[2]))
        return {key: row for key, row in rows.items() if key[0] in KEYS}  # not of a later version
