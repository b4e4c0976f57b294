"""Read a horde's store without starting keys: ``horde.stored_keys`` and ``stored_states``."""

from collections.abc import Iterator
from itertools import chain
from typing import Any

from otpy import gen_server
from otpy._distribution.codec import decode
from otpy._runtime._current import current_for_blocking
from otpy._runtime.arguments import check_timeout
from otpy.horde._api.requests import TIMEOUT, Timeout, check_stored, checked_key
from otpy.horde._children.member import Name
from otpy.horde._key.horde import row_names
from otpy.horde._routing.key_values import KeyedChild, identity
from otpy.horde._routing.table_questions import ask_table
from otpy.horde._storage.browsing import Columns
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.sql import RowRefused, Rows
from otpy.horde._storage.stored_key import StoredKey, stored_key
from otpy.terms.errors import BadArgument, StoreRefused
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

NAMED_ROWS = 5  # unreadable rows that an error names


def stored_keys(
    horde: Name,
    cls: type[gen_server.GenServer[Any]],
    *,
    after: KeyedChild | None = None,
    limit: int = 100,
    timeout: Timeout = TIMEOUT,
) -> list[KeyedChild]:
    """Return up to ``limit`` saved servers of a class, each as ``(class, key)``.

    For the next page, pass the last pair as ``after``. An empty list marks the end. The order is
    stable, but it is not sorted by key. No server starts, and the calling node need not run the
    horde. To visit all servers, ``stored_states`` is simpler.

    Raises ``StoreError``, ``BadArgument`` and ``NotRegistered``.
    """
    me = current_for_blocking("horde.stored_keys")
    timeout = check_timeout(timeout)
    checked_key(me, horde, (cls, None))
    check_stored("stored_keys", cls)
    if not is_whole(limit, 1):
        raise BadArgument(f"limit={shown(limit)}; expected an int above 0")
    last = None if after is None else identity(after)
    return [*map(decode, ask_table(me, horde, timeout, "keys", cls, last, limit))]


def stored_states(
    horde: Name, cls: type[gen_server.GenServer[Any]], *, timeout: Timeout = TIMEOUT
) -> Iterator[StoredKey]:
    """Yield a ``StoredKey``, with the key and the state, for every saved server of a class::

        for order in horde.stored_states("shop", Order):
            print(order.key, order.state.status)

    No server starts, and the calling node need not run the horde. The rows are read in pages of
    about a megabyte, each within ``timeout``, and are not sorted by key. No transaction stays open,
    so your loop may call or delete servers. A server that exists throughout the loop comes exactly
    once, with the state that it had saved when its page was read.

    If some rows cannot be read, the iterator yields all others, and then raises ``StoreRefused``
    with the keys and the causes. It also raises ``StoreError``, ``BadArgument`` and
    ``NotRegistered``.
    """
    return chain.from_iterable(stored_pages(horde, cls, timeout))


def stored_pages(
    horde: Name, cls: type[gen_server.GenServer[Any]], timeout: Timeout
) -> Iterator[list[StoredKey]]:
    """Check the arguments of ``stored_states`` at once, and return its pages."""
    timeout = check_timeout(timeout)
    me = current_for_blocking("horde.stored_states")
    name, _ = checked_key(me, horde, (cls, None))
    check_stored("stored_states", cls)
    return _decoded(row_names(me.node, name), cls, _pages(horde, cls, timeout))


def _pages(horde: Name, cls: type, timeout: float | None) -> Iterator[Rows]:
    def ask(*query: Any) -> Any:
        return ask_table(current_for_blocking("horde.stored_states"), horde, timeout, *query)

    for prefix in ask("prefixes", cls):
        cursor = None
        while True:
            rows, cursor = ask("page", prefix, cursor, True, cls)
            yield rows
            if cursor is None:
                break


def _decoded(names: RowNames, cls: type, pages: Iterator[Rows]) -> Iterator[list[StoredKey]]:
    unreadable = 0
    causes: list[str] = []
    for rows in pages:
        page: list[StoredKey] = []
        for row in map(Columns._make, rows):
            try:
                page.append(stored_key(names, row, cls))
            except RowRefused as error:
                unreadable += 1
                if unreadable <= NAMED_ROWS:
                    causes.append(f"{row.key_text} ({error})")
        yield page
    if unreadable:
        raise StoreRefused(
            f"horde.stored_states has left out {unreadable:,} of the keys of {class_name(cls)}, "
            f"including {', '.join(causes)}. Deploy code that can read them. If you use "
            "horde.delete instead, their states, alarms and tasks are lost for good"
        )
