"""The *notes* in which ``otpy_keys`` records the classes that a horde has admitted.

Each note is a row, which never changes. As with the archive, the ids of these rows have a prefix of
their own, so no query for servers returns them.

A note lists the class's *neighbours*: the other server classes that the program had when it wrote
the note. A neighbour has existed beside the class, so it is not that class under a new name.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Literal

import msgspec

from otpy._system import clocks
from otpy.horde._storage.batches import by_halves
from otpy.horde._storage.sql import TIMEOUT, Change, listed
from otpy.horde._storage.table import Table, _digest, _readable

FORMAT = "otpy class 1"
TAG = "admitted"
_STATE = msgspec.msgpack.Decoder(tuple[Literal["otpy class 1"], list[str]])


def _prefix(table: Table) -> str:
    return _digest(f"classes of {table._horde_id}".encode(), 16)


def _row_id(table: Table, name: str) -> str:
    return _prefix(table) + _digest(name.encode(), 56)


def find(table: Table, names: Iterable[str]) -> dict[str, list[str]]:
    """Return the neighbours of each class name that has a note. A damaged note lists none."""
    by_id = {_row_id(table, name): name for name in names}
    with table._request() as sql:
        rows = sql.ask(f"SELECT id, state FROM otpy_keys WHERE {listed(by_id)}")
    return {by_id[id_]: _neighbours(state) for id_, state in rows}


def _neighbours(state: bytes) -> list[str]:
    with suppress(msgspec.DecodeError, TypeError):
        return _STATE.decode(state)[1]
    return []


def add(table: Table, name: str, neighbours: list[str]) -> None:
    """Write the note of a class, unless it has one. Raises ``StoreError``."""
    with table._request() as sql:
        note = Change(
            id=_row_id(table, name),
            expected=None,
            state=msgspec.msgpack.encode((FORMAT, neighbours)),
            tag=TAG,
            alarm=None,
            failures=0,
            identity=name.encode(),
            horde=_readable(f"classes of {table.horde}", sql),
            class_name=FORMAT,
            key_text=_readable(name, sql),
            horde_id=_prefix(table),
        )
        by_halves(sql, [note], clocks.monotonic() + TIMEOUT)
