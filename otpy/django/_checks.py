"""The system check, which finds mistakes in the children before a worker fails on them."""

from django import db
from django.core import checks

from otpy.cron.options import check_options, read_entries
from otpy.cron.trees import crons_in
from otpy.cron.urls import ledger_of
from otpy.django._settings import read_settings
from otpy.terms.secrets import redacted


def check_children(**_: object) -> list[checks.CheckMessage]:
    """Import the children and check the options of each ``Cron``, without connecting to a store.

    A mistake is only a warning, because ``migrate`` may run where the jobs cannot. A function that
    returns the children is not called.
    """
    try:
        settings = read_settings()
        found = settings.imported()
        if isinstance(found, type) or not callable(found):
            for given in crons_in(settings.tree()):
                options = check_options(given)
                ledger_of(options, read_entries(options).all)
    except db.Error:
        pass  # the children depend on a table that ``migrate`` may be about to create
    except Exception as error:  # noqa: BLE001 - importing the children may raise anything
        why = redacted(f"{type(error).__name__}: {error}")
        return [checks.Warning(f"otpy cannot start its children: {why}", id="otpy.W001")]
    return []
