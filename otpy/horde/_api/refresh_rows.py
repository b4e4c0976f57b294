"""``horde.refresh_rows``: write the ``Row`` of each saved server, without starting the server."""

from dataclasses import dataclass
from typing import Any

from otpy import gen_server
from otpy._runtime._current import current_for_blocking
from otpy._runtime.arguments import check_timeout
from otpy.horde._api.requests import TIMEOUT, Timeout, checked_key
from otpy.horde._children.member import Name
from otpy.horde._children.reports import LOG
from otpy.horde._routing.table_questions import REFRESH_ROWS, ask_table
from otpy.horde._rows.row import row_of
from otpy.horde._storage.refresh import RefreshedPage
from otpy.terms.errors import BadArgument
from otpy.terms.plain import class_name
from otpy.terms.texts import shown


@dataclass(frozen=True, slots=True, kw_only=True)
class RefreshedRows:
    """The result of ``horde.refresh_rows``.

    - ``refreshed``: the number of saved servers whose rows are now up to date.
    - ``without_row``: how many of these have no row, because your function has returned None.
    - ``failed``: the keys whose rows could not be written, each with the cause.
    - ``orphans``: the keys of rows in your table that belong to no saved server. These rows are
      left for you to look at, because otpy cannot tell whether older code has deleted the server,
      or you have inserted the row yourself.
    """

    refreshed: int
    without_row: int
    failed: dict[Any, str]
    orphans: list[Any]


def refresh_rows(
    horde: Name, cls: type[gen_server.GenServer[Any]], *, timeout: Timeout = TIMEOUT
) -> RefreshedRows:
    """Write the ``Row`` of every saved server of a class from its saved state.

    Run this after a deploy that adds or changes the ``Row``, once all nodes have the new code. It
    also repairs rows that somebody has edited or deleted. Requests may go on meanwhile, since a
    newer save always wins. No server starts, and running it again does no harm.

    A node of the horde does the work with its own code, so this node need not run the horde.
    ``timeout`` applies to each step of up to 200 keys. A row that cannot be written, or stays
    locked for a second, does not stop the others. The result names it, and a warning is logged.

    Raises ``StoreError``, ``NotRegistered``, and ``BadArgument`` if the class has no ``Row``.
    """
    me = current_for_blocking("horde.refresh_rows")
    timeout = check_timeout(timeout)
    checked_key(me, horde, (cls, None))
    if row_of(cls) is None:
        raise BadArgument(
            f"horde.refresh_rows: {class_name(cls)} has no horde.Row; add one to the class, as in "
            "row = horde.Row(table, function)"
        )
    refreshed = without_row = 0
    failed: dict[Any, str] = {}
    orphans: list[Any] = []
    cursor = None
    while True:
        step = RefreshedPage(*ask_table(me, horde, timeout, REFRESH_ROWS, cls, cursor))
        refreshed += step.refreshed
        without_row += step.without_row
        failed.update(step.failed)
        orphans += step.orphans
        if (cursor := step.cursor) is None:
            break
    if failed:
        key, cause = next(iter(failed.items()))
        text = "horde.refresh_rows has failed for %d of the keys of %s, such as %s: %s"
        LOG.warning(text, len(failed), class_name(cls), shown(key), cause)
    return RefreshedRows(
        refreshed=refreshed, without_row=without_row, failed=failed, orphans=orphans
    )
