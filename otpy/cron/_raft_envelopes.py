"""How Raft stores the rows of tables that migrations have added, so that otpy 0.3 ignores them.

0.3 raises on a row of a table that it lacks, and a new machine version would rule out a rollback.
But 0.3 discards rows of three values for its scratch table "changed". So each row travels in such
an *envelope*. 0.3 also raises on the deletion of one, so envelopes are emptied and used again.
"""

import json
from itertools import count

from otpy.cron._machines.raft_ledger import Changes, Key
from otpy.cron._migrations import ADDED_TABLES
from otpy.cron.row_copy import KEYS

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
