"""The tables that otpy keeps in an application's database, where other tools may drop them."""

from logging import ERROR

from otpy._runtime._current import current_or_none
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem

LOG = logger("otpy.node")
# Each table, and what it holds.
TABLES = {
    "otpy_cron_definition": "the definitions of cron's open slots",
    "otpy_cron_entry": "cron's entries",
    "otpy_cron_node": "cron's list of nodes",
    "otpy_cron_number": "the counters of cron's ledger",
    "otpy_cron_slot": "cron's runs and waiting slots",
    "otpy_elections": "the leases of elections",
    "otpy_keys": "the states and alarms of keys",
    "otpy_nodes": "the list of the cluster's nodes",
}
SEQUENCES = ("otpy_election_tokens",)


def alembic_filter(name: str | None, type_: str, parent_names: object = None) -> bool:
    """Hide otpy's tables from Alembic, whose ``--autogenerate`` would otherwise drop them.

    From version 1.18 on, Alembic loads a plugin of otpy that does this for you. You need the filter
    only with an older version, or if you give ``autogenerate_plugins=`` a list that leaves out
    ``alembic.autogenerate.otpy``. Add it to ``run_migrations_online`` in ``env.py``::

        context.configure(..., include_name=otpy.alembic_filter)

    It returns False for exactly otpy's tables, in any schema. If you have an ``include_name``
    already, let it return False whenever this function does.

    The plugin runs after your own filters, and does not hide a table for which you have a model
    with the same schema and name.

    If one of the tables is dropped all the same, the node reports this as ``table_vanished`` until
    you restart it. The exception is the cluster's table ``otpy_nodes``, which the nodes simply
    create and fill again.
    """
    return not (type_ == "table" and name in TABLES)


def report_vanished(table: str) -> None:
    """Report that a table which the caller has used is gone, or has been replaced.

    The problem lasts as long as the node, because a new table does not bring the rows back.
    """
    me = current_or_none()
    if me is None:
        return
    text = (
        f"{me.node.name}: the table {table} was dropped or emptied while in use; it held "
        f"{TABLES[table]}. The likely cause is a migration: without otpy's plugin, which needs "
        "Alembic 1.18, autogenerate drops all of otpy's tables unless env.py has "
        "include_name=otpy.alembic_filter. Restore them from a "
        "backup if you need their rows; that undoes what was written since the backup, so work may "
        "be repeated. This problem lasts until the node restarts"
    )
    Problem(me.node, LOG, "table_vanished", table, outlives=True).report(text, ERROR)
