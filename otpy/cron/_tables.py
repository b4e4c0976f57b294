"""The tables of a ledger, which are the same in each database.

Nodes of two versions share a ledger during a deploy, and a role may lack the right to change the
tables. So the tables of format 1 never change, and a migration only adds a table, which a node
ignores if it does not know it. A migration can be repeated. The database's catalog tells whether it
was applied, so no counter can be wrong after an interruption.
"""

from typing import Any

Row = tuple[Any, ...]

FORMAT = 1  # the version of the tables
MOVED = 1000  # the format of a file whose rows have moved; see ``_move.py``
TABLES = ("otpy_cron_entry", "otpy_cron_slot", "otpy_cron_node", "otpy_cron_number")
# The ledger works without this index, but then each slot of a backfill costs a sort of the others.
WAITING_INDEX = """CREATE INDEX IF NOT EXISTS otpy_cron_waiting
        ON otpy_cron_slot (state, name, kept, COALESCE(at, 0), slot) WHERE state = 'waiting'"""
SCHEMA = (
    """CREATE TABLE IF NOT EXISTS otpy_cron_entry (
        name TEXT PRIMARY KEY, given TEXT NOT NULL, schedule TEXT NOT NULL,
        last BIGINT NOT NULL, paused INTEGER NOT NULL, change BIGINT NOT NULL)""",
    "CREATE INDEX IF NOT EXISTS otpy_cron_changed ON otpy_cron_entry (change)",
    """CREATE TABLE IF NOT EXISTS otpy_cron_slot (
        name TEXT NOT NULL, slot TEXT NOT NULL, at BIGINT, state TEXT NOT NULL,
        attempt INTEGER NOT NULL, kept INTEGER NOT NULL, holder TEXT, until BIGINT,
        started BIGINT, finished BIGINT, reason TEXT, PRIMARY KEY (name, slot))""",
    "CREATE INDEX IF NOT EXISTS otpy_cron_open ON otpy_cron_slot (state)",
    "CREATE INDEX IF NOT EXISTS otpy_cron_old ON otpy_cron_slot (finished)",
    "CREATE INDEX IF NOT EXISTS otpy_cron_last ON otpy_cron_slot (name, finished)",
    WAITING_INDEX,
    """CREATE TABLE IF NOT EXISTS otpy_cron_node (
        holder TEXT PRIMARY KEY, alive_until BIGINT NOT NULL, start BIGINT)""",
    "CREATE TABLE IF NOT EXISTS otpy_cron_number (name TEXT PRIMARY KEY, value BIGINT NOT NULL)",
)
STATE_FORMAT = f"INSERT INTO otpy_cron_number VALUES ('format', {FORMAT}) ON CONFLICT DO NOTHING"

DEFINITIONS = "otpy_cron_definition"
ADDED_TABLES = (DEFINITIONS,)  # one for each migration
MIGRATIONS = (
    # 1: the definitions of open slots whose entries were replaced.
    f"""CREATE TABLE IF NOT EXISTS {DEFINITIONS} (
        name TEXT NOT NULL, slot TEXT NOT NULL, job TEXT NOT NULL, definition TEXT NOT NULL,
        PRIMARY KEY (name, slot))""",
)
NOT_MIGRATED = (
    f"cron lacks the right to create or use the table {DEFINITIONS}. The owner of its tables must "
    "run:\n{};"
)

# The values of the column ``kept``. A replaced slot has outlived its entry, and has its own terms.
ALONE, KEPT, REQUESTED, REPLACED = range(4)

# The name and the position of a stored entry, which ``_stored.py`` explains.
STORED = "@stored "  # the text before the name of a stored entry, in ``otpy_cron_entry``
ENDED, REMOVED, PAUSED, FIRST_JOB = range(4)  # ranges
RANGES = 2**24
SECONDS = 2**38  # seconds in one range; they reach beyond the year 9999
