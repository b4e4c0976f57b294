"""Tables in memory, which all processes of a node read and write directly.

A server is a bottleneck for data that everybody reads, so use tables for caches, rate limits and
settings::

    from otpy import ets, supervisor
    from otpy.ets import Table

    supervisor.start_link([(Table, {"name": "stock"})])
    ets.insert("stock", [("tea", 5), ("milk", 0)])

    assert ets.lookup("stock", "tea") == [("tea", 5)]
    assert ets.update_counter("stock", "tea", -1) == 4
    assert ets.update("stock", "tea", lambda row: (row[0], 2 * row[1])) == ("tea", 8)
    assert ets.match_object("stock", lambda row: row[1] == 0) == [("milk", 0)]

A row is a tuple, one element of which is the row's key, by default the first. A named tuple works
too. ``ets.lookup`` returns a list, because some kinds of table allow several rows for a key.

A table lives in the memory of one node, so if you run four web workers, each has its own.

If two processes both look up a row and then insert a changed one, one change is lost.
``ets.update_counter`` and ``ets.update`` prevent that by changing the row atomically.

Rows are not copied. For example, if you append to a list inside a row, every process sees the list
change. Replace the row instead.

## Owners

A table belongs to the process that created it, and disappears when that process ends. So if your
server calls ``ets.new`` in its ``init``, a crash of the server loses the rows, and readers get
``NoTable`` until the server has restarted.

The child ``(Table, {"name": "stock"})`` avoids that, because it only owns a public table and runs
none of your code. List it before the servers that use the table.

## Searching

To find rows by something other than their key, you give a *pattern*. That is a function of the row,
as in the first example, or a tuple with a pattern of ``registry.match`` for each element. ``ANY``
matches everything, and a ``Var`` marks an element that you want back::

    from otpy import ets
    from otpy.ets import ANY, Var

    ets.new("sessions", named_table=True)
    ets.insert("sessions", [("ann", "web", 10), ("bob", "app", 20), ("cat", "web", 30)])

    assert ets.match("sessions", (Var("user"), "web", ANY)) == [["ann"], ["cat"]]
    ets.match_delete("sessions", (ANY, ANY, lambda seen: seen < 25))
    assert ets.tab2list("sessions") == [("cat", "web", 30)]

A search sees a snapshot of the table, so other processes may write meanwhile.

## Rules for all functions

No function of this module waits, so you can call them in any kind of process, and coroutines call
them without ``await``.

- ``table`` is a table's name, or the object that ``ets.new`` returned. If there is no such table,
  you get ``NoTable``.
- Positions in a row count from 1.
- Keys must be hashable, and 1, 1.0 and True are three different keys. The keys of an ordered table
  must also be comparable with each other, and there 1 and 1.0 are the same key.
- A write that the table's ``access`` forbids raises ``BadArgument``.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Literal, cast

from otpy._runtime import _current
from otpy._runtime._current import THREAD, current
from otpy._runtime.arguments import check_function
from otpy.ets._machine import Key, NoRows, OrderedRows, Row
from otpy.ets._server import (
    NOBODY,
    Name,
    Options,
    Owners,
    Table,
    checked,
    create,
    end_of,
    find,
    info_of,
    readable,
    writable,
)
from otpy.terms.errors import BadArgument, NoTable
from otpy.terms.names import local_key
from otpy.terms.patterns import ANY, PLAIN, Clause, Var, clauses, narrowed, row_test, selected
from otpy.terms.texts import shown
from otpy.terms.values import UNSET, CalledBack, Pattern, is_list, is_tuple, is_whole

AnyTable = Table | Name
Type = Literal["set", "ordered_set", "bag", "duplicate_bag"]
Access = Literal["public", "protected", "private"]
Guards = Sequence[CalledBack[Callable[..., Any]]]
Counting = int | tuple[int, int] | tuple[int, int, int, int]
INFO = ("name", "owner", "size", "type", "protection", "keypos", "named_table")


# Tables.


def new(
    name: Name,
    *,
    type: Type = "set",
    access: Access = "protected",
    keypos: int = 1,
    named_table: bool = False,
) -> Table:
    """Create a table that belongs to the calling process: ``ets:new/2``.

    ``type`` says how many rows a key can have:

    - "set" and "ordered_set": one row for each key. The latter keeps the rows sorted by key.
    - "bag": several different rows for each key.
    - "duplicate_bag": several rows for each key, even equal rows.

    ``access`` says who may use the table:

    - "protected": every process may read, but only the owner may write.
    - "public": every process may read and write.
    - "private": only the owner may read and write.

    ``keypos`` is the position of the key in a row, counted from 1. With ``named_table=True``, you
    can pass ``name`` to all functions in place of the table, and you get ``NameTaken`` if another
    table has that name. Invalid arguments raise ``BadArgument`` or ``NotAName``.
    """
    return create(checked(Options(name, type, access, keypos, named_table)))


def whereis(name: Name) -> Table | None:
    """Return the table with this name, or None: ``ets:whereis/1``."""
    found = current().node.own(Owners).named.get(local_key(name))
    return found if found is not None and found.owner.alive else None


def info(table: AnyTable, item: str | None = None) -> Any:
    """Return an item of a table, or all of them as a dict; None if there is no such table.

    The items are name, owner, size, type, protection, keypos and named_table. ``ets:info/1,2``.
    """
    if item is not None and item not in INFO:
        raise BadArgument(f"ets.info: item {shown(item)}; expected one of {', '.join(INFO)}")
    found = table if isinstance(table, Table) else whereis(table)
    items = None if found is None else info_of(found)
    return items if items is None or item is None else items[item]


def rename(table: AnyTable, name: Name) -> None:
    """Give a table another name: ``ets:rename/2``. Raises ``NameTaken``, ``NotAName``."""
    found = writable(table, "rename")
    local_key(name)  # raises if it cannot be a name
    owners = current().node.own(Owners)
    with owners.lock:
        if found.named:
            owners.take_name(found, name)
            if local_key(name) != local_key(found.name):
                owners.release_name(found)
        found.name = name


# Rows.


def insert(table: AnyTable, rows: Row | list[Row]) -> None:
    """Insert a row, or the rows of a list at once: ``ets:insert/2``.

    A row replaces the one with the same key, except in a bag. No reader sees a part of the list,
    and if one of its rows is invalid, none is inserted. Raises ``BadArgument`` for a row that is
    not a tuple, has no key, or has a key without a hash.

    An insert into a large ordered table is slow, so insert many rows as one list.
    """
    found = writable(table, "insert")
    if type(rows) is tuple and len(rows) > found.at:
        key = rows[found.at]
        if type(key) not in PLAIN:
            key = _form(found, "insert", key)
        lock = found.lock
        try:  # see ``update_counter``
            lock.acquire()
            old = found.data.put(key, rows)
        except BadArgument as error:
            raise _named(found, "insert", error) from error
        finally:
            lock.release()
        del old
        return
    new = _rows(found, "insert", rows)
    with found.lock:
        old = _put_all(found, "insert", new)
    del old


def insert_new(table: AnyTable, rows: Row | list[Row]) -> bool:
    """Insert as ``insert`` does, unless one of the keys exists: ``ets:insert_new/2``.

    Return whether the rows were inserted.
    """
    found = writable(table, "insert_new")
    new = _rows(found, "insert_new", rows)
    with found.lock:
        if any(key in found.data.rows for key, _ in new):
            return False
        _put_all(found, "insert_new", new)
        return True


def _rows(table: Table, what: str, rows: Any) -> list[tuple[Key, Row]]:
    return [(_key_of(table, what, row), row) for row in (rows if is_list(rows) else [rows])]


def _key_of(table: Table, what: str, row: Any) -> Key:
    if not is_tuple(row) or len(row) <= table.at:
        raise BadArgument(
            f"ets.{what}: {shown(row)} is no row of the table {shown(table.name)}; expected a tuple"
            f" with a key at position {table.at + 1}"
        )
    return _form(table, what, row[table.at])


def _form(table: Table, what: str, key: Any) -> Key:
    try:
        return table.data.form(key)
    except BadArgument as error:
        raise _named(table, what, error) from error


def _named(table: Table, what: str, error: BadArgument) -> BadArgument:
    return type(error)(f"ets.{what}, table {shown(table.name)}: {error}")


def _put_all(table: Table, what: str, new: list[tuple[Key, Row]]) -> Any:
    try:
        return table.data.put(*new[0]) if len(new) == 1 else table.data.put_all(new)
    except BadArgument as error:
        raise _named(table, what, error) from error


def lookup(table: AnyTable, key: Any) -> list[Row]:
    """Return the rows with a key, in the order of insertion: ``ets:lookup/2``."""
    if type(table) is Table:
        found = table
    else:
        me = THREAD.proc
        if (
            me is None
            or type(table) is not str
            or (me.sched is None and _current.running_loop() is not None)
        ):
            found = find(table, "lookup")
        else:  # the same in less time, because most programs look up by name
            try:
                found = me.node.owned[Owners].named[table]
            except KeyError:
                found = find(table, "lookup")
    data = found.data
    row: Any = data.rows.get(key if type(key) in PLAIN else _form(found, "lookup", key))
    if found.hidden or not found.owner.alive:
        readable(found, "lookup")
    if type(row) is tuple:
        return [row]
    if row is None:
        return []
    return row.copy() if data.several else [row]


def member(table: AnyTable, key: Any) -> bool:
    """Return whether a table has a row with this key: ``ets:member/2``."""
    return bool(lookup(table, key))


def lookup_element(table: AnyTable, key: Any, position: int, default: Any = UNSET) -> Any:
    """Return an element of the row with a key: ``ets:lookup_element/3,4``.

    In a bag this is a list with the element of each row. If the table does not have the key, return
    ``default``, or raise ``BadArgument`` if it is not given.
    """
    found = find(table, "lookup_element")
    rows = lookup(found, key)
    if rows and type(position) is int and 0 < position <= len(rows[0]) and not found.data.several:
        return rows[0][position - 1]
    if not rows:
        if default is UNSET:
            raise _unknown(found, "lookup_element", key)
        return default
    elements = [row[_index(found, "lookup_element", row, position)] for row in rows]
    return elements if found.data.several else elements[0]


def _unknown(table: Table, what: str, key: Any) -> BadArgument:
    return BadArgument(f"ets.{what}: the table {shown(table.name)} has no key {shown(key)}")


def _index(table: Table, what: str, row: Row, position: Any) -> int:
    if not is_whole(position, 1) or position > len(row):
        raise BadArgument(
            f"ets.{what}, table {shown(table.name)}: position {shown(position)}; expected 1 to "
            f"{len(row)}, for the row {shown(row)}"
        )
    return position - 1


def take(table: AnyTable, key: Any) -> list[Row]:
    """Remove the rows with a key and return them: ``ets:take/2``."""
    found = writable(table, "take")
    form = _form(found, "take", key)
    with found.lock:
        return found.data.remove(form)


def delete(table: AnyTable, key: Any = UNSET) -> None:
    """Delete the rows that have ``key``, or **the whole table** if you give no key.

    A key that has no rows is ignored. In Erlang, this is ``ets:delete/1,2``.
    """
    if key is not UNSET:
        take(table, key)
        return
    found = writable(table, "delete")
    owner, found.owner = found.owner, NOBODY
    if owner.pid is not None:
        current().node.own(Owners).forget(found, owner.pid)
    old, found.data = found.data, NoRows(end_of(found))
    del old


def delete_object(table: AnyTable, row: Row) -> None:
    """Delete all rows that are equal to ``row``: ``ets:delete_object/2``."""
    found = writable(table, "delete_object")
    key = _key_of(found, "delete_object", row)
    with found.lock:
        old = found.data.remove_equal(key, row)
    del old


def delete_all_objects(table: AnyTable) -> None:
    """Delete all rows: ``ets:delete_all_objects/1``."""
    found = writable(table, "delete_all_objects")
    with found.lock:
        old = found.data.clear()
    del old


# Changing rows.


def update(
    table: AnyTable, key: Any, fn: CalledBack[Callable[[Any], Row]], default: Row | None = None
) -> Row:
    """Atomically replace the row of ``key`` with ``fn(row)``, and return the new row.

    If another process changes the row while ``fn`` runs, otpy calls ``fn`` again with the changed
    row. No write is lost that way, but ``fn`` should have no side effects. If ``fn`` raises, the
    exception reaches the caller, and the row stays as it is.

    If the key has no row, ``fn`` gets ``default``. Without a default, you get ``BadArgument``, as
    you do if ``fn`` does not return a row with the same key. Erlang has no such function.
    """
    found = _single(writable(table, "update"), "update")
    check_function("ets.update", fn)
    form = _form(found, "update", key)
    while True:
        old: Row | None = found.data.rows.get(form)
        if old is None and default is None:
            raise _unknown(found, "update", key)
        new = fn(default if old is None else old)
        if _key_of(found, "update", new) != form:
            raise _moved(found, "update", key, new)
        writable(found, "update")  # raises if this process or the table has ended meanwhile
        with found.lock:
            if found.data.rows.get(form) is old:
                _put_all(found, "update", [(form, new)])
                return new


def _single(table: Table, what: str) -> Table:
    if table.data.several:
        raise BadArgument(
            f"ets.{what}: the table {shown(table.name)} is a bag; expected a set or an ordered_set"
        )
    return table


def _moved(table: Table, what: str, key: Any, row: Row) -> BadArgument:
    return BadArgument(
        f"ets.{what}, table {shown(table.name)}: {shown(row)}; expected a row with the same key, "
        f"{shown(key)}"
    )


def update_element(
    table: AnyTable, key: Any, changes: tuple[int, Any] | list[tuple[int, Any]]
) -> bool:
    """Set elements of the row with a key; return whether there is one: ``ets:update_element/3``.

    A change is ``(position, value)``. Raises ``BadArgument`` for the position of the key.
    """
    found = _single(writable(table, "update_element"), "update_element")
    form = _form(found, "update_element", key)
    pairs: list[Any] = list(changes) if is_list(changes) else [changes]
    for change in pairs:
        if not is_tuple(change) or len(change) != 2:
            raise BadArgument(f"ets.update_element: {shown(change)}; expected (position, value)")
    with found.lock:
        old: Row | None = found.data.rows.get(form)
        if old is None:
            return False
        parts = list(old)
        for position, value in pairs:
            parts[_other(found, "update_element", old, position)] = value
        found.data.put(form, _like(old, parts))
    return True


def _other(table: Table, what: str, row: Row, position: Any) -> int:
    """Return the index for a position that is not the key's."""
    index = _index(table, what, row, position)
    if index == table.at:
        raise BadArgument(
            f"ets.{what}, table {shown(table.name)}: position {position} has the key, which cannot "
            "change"
        )
    return index


def _like(row: Row, parts: list[Any]) -> Row:
    """Return a row of the same class, which may be a named tuple."""
    return cast("Row", getattr(type(row), "_make", tuple)(parts))


def update_counter(
    table: AnyTable,
    key: Any,
    change: Counting | list[Counting],
    default: Row | None = None,
) -> Any:
    """Atomically add to an integer in the row of ``key``, and return the new value.

    ``change`` is one of these:

    - An integer, which is added to the element after the key.
    - ``(position, n)``, which adds ``n`` to the element at that position.
    - ``(position, n, threshold, value)``, which also sets the counter to ``value`` if the sum
      passes ``threshold``.
    - A list of such changes. You get a list of results, and either all changes happen or none.

    If the key has no row, the row ``default`` is first inserted under that key. Without a default,
    you get ``BadArgument``, as you do if the element is not an int. In Erlang, this is
    ``ets:update_counter``.
    """
    found = writable(table, "update_counter")
    form = key if type(key) in PLAIN else _form(found, "update_counter", key)
    if type(change) is int:
        at, n = found.at + 1, change
    elif type(change) is tuple and len(change) == 2 and type(change[0]) is int and change[0] > 0:
        at, n = change[0] - 1, change[1]
    else:
        return _count(found, key, form, change, default)
    lock = found.lock
    try:  # takes half the time of ``with``; it leaves no lock held if the process is ended here
        lock.acquire()
        rows = found.data.rows
        row: Row | None = rows.get(form)  # a list in a bag
        if type(row) is tuple and found.at != at < len(row):
            number: Any = row[at]
            if type(number) is int and type(n) is int:
                number += n
                if at == 1 and len(row) == 2:
                    rows[form] = (row[0], number)
                else:
                    rows[form] = (*row[:at], number, *row[at + 1 :])
                return number
    finally:
        lock.release()
    return _count(found, key, form, change, default)


def _count(table: Table, key: Any, form: Key, change: Any, default: Any) -> Any:
    what = "update_counter"
    _single(table, what)
    changes: list[Any] = change if is_list(change) else [change]
    first = None
    if default is not None:
        _key_of(table, what, default)
        first = _like(default, [*default[: table.at], key, *default[table.at + 1 :]])
    with table.lock:
        old: Row | None = table.data.rows.get(form)
        row = first if old is None else old
        if row is None:
            raise _unknown(table, what, key)
        parts = list(row)
        results = list(map(partial(_add, table, parts), changes))
        _put_all(table, what, [(form, _like(row, parts))])
    return results if is_list(change) else results[0]


def _add(table: Table, parts: list[Any], change: Any) -> int:
    """Apply one change to the elements of a row; return the new value."""
    given: tuple[Any, ...] = change if is_tuple(change) else (table.at + 2, change)
    if len(given) not in (2, 4) or not all(map(_is_int, given[1:])):
        raise BadArgument(
            f"ets.update_counter, table {shown(table.name)}: {shown(change)}; expected an int, "
            "(position, n) or (position, n, threshold, value)"
        )
    index = _other(table, "update_counter", tuple(parts), given[0])
    if not _is_int(parts[index]):
        raise BadArgument(
            f"ets.update_counter, table {shown(table.name)}: element {index + 1} of "
            f"{shown(tuple(parts))}; expected an int"
        )
    number: int = parts[index] + given[1]
    if len(given) == 4 and (number > given[2] if given[1] >= 0 else number < given[2]):
        number = given[3]
    parts[index] = number
    return number


def _is_int(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


# Searching.


def match_object(table: AnyTable, pattern: Pattern, guards: Guards = ()) -> list[Row]:
    """Return the rows that match a pattern: ``ets:match_object/2``.

    ``pattern`` is a function that takes the row, or a tuple with a pattern for each element, as in
    ``registry.match``. For example, ``(ANY, "web", int)`` matches ``("ann", "web", 10)``.
    ``guards`` are further functions, which get the row's elements as their arguments and must
    return true. If one of your functions raises, the exception reaches the caller.

    If the pattern has a constant key, otpy reads only the rows of that key. The same holds for the
    first elements of a tuple that is the key of an ordered table.
    """
    made = clauses("ets.match_object", [(pattern, guards)], 2, None)
    found = readable(table, "match_object")
    return list(filter(row_test(made), _candidates(found, made)))


def match(table: AnyTable, pattern: Pattern, guards: Guards = ()) -> list[list[Any]]:
    """Return the values of the pattern's variables for each row that matches: ``ets:match/2``.

    The values are in the order in which the variables occur. Arguments as in ``match_object``.
    """
    (clause,) = clauses("ets.match", [(pattern, guards)], 2, None)
    found = readable(table, "match")
    results: list[list[Any]] = []
    for row in _candidates(found, [clause]):
        bound: dict[str, Any] = {}
        if clause.test(row, bound):
            results.append(list(bound.values()))
    return results


def match_delete(table: AnyTable, pattern: Pattern, guards: Guards = ()) -> None:
    """Delete the rows that match: ``ets:match_delete/2``. Arguments as in ``match_object``."""
    _delete("match_delete", table, clauses("ets.match_delete", [(pattern, guards)], 2, None))


def select(table: AnyTable, spec: Sequence[tuple[Pattern, Guards, CalledBack[Any]]]) -> list[Any]:
    """Search all rows, and return a result for each match: ``ets:select/2``.

    ``spec`` is a list of clauses, and the first clause that matches a row applies. A clause is
    ``(pattern, guards, body)``, with a pattern and guards as in ``ets.match_object``. The body
    gives the result. It is a function of the row's elements, a ``Var`` from the pattern, a tuple
    that contains such variables, or a constant.

    For example, ``[((Var("item"), 0), [], Var("item"))]`` selects "milk" from the row
    ``("milk", 0)``.
    """
    made = clauses("ets.select", spec, 3, None)
    found = readable(table, "select")
    return [result for row in _candidates(found, made) for result in selected(made, row)]


def select_count(table: AnyTable, spec: Sequence[tuple[Pattern, Guards]]) -> int:
    """Return the number of rows that match a clause ``(pattern, guards)``: ``ets:select_count``."""
    made = clauses("ets.select_count", spec, 2, None)
    found = readable(table, "select_count")
    return sum(map(row_test(made), _candidates(found, made)))


def select_delete(table: AnyTable, spec: Sequence[tuple[Pattern, Guards]]) -> int:
    """Delete the rows that match a clause ``(pattern, guards)``; return their number.

    A row that another process replaces meanwhile is examined again. ``ets:select_delete/2``.
    """
    return _delete("select_delete", table, clauses("ets.select_delete", spec, 2, None))


def select_replace(table: AnyTable, spec: Sequence[tuple[Pattern, Guards, CalledBack[Any]]]) -> int:
    """Replace the rows that match by the results of ``select``; return their number.

    A new row must have the same key. A row that another process replaces meanwhile is examined
    again. ``ets:select_replace/2``.
    """
    made = clauses("ets.select_replace", spec, 3, None)
    found = _single(writable(table, "select_replace"), "select_replace")
    rows, replaced = _candidates(found, made), 0
    while rows:
        new: list[tuple[Key, Row, Row]] = []
        for row in rows:
            for result in selected(made, row):
                form = _key_of(found, "select_replace", row)
                if _key_of(found, "select_replace", result) != form:
                    raise _moved(found, "select_replace", row[found.at], result)
                new.append((form, row, result))
        writable(found, "select_replace")
        with found.lock:
            late, rows = _swapped(found, new)
        replaced += len(new) - len(late)
    return replaced


# Ctrl-C in a comprehension leaves the lock of a ``with`` around it held. So no comprehension stands
# in such a block.


def _swapped(table: Table, new: list[tuple[Key, Row, Row]]) -> tuple[list[Key], list[Row]]:
    """Replace rows; return the keys of those that had changed, and their present rows."""
    late = [form for form, old, row in new if not table.data.swap(form, old, row)]
    return late, [row for form in late for row in table.data.get(form)]


def _removed(table: Table, going: list[tuple[Key, Row]]) -> tuple[list[Key], list[Row]]:
    """Remove rows; return the keys of those that had changed, and their present rows."""
    late = table.data.remove_each(going)
    again = [] if table.data.several else late
    return late, [row for key in again for row in table.data.get(key)]


def _candidates(table: Table, made: Sequence[Clause]) -> list[Row]:
    """Return a snapshot of rows among which are all that a clause matches."""
    with table.lock:
        rows = table.data.candidates(clause.pattern for clause in made)
    return narrowed(made[0].pattern, rows) if len(made) == 1 else rows


def _delete(what: str, table: AnyTable, made: Sequence[Clause]) -> int:
    found = writable(table, what)
    rows, deleted = _candidates(found, made), 0
    matches = row_test(made)
    while rows:
        going = [(_key_of(found, what, row), row) for row in rows if matches(row)]
        writable(found, what)
        with found.lock:
            late, rows = _removed(found, going)
        deleted += len(going) - len(late)
    return deleted


def tab2list(table: AnyTable) -> list[Row]:
    """Return all rows, in an ordered table sorted by key: ``ets:tab2list/1``."""
    found = readable(table, "tab2list")
    with found.lock:
        return found.data.all()


def foldl[T](fn: CalledBack[Callable[[Row, T], T]], first: T, table: AnyTable) -> T:
    """Fold all rows into one value with ``fn(row, result)``: ``ets:foldl/3``.

    ``result`` is ``first`` for the first row, and then what the previous call returned.
    """
    check_function("ets.foldl", fn)
    result = first
    for row in tab2list(table):
        result = fn(row, result)
    return result


def foldr[T](fn: CalledBack[Callable[[Row, T], T]], first: T, table: AnyTable) -> T:
    """Fold like ``foldl``, in an ordered table from the last key to the first: ``ets:foldr/3``."""
    check_function("ets.foldr", fn)
    found = readable(table, "foldr")
    with found.lock:
        rows = found.data.all()
        ordered = isinstance(found.data, OrderedRows)
    result = first
    for row in reversed(rows) if ordered else rows:
        result = fn(row, result)
    return result


# Going through the keys.


def slot(table: AnyTable, index: int) -> list[Row] | None:
    """Return the rows of the key at ``index``, or None just after the last: ``ets:slot/2``.

    It is meant for debugging. Raises ``BadArgument`` for any other index.
    """
    found = readable(table, "slot")
    with found.lock:
        count = len(found.data.rows)
        if is_whole(index, 0) and index <= count:
            return None if index == count else found.data.slot(index)
    raise BadArgument(f"ets.slot: index={shown(index)}; expected an int from 0 to {count}")


def first(table: AnyTable) -> Any:
    """Return the first key, or None if the table is empty: ``ets:first/1``."""
    found = readable(table, "first")
    with found.lock:
        return found.data.first()


def last(table: AnyTable) -> Any:
    """Return the last key of an ordered table: ``ets:last/1``.

    In other tables, this function does the same as ``ets.first``.
    """
    found = readable(table, "last")
    with found.lock:
        return found.data.last()


def next(table: AnyTable, key: Any) -> Any:
    """Return the key after ``key``, or None at the end: ``ets:next/2``.

    ``key`` need not be in the table any more. Other processes may write while you loop over the
    keys. Every row that stays in the table throughout your loop is still visited exactly once.

    If None is a key of the table, use ``ets.tab2list`` instead.
    """
    return _beside(table, "next", key)


def prev(table: AnyTable, key: Any) -> Any:
    """Return the key before ``key`` in an ordered table, or None: ``ets:prev/2``.

    In other tables, this function does the same as ``ets.next``.
    """
    return _beside(table, "prev", key)


def _beside(table: AnyTable, what: str, key: Any) -> Any:
    found = readable(table, what)
    try:
        with found.lock:
            return found.data.next(key) if what == "next" else found.data.prev(key)
    except BadArgument as error:
        raise _named(found, what, error) from error


__all__ = [
    "ANY",
    "NoTable",
    "Table",
    "Var",
    "delete",
    "delete_all_objects",
    "delete_object",
    "first",
    "foldl",
    "foldr",
    "info",
    "insert",
    "insert_new",
    "last",
    "lookup",
    "lookup_element",
    "match",
    "match_delete",
    "match_object",
    "member",
    "new",
    "next",
    "prev",
    "rename",
    "select",
    "select_count",
    "select_delete",
    "select_replace",
    "slot",
    "tab2list",
    "take",
    "update",
    "update_counter",
    "update_element",
    "whereis",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
