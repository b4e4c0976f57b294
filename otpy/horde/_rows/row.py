"""``horde.Row``, and how it is found in a class."""

from collections import ChainMap
from collections.abc import Callable, Mapping
from typing import Any

from otpy._runtime.signatures import signature
from otpy.horde._routing.key_values import has_callbacks
from otpy.horde._rows.models import model_of
from otpy.horde._rows.returns import check_returns
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import BadArgument
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of


class Row:
    """Give each durable server of a class a row in a table of your own, for SQL and admin pages::

        class Order(GenServer):
            row = horde.Row(ShopOrder, lambda order: {"status": order.status})

    The row is written in the transaction that saves the state, and is deleted with the server. So
    the table must be in the database of the horde's ``store=``, and you create and migrate it
    yourself. With a ``save_interval``, the row is as old as the last save.

    The attribute may have any name. Give each class its own table, because equal keys of two
    classes or hordes would share a row. A subclass inherits the ``Row``, unless it sets the
    attribute to another one or to None.

    - ``table``: a Django model, an SQLAlchemy ``Table`` or mapped class (also one of SQLModel), or
      the name of a table, with or without its schema. A model's own fields convert the values. With
      a name, the values must be None, a bool, an int, a float, a str or bytes.
    - ``function``: gets a copy of the saved state, and returns the values by field, or None if the
      server should have no row. With ``hand_off``, the saved state is what that method returns. The
      function should depend on nothing but the state. If it names a field for one state and leaves
      it out for the next, the field gets its default, as in a new row. Other fields are left alone.
    - ``key``: the unique field that takes the key, or several fields for keys that are tuples. The
      default is the primary key. A key must have the type of its field, because 7 and "7" are two
      keys that would otherwise share a row. If the field reads a str as a date or a UUID, always
      spell the key in its standard form.

    **Write ``return None`` to delete the row.** So that a forgotten ``return`` deletes nothing,
    ``Row`` raises ``BadArgument`` if the function has a bare ``return`` or can reach its end, as
    after an ``if`` without ``else`` or a ``match`` without ``case _``. The check reads the
    function's source, but not that of the helpers that it calls.

    **Constraints are not validation.** Requests that arrive together share one save, so the
    database sees only the last of their states. For example, refuse a negative price in your
    request method, and treat ``CHECK (cents > 0)`` as a last safeguard.

    **In a deploy** that adds the ``Row``, a node with the old code still saves states without their
    rows, so run ``refresh_rows`` afterwards. Migrate the table before any node starts with the new
    code. A new node runs its share of the servers even before it gets web traffic, so a missing
    column makes calls fail on your old hosts too.

    **Other fields** get the model's defaults when the row is inserted, and are yours from then on.
    A default that is a function also runs once each time that a server whose row exists gets a new
    process. ``save()``, its signals, validators, ``auto_now`` and ``onupdate`` play no part in an
    update. A value that is an SQL expression is refused, and so is a field that converts its values
    in SQL, for example to encrypt them, even if its type comes from SQLAlchemy's ``with_variant``
    or ``load_dialect_impl``. A field that only casts its values is accepted.

    **With SQLAlchemy**, otpy uses neither your engine nor instances of your class. So the
    ``default_factory`` of a mapped dataclass is ignored, and its column silently gets NULL; use
    ``insert_default`` instead. ``version_id_col`` and the engine's ``json_serializer`` are ignored
    too, and ``HSTORE`` takes no dict. ``store=`` accepts SQLAlchemy's form of the URL,
    ``postgresql+psycopg://...``, so you need only one setting.

    **With Django**, a router does not decide where the row goes. If it sends the model to another
    database than that of the horde's ``DatabaseStore``, the servers of the class fail to start.

    **Foreign keys.** Give a foreign key as an id, as in ``{"customer_id": order.customer_id}``, and
    commit the customer before you call the order. Protect the customer from deletion, for example
    with Django's ``PROTECT``. Once it is gone, the database rejects every new version of the row
    until the state drops that id.

    If another table refers to the row, remember that otpy deletes the row whenever the function
    returns None. For data that you cannot rebuild, such as invoices, use a reference without a
    constraint (``db_constraint=False`` in Django), so that it outlives the row. Use a cascade only
    for data that you can afford to lose. It must be one in the database, such as ``DB_CASCADE``
    from Django 6.1 on, because Django's ``CASCADE`` runs only in Python. While a constraint
    prevents the deletion, ``horde.delete`` fails, and a server that deletes itself may answer no
    requests.

    **When a row cannot be written**, the state is not saved either. A fault in one row affects only
    its own server, even if many servers were saved together. But a table that is slow for every
    row, for example because of a trigger, slows down all classes of the horde, which use at most
    two connections on each node. If several hordes write to that table, it can also delay the rows
    of the other hordes that share their connections.

    - If the function raises or the database rejects the row, the change is lost and logged. The
      caller gets ``MaybeHandled``, and the server goes on from its last saved state. An alarm or a
      task's ``then`` is tried again. With a ``save_interval``, a violated constraint loses all
      changes since the last save. A call with an id, or one attempt of a ``tell``, runs its method
      up to four times before it fails. A key that is too long for its column is rejected too.
    - While another transaction has locked the row, the server keeps trying and its replies wait.
      After about a second, the node reports this as ``horde_store``. If the lock is on the whole
      table, or on a row that yours refers to, MySQL can also delay other saves by a second or two.
    - If the table or one of the model's columns is missing, the servers of the class fail to start
      until you have migrated. The error names what is missing, and other classes go on.

    **The state from ``init``** reaches the function too if ``init`` sets an alarm or starts a task,
    and before a new server handles a request with an id or from ``tell``. Return None for that
    state, or an order whose first request fails stays in your table as an empty one. If the
    database rejects the row in the save before such a request, otpy only logs a warning. The same
    holds for a later save that changes only an alarm or a task.

    **In tests**, a simulation and Django's ``TestCase`` keep the states in memory. There the
    function runs and its field names are checked, but no row is written. ``TransactionTestCase``
    and ``@pytest.mark.django_db(transaction=True)`` do get rows.

    Raises ``BadArgument``. A request to the server raises it too if the horde has no ``store=``, or
    ``StartError`` if the calling node does not run the horde.
    """

    def __init__(
        self,
        table: object,
        function: Callable[[Any], Mapping[str, Any] | None],
        *,
        key: str | tuple[str, ...] = (),
    ) -> None:
        if not _takes_one_argument(function) or is_coroutine_function(function):
            raise BadArgument(
                f"horde.Row: {shown(function):.80} is not a plain function of the state; expected "
                "one that takes only the state, without self, and returns a dict"
            )
        names = (key,) if isinstance(key, str) else key
        if not (is_tuple(names) and all(isinstance(name, str) for name in names)):
            raise BadArgument(f"horde.Row: key={shown(key):.80}; expected a str or a tuple of them")
        check_returns(function)
        self._function = function
        self._model = model_of(table, names)

    def __set_name__(self, owner: type, name: str) -> None:
        check_rows_of(owner, rows_of(owner))

    def __repr__(self) -> str:
        return f"horde.Row({self._model.title!r})"


def _takes_one_argument(function: Any) -> bool:
    try:
        signature(function, follow_wrapped=False).bind(None)
    except TypeError:
        return False
    except ValueError:  # some built-in functions, such as ``vars``, have no signature
        return True
    return True


def rows_of(cls: type) -> list[Row]:
    """Return the attributes of a class that are a ``Row``."""
    attributes = ChainMap(*(vars(one).copy() for one in cls.__mro__))
    return [one for one in attributes.values() if issubclass(type_of(one), Row)]


def row_of(cls: type) -> Row | None:
    """Return the ``Row`` of a class, if it has one."""
    return next(iter(rows_of(cls)), None)


class ClassRows(dict[type, list[Row]]):
    """A node's cache of ``rows_of``."""

    def __missing__(self, cls: type) -> list[Row]:
        return self.setdefault(cls, rows_of(cls))


def check_rows_of(cls: type, rows: list[Row], horde_without_store: str | None = None) -> None:
    """Raise ``BadArgument`` unless the rows of a class can be written."""
    if len(rows) > 1:
        raise BadArgument(f"{class_name(cls)} has both {rows[0]} and {rows[1]}; keep one of them")
    if rows and has_callbacks(cls):
        raise BadArgument(
            f"{class_name(cls)} has both a horde.Row and save_state; remove load_state and "
            "save_state and give the horde a store=, or write the row in save_state instead"
        )
    if rows and (horde := horde_without_store) is not None:
        raise BadArgument(
            f"{class_name(cls)} has a horde.Row, but the horde {horde} has no store=; name the "
            f'database that has the table: horde.child_spec(name="{horde}", store=URL)'
        )
