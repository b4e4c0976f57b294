"""The rows of a table, by key. The classes are the types of ETS tables.

Three rules. A caller that changes or searches the rows must hold the table's lock. ``get`` needs no
lock: it is a single operation on a dict, or copies a list by one. Each change takes effect by one
operation, so that a reader without the lock sees all of it or nothing, also if the writer is
interrupted.

Methods that remove or replace rows return them, so that the caller frees them without the lock:
a destructor may use the table.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import chain, groupby, islice
from operator import lt
from typing import Any, ClassVar

from otpy.terms.errors import BadArgument, NoTable
from otpy.terms.patterns import PLAIN, exact, given, is_constant, same
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple
from otpy.terms.values import same as equal

Row = tuple[Any, ...]
Key = Any  # a key in the form in which a table stores it
SORTED = PLAIN | {float, bool}  # types that have an order, a hash and no code of users
FEW_RATIO = 20  # keys are sorted in or removed one by one if the table has so many times more
MIN_INDEXED_ROWS = 16  # rows of one key of a bag from which on an index finds equal ones
MAX_STALE_KEYS = 20  # keys that a ``Walk`` may have too many before they are removed


class Walk:
    """The keys of a table without an order, sorted by their hashes, for ``first`` and ``next``.

    The hash gives each key a fixed place, also while it is not in the table. So a loop can delete
    rows and insert them again, and still visits each of the others once. Keys with the same hash
    leave together, because their order must not change.
    """

    def __init__(self, keys: Iterable[Key]) -> None:
        self.keys = sorted(keys, key=hash)
        self.hashes = list(map(hash, self.keys))
        self.new: list[Key] = []  # keys that are still to be sorted in

    def add(self, new: Iterable[Key], rows: dict[Key, Any]) -> None:
        """Note keys that are about to be inserted into the rows."""
        if len(self.new) > len(self.keys) + MAX_STALE_KEYS:
            self.tidy(rows)
        self.new.extend(new)

    def sort_in(self) -> None:
        new, self.new = self.new, []
        if len(new) * FEW_RATIO > len(self.keys):
            self._set(sorted(dict.fromkeys(chain(self.keys, new)), key=hash))
            return
        for key in new:
            begin, end = self._place(key)
            if key not in self.keys[begin:end]:
                self.keys.insert(end, key)
                self.hashes.insert(end, hash(key))

    def _set(self, keys: list[Key]) -> None:
        self.keys, self.hashes = keys, list(map(hash, keys))

    def _place(self, key: Key) -> tuple[int, int]:
        """Return where the keys with the same hash begin and end."""
        begin = bisect_left(self.hashes, hash(key))
        return begin, bisect_right(self.hashes, hash(key), begin)

    def after(self, key: Key) -> int:
        begin, end = self._place(key)
        equal_hashes = self.keys[begin:end]
        return begin + equal_hashes.index(key) + 1 if key in equal_hashes else end

    def forget(self, count: int) -> None:
        """Remove the first keys, which have left the table."""
        if count > MAX_STALE_KEYS and self.hashes[count - 1] != self.hashes[count]:
            del self.keys[:count], self.hashes[:count]

    def tidy(self, rows: dict[Key, Any]) -> None:
        """Remove keys that have left the table."""
        self.sort_in()
        kept: list[Key] = []
        for _, group in groupby(self.keys, hash):
            keys = list(group)
            if any(key in rows for key in keys):
                kept += keys
        self._set(kept)


class Overlay(dict[Key, Any]):
    """New rows in front of the others. Readers use it while the new ones are merged in."""

    __slots__ = ("below",)
    below: dict[Key, Any]

    def get(self, key: Key, default: Any = None, /) -> Any:
        return self[key] if key in self else self.below.get(key, default)


class Rows:
    several: ClassVar[bool] = False  # True if a key can have several rows

    def __init__(self, at: int) -> None:
        self.at = at  # the index of the key in a row
        self.rows: dict[Key, Any] = {}
        self._walk: Walk | None = None  # while ``first`` and ``next`` are used

    @staticmethod
    def form(key: Any) -> Key:
        """Return the form in which the table stores a key. Raises ``BadArgument``."""
        return key if type(key) in PLAIN else exact(key)

    def get(self, key: Key) -> list[Row]:
        row = self.rows.get(key)
        return [] if row is None else [row]

    def put(self, key: Key, row: Row) -> Any:
        old = self.rows.get(key)
        if old is None and self._walk is not None:
            self._note((key,))
        self.rows[key] = row
        return old

    def put_all(self, new: Sequence[tuple[Key, Row]]) -> Any:
        """Insert rows at once; of two with the same key the later one stays."""
        return self._update(dict(new))

    def _update(self, added: dict[Key, Any]) -> Any:
        rows = self.rows
        old = [rows.get(key) for key in added]
        if self._walk is not None:
            self._note(added)
        # Readers would see a part of an ``update`` if keys are compared by Python code, or if
        # Python is free-threaded.
        overlay = Overlay(added)
        overlay.below = rows
        try:
            self.rows = overlay
            rows.update(added)
            self.rows = rows
        finally:
            if self.rows is overlay:  # the writer was interrupted
                rows.update(added)
                self.rows = rows
        return old

    def swap(self, key: Key, old: Row | None, new: Row) -> bool:
        """Set the row of a key if it is still ``old``; None stands for no row."""
        if self.rows.get(key) is not old:
            return False
        self.put(key, new)
        return True

    def remove(self, key: Key) -> list[Row]:
        row = self.rows.pop(key, None)
        return [] if row is None else [row]

    def remove_equal(self, key: Key, row: Row) -> list[Row]:
        found = self.rows.get(key)
        return self.remove(key) if found is not None and same(found, row) else []

    def remove_exactly(self, key: Key, row: Row) -> bool:
        return self.rows.get(key) is row and bool(self.remove(key))

    def remove_each(self, going: Sequence[tuple[Key, Row]]) -> list[Key]:
        """Remove these very rows; return the keys of those that were not there."""
        return [key for key, row in going if not self.remove_exactly(key, row)]

    def clear(self) -> Any:
        old, self.rows, self._walk = self.rows, {}, None
        return old

    def size(self) -> int:
        return len(self.rows)

    def all(self) -> list[Row]:
        return list(self.rows.values())

    def slot(self, index: int) -> list[Row]:
        return self.get(next(islice(self.rows, index, None)))

    def candidates(self, patterns: Iterable[Any]) -> list[Row]:
        """Return rows among which are all that match one of the patterns."""
        keys: list[Key] = []
        for pattern in patterns:
            has_key = is_tuple(pattern) and len(pattern) > self.at
            found = self._keys_for(pattern[self.at]) if has_key else None
            if found is None:
                return self.all()
            keys += found
        return self._rows_of(dict.fromkeys(keys))

    def _keys_for(self, pattern: Any) -> list[Key] | None:
        """Return keys among which are all that match the pattern of a key; None if any may."""
        try:
            return [self.form(pattern)] if is_constant(pattern) else None
        except BadArgument:  # it has no hash, and may be equal to a key that has one
            return None

    def _rows_of(self, keys: Iterable[Key]) -> list[Row]:
        return list(chain.from_iterable(map(self.get, keys)))

    # The order of the keys. Keys are given and returned as users know them; None is the end.

    def first(self) -> Any:
        walk = self._take_walk()
        if len(walk.keys) > 2 * len(self.rows) + MAX_STALE_KEYS:
            walk.tidy(self.rows)
        index = self._present(walk, 0)
        key = None if index is None else walk.keys[index]
        if index is not None:
            walk.forget(index)
        self._walk = walk
        return given(key)

    def next(self, key: Any) -> Any:
        form = self.form(key)
        walk = self._take_walk()
        index = self._present(walk, walk.after(form))
        self._walk = walk
        return None if index is None else given(walk.keys[index])

    def _present(self, walk: Walk, start: int) -> int | None:
        """Return the index of the next key of a walk that is in the table."""
        keys, rows = walk.keys, self.rows
        return next((at for at in range(start, len(keys)) if keys[at] in rows), None)

    def _take_walk(self) -> Walk:
        """Return the walk, with all keys. The caller puts it back, unless it is interrupted."""
        walk, self._walk = self._walk, None
        if walk is None:
            return Walk(self.rows)
        if walk.new:
            walk.sort_in()
        return walk

    def _note(self, keys: Iterable[Key]) -> None:
        walk, self._walk = self._walk, None
        if walk is not None:
            walk.add(keys, self.rows)
            self._walk = walk

    def last(self) -> Any:
        """Return the first key: without an order both directions are the same, as in OTP."""
        return self.first()

    def prev(self, key: Any) -> Any:
        return self.next(key)


class Sortable:
    """Wraps a key whose comparison may run code of users, for a table that is sorted by its keys.

    The hash is computed once, because that of a mutable object may change.
    """

    __slots__ = ("_hash", "key")

    def __init__(self, key: Any) -> None:
        self.key = key
        self._hash = hash(key)

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return equal(self.key, _bare(other))

    def __lt__(self, other: Any) -> bool:
        return bool(self.key < _bare(other))

    def __gt__(self, other: Any) -> bool:
        return bool(self.key > _bare(other))


def _bare(key: Any) -> Any:
    return key.key if type(key) is Sortable else key


class OrderedRows(Rows):
    """Rows with unique keys, sorted by key: an ``ordered_set``. Equal keys, as 1 and 1.0, are one.

    ``_order`` has the keys. It is None while the rows change, and is made again from them if a
    change was interrupted.
    """

    def __init__(self, at: int) -> None:
        super().__init__(at)
        self._order: list[Key] | None = []

    @staticmethod
    def form(key: Any) -> Key:
        kind: type[Any] = type(key)  # pyright: ignore[reportUnknownVariableType]
        if kind in SORTED or (kind is tuple and all(type(part) in SORTED for part in key)):
            return key
        exact(key)  # raises if it has no hash
        return Sortable(key)

    def _sorted(self) -> list[Key]:
        if self._order is None:
            self._order = sorted(self.rows)
        return self._order

    def put(self, key: Key, row: Row) -> Any:
        if key in self.rows:
            return super().put(key, row)
        order = self._sorted()
        at = _place(order, key)
        self._order = None
        self.rows[key] = row
        order.insert(at, key)
        self._order = order
        return None

    def put_all(self, new: Sequence[tuple[Key, Row]]) -> Any:
        added = dict(new)
        order, fresh = self._sorted(), [key for key in added if key not in self.rows]
        places: list[tuple[int, Key]] = []
        if len(fresh) * FEW_RATIO < len(order):
            places = [(_place(order, key), key) for key in self._with([], fresh)]
        else:
            order = self._with(order, fresh)
        self._order = None
        old = self._update(added)
        for at, key in reversed(places):
            order.insert(at, key)
        self._order = order
        return old

    def _with(self, order: list[Key], fresh: list[Key]) -> list[Key]:
        """Return the order with more keys, as a new list. Raises ``BadArgument``."""
        try:
            merged = sorted(chain(order, fresh))
            fits = all(map(lt, merged, merged[1:])) and all(key == key for key in fresh)  # no NaN
        except Exception as error:
            raise _unordered(fresh, order) from error
        if not fits:
            raise _unordered(fresh, order)
        return merged

    def remove(self, key: Key) -> list[Row]:
        if key not in self.rows:
            return []
        order, self._order = self._sorted(), None
        old = super().remove(key)
        at = bisect_left(order, key)
        if at < len(order) and order[at] == key:
            del order[at]
            self._order = order
        return old

    def remove_each(self, going: Sequence[tuple[Key, Row]]) -> list[Key]:
        if len(going) * FEW_RATIO < len(self.rows):
            return super().remove_each(going)
        self._order = None  # sorting the rest again takes less time than removing each key
        rows = self.rows
        late = [key for key, row in going if rows.get(key) is not row]
        for key, row in going:
            if rows.get(key) is row:
                del rows[key]
        return late

    def clear(self) -> Any:
        old = super().clear()
        self._order = []
        return old

    def all(self) -> list[Row]:
        return [self.rows[key] for key in self._sorted()]

    def slot(self, index: int) -> list[Row]:
        return [self.rows[self._sorted()[index]]]

    def _keys_for(self, pattern: Any) -> list[Key] | None:
        if not is_tuple(pattern) or is_constant(pattern):
            return super()._keys_for(pattern)
        fixed = next((n for n, part in enumerate(pattern) if not is_constant(part)), 0)
        if not fixed:
            return None
        order, begin = self._sorted(), pattern[:fixed]

        def beginning(one: Key) -> Any:
            return _bare(one)[:fixed]

        try:
            low = bisect_left(order, begin, key=beginning)
            high = bisect_right(order, begin, low, key=beginning)
        except Exception:  # noqa: BLE001 - keys that are no tuples, or not to be compared with these
            return None
        return order[low:high]

    def _rows_of(self, keys: Iterable[Key]) -> list[Row]:
        rows = self.rows
        return [rows[key] for key in sorted(key for key in keys if key in rows)]

    def first(self) -> Any:
        return self._at(0)

    def last(self) -> Any:
        return self._at(len(self.rows) - 1)

    def next(self, key: Any) -> Any:
        return self._at(self._near(bisect_right, key))

    def prev(self, key: Any) -> Any:
        return self._at(self._near(bisect_left, key) - 1)

    def _near(self, bisect: Any, key: Any) -> int:
        order, form = self._sorted(), self.form(key)
        try:
            found: int = bisect(order, form)
        except Exception as error:
            raise _unordered([form], order) from error
        return found

    def _at(self, index: int) -> Any:
        order = self._sorted()
        return self.rows[order[index]][self.at] if 0 <= index < len(order) else None


def _place(order: list[Key], key: Key) -> int:
    """Return the index at which a new key belongs. Raises ``BadArgument`` if it has no place."""
    try:
        at = bisect_left(order, key)
        after = at == 0 or order[at - 1] < key
        fits = after and (at == len(order) or key < order[at]) and key == key  # no NaN
    except Exception as error:
        raise _unordered([key], order) from error
    if not fits:
        raise _unordered([key], order)
    return at


def _unordered(new: Iterable[Key], order: Sequence[Key]) -> BadArgument:
    keys = [_bare(key) for key in new]
    what = f"the key {shown(keys[0])} has" if len(keys) == 1 else f"the keys {shown(keys)} have"
    beside = f" beside {shown(_bare(order[0]))}" if order else ""
    return BadArgument(f"{what} no place in the order{beside}; expected keys that can be sorted")


def _fingerprint(row: Row) -> int | None:
    """Return a number that equal rows share, also after a list or dict in them has changed."""
    try:
        return hash(tuple(None if isinstance(part, list | dict) else part for part in row))
    except Exception:  # noqa: BLE001 - a hash may be user code
        return None


class RowIndex:
    """Finds equal rows in a list that only grows."""

    def __init__(self) -> None:
        self._count = 0  # the number of the rows that it knows
        self._rows: dict[int | None, list[Row]] = {}  # by fingerprint

    def has(self, held: list[Row], row: Row) -> bool:
        found = _fingerprint(row) if len(held) >= MIN_INDEXED_ROWS else None
        if found is not None:
            for one in held[self._count :]:
                self._rows.setdefault(_fingerprint(one), []).append(one)
            self._count = len(held)
            held = [*self._rows.get(found, ()), *self._rows.get(None, ())]
        return any(same(one, row) for one in held)


class BagRows(Rows):
    """Several rows for each key, in the order of insertion: a ``bag``, without equal rows."""

    several = True
    repeats: ClassVar[bool] = False  # True if equal rows are kept

    def __init__(self, at: int) -> None:
        super().__init__(at)
        self._indexes: dict[Key, RowIndex] = {}  # each is dropped before its key loses a row

    def get(self, key: Key) -> list[Row]:
        found = self.rows.get(key)
        return [] if found is None else found.copy()

    def put(self, key: Key, row: Row) -> Any:
        held = self.rows.get(key)
        if held is None:
            if self._walk is not None:
                self._note((key,))
            self.rows[key] = [row]
        elif self.repeats or not self._has(key, held, row):
            held.append(row)

    def put_all(self, new: Sequence[tuple[Key, Row]]) -> Any:
        added: dict[Key, tuple[list[Row], RowIndex]] = {}
        for key, row in new:
            if self.repeats or not self._has(key, self.rows.get(key, []), row):
                fresh, index = added.setdefault(key, ([], RowIndex()))
                if self.repeats or not index.has(fresh, row):
                    fresh.append(row)
        rows = self.rows
        return self._update({key: rows.get(key, []) + fresh for key, (fresh, _) in added.items()})

    def _has(self, key: Key, held: list[Row], row: Row) -> bool:
        if len(held) < MIN_INDEXED_ROWS:
            return any(same(one, row) for one in held)
        return self._indexes.setdefault(key, RowIndex()).has(held, row)

    def clear(self) -> Any:
        self._indexes = {}
        return super().clear()

    def remove(self, key: Key) -> list[Row]:
        self._indexes.pop(key, None)
        found: list[Row] = self.rows.pop(key, [])
        return found

    def remove_equal(self, key: Key, row: Row) -> list[Row]:
        return self._keep(key, [one for one in self.get(key) if not same(one, row)])

    def remove_exactly(self, key: Key, row: Row) -> bool:
        held = self.get(key)
        at = next((index for index, one in enumerate(held) if one is row), None)
        return at is not None and bool(self._keep(key, held[:at] + held[at + 1 :]))

    def _keep(self, key: Key, rest: list[Row]) -> list[Row]:
        """Replace the rows of a key; return the old ones if some are gone."""
        old = self.get(key)
        if len(rest) == len(old):
            return []
        self._indexes.pop(key, None)
        if rest:
            self.rows[key] = rest
        else:
            del self.rows[key]
        return old

    def size(self) -> int:
        return sum(map(len, self.rows.values()))

    def all(self) -> list[Row]:
        return list(chain.from_iterable(self.rows.values()))


class DuplicateBagRows(BagRows):
    """Several rows for each key, also equal ones: a ``duplicate_bag``."""

    repeats = True


class NoRows(Rows):
    """The rows of a table that has ended: each use of them raises ``NoTable``.

    So a process that has found the table just before its end does not take it for an empty one.
    """

    def __init__(self, why: str) -> None:  # without the attributes of ``Rows``
        self.why = why

    def __getattr__(self, name: str) -> Any:
        raise NoTable(self.why)


TYPES: dict[str, type[Rows]] = {
    "set": Rows,
    "ordered_set": OrderedRows,
    "bag": BagRows,
    "duplicate_bag": DuplicateBagRows,
}
