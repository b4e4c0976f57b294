"""Computes and caches a durable server's row in the user's table (``horde.Row``).

The user's function and the model's conversions run in the server's own process, so they cannot
delay or crash any other server.
"""

from typing import Any

from otpy.distribution.codec import DecodeError, decode_exact
from otpy.horde._rows.change import RowChange
from otpy.horde._rows.models import Values
from otpy.horde._rows.row import Row
from otpy.horde._rows.user_table import UserTable
from otpy.horde._storage.store import Refused
from otpy.terms.errors import BadArgument

# For these types, two values that compare equal are also stored identically.
EXACT = (str, int, bool, bytes, type(None))


class KeyRow:
    """One process's row in the user's table.

    The first save always writes the row, and later saves write it only if it has changed.
    """

    __slots__ = ("key", "latest", "row", "table", "values", "written")

    def __init__(self, row: Row, key: Any) -> None:
        self.row = row
        self.key = key
        self.table: UserTable | None = None
        # The most recently converted state, in encoded form, and the resulting write to the user's
        # table.
        self.latest: tuple[bytes | None, RowChange | None] = None, None
        self.values: Values | None = None  # the result of the user's function for ``latest``
        # The version that was saved last, and the row that belongs to that version.
        self.written: tuple[str | None, RowChange | None] = None, None

    def use(self, table: UserTable) -> None:
        """Switch to ``table``. Django's tests may replace the table while the process runs."""
        if table is not self.table:
            self.table = table
            self.latest = None, None

    def change(self, table: UserTable, data: bytes | None) -> RowChange | None:
        """Return the write for the encoded state ``data``, or a deletion if ``data`` is None.

        Raises ``Refused``.
        """
        self.use(table)
        last_data, last = self.latest
        if data is not None and data == last_data:
            return last
        try:
            values = None if data is None else table.values(decode_exact(data))
            is_same = last is not None and _are_same(values, self.values)
            change = last if is_same else table.change(self.key, values, last)
        except (BadArgument, DecodeError) as error:
            raise Refused(f"{self.row!r} cannot be written: {error}") from error.__cause__
        # Compare the reprs too, because 1.0 equals 1 but may be stored differently.
        if not is_same and change == last and repr(change) == repr(last):
            change = last
        self.latest = data, change
        self.values = values
        return change

    def unless_written(self, change: RowChange | None, version: str | None) -> RowChange | None:
        """Return ``change``, or None if this process already wrote it when it saved ``version``."""
        written_version, written = self.written
        return None if change is written and version == written_version else change


def _are_same(new: Values | None, old: Values | None) -> bool:
    """Return whether ``new`` certainly gives the same row as ``old``, and needs no conversion."""
    if new is None or old is None:
        return new is old
    is_exact = all(type(x) in EXACT and type(x) is type(old.get(name)) for name, x in new.items())
    return is_exact and new == old
