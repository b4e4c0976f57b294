"""What one process of a key knows of its row in the user's table.

The user's function and the model's fields run in that process, so they can harm no other key.
"""

from typing import Any

from otpy.distribution.codec import DecodeError, decode_exact
from otpy.horde._rows.change import RowChange
from otpy.horde._rows.models import Values
from otpy.horde._rows.row import Row
from otpy.horde._rows.user_table import UserTable
from otpy.horde._storage.store import Refused
from otpy.terms.errors import BadArgument

EXACT = (str, int, bool, bytes, type(None))  # equal values of these types are stored alike


class KeyRow:
    """The row of one process. Its first save always writes it, and later ones only a change."""

    __slots__ = ("key", "latest", "row", "table", "values", "written")

    def __init__(self, row: Row, key: Any) -> None:
        self.row = row
        self.key = key
        self.table: UserTable | None = None
        self.latest: tuple[bytes | None, RowChange | None] = None, None  # an encoded state's row
        self.values: Values | None = None  # what the function has returned for that state
        self.written: tuple[str | None, RowChange | None] = None, None  # a saved version's row

    def use(self, table: UserTable) -> None:
        """Note the table. Django's tests may replace it while the process runs."""
        if table is not self.table:
            self.table = table
            self.latest = None, None

    def change(self, table: UserTable, data: bytes | None) -> RowChange | None:
        """Return the row of an encoded state, or for None its deletion. Raises ``Refused``."""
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
        if not is_same and change == last and repr(change) == repr(last):  # 1.0 equals 1
            change = last
        self.latest = data, change
        self.values = values
        return change

    def unless_written(self, change: RowChange | None, version: str | None) -> RowChange | None:
        """Return a change, or None if this process has written it with that version."""
        written_version, written = self.written
        return None if change is written and version == written_version else change


def _are_same(new: Values | None, old: Values | None) -> bool:
    """Return True if the values are sure to give the same row, so that they need no conversion."""
    if new is None or old is None:
        return new is old
    is_exact = all(type(x) in EXACT and type(x) is type(old.get(name)) for name, x in new.items())
    return is_exact and new == old
