"""``horde.Row``, and how it is found in a class."""

from collections import ChainMap
from collections.abc import Callable, Mapping
from typing import Any

from otpy.horde._key_values import has_callbacks
from otpy.horde._rows.models import model_of
from otpy.runtime.signatures import signature
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import BadArgument
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of


class Row:
    """Give each stored key of a class a row in a table of your own, for SQL and admin pages::

        class Order(GenServer):
            row = horde.Row(ShopOrder, lambda order: {"status": order.status})

    The row is written in the transaction that saves the state, and is deleted with the key. So the
    table must be in the database of the horde's ``store=``, and you create and migrate it yourself.
    The attribute may have any name. Give each class its own table, because equal keys of two
    classes or hordes would share a row. A subclass inherits the ``Row``, unless it sets the
    attribute to another one or to None.

    - ``table``: a Django model, an SQLAlchemy ``Table`` or mapped class, or the name of a table,
      with or without its schema. A model's own fields convert the values. With a name, the values
      must be None, a bool, an int, a float, a str or bytes.
    - ``function``: gets a copy of the saved state, and returns the values by field, or None if the
      key should have no row. With ``hand_off``, the saved state is what that returns. The function
      should depend on nothing but the state, and always name the same fields, because a field that
      it leaves out keeps its last value. Give a foreign key as the id of its target.
    - ``key``: the unique field that takes the key, or several for keys that are tuples. The default
      is the primary key. A key must have the type of its field, since 7 and "7" are different keys.
      If the field reads a str as a date or a UUID, always spell the key in its standard form.

    Other fields get the model's defaults when the row is inserted, and are yours from then on. A
    default that is a function also runs once in each process of a key whose row exists already.
    ``save()``, its signals, validators, ``auto_now`` and ``onupdate`` play no part in an update.
    A value that is an SQL expression is refused, and so is a field that converts its values in SQL.

    If the function raises or the database rejects the row, the change is not saved: its caller gets
    ``MaybeHandled``, the loss is logged, and the key goes on from its last saved state. With a
    ``save_interval``, a violated constraint loses the changes since the last save. While somebody
    else has locked the row, the key keeps trying and its replies wait. If the table or one of the
    model's columns is missing, the keys of the class fail to start, and the error has its name.

    The function also gets the state from ``init`` if ``init`` sets an alarm or starts a task, and
    before a new key handles a request with an id or from ``tell``. Return None for that state
    unless you want it in the table. The save before such a request does not fail for a rejected
    row, and neither does a later save that changes only an alarm or a task. A warning is logged.

    A simulation and Django's ``TestCase`` keep keys in memory. There the function runs, but no row
    is written. ``TransactionTestCase`` does get rows.

    Raises ``BadArgument``, and so does a request if the horde has no ``store=``. On a node that
    does not run the horde, that request raises ``StartError`` instead.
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
