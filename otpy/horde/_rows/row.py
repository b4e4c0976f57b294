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
    the table must be in the database of the horde's ``store=``, and you [create and migrate
    it](../rows.md#filling-and-changing-the-table) yourself. Give each class its own table, because
    equal keys would share a row.

    - ``table``: a Django model, an SQLAlchemy ``Table`` or mapped class, or the name of a table.
      With a name, the values must be None, a bool, an int, a float, a str or bytes.
    - ``function``: gets a copy of the saved state, and returns the values by field. To have no row,
      as for the state from ``init``, it must write out ``return None``. A field that it no longer
      names gets its default.
    - ``key``: the unique field that takes the key, or several fields for keys that are tuples. The
      default is the primary key. A key must have the type of its field, and a date or a UUID in a
      str must have its standard spelling.

    **Other fields** get the model's defaults when the row is inserted, and are yours from then on.
    ``save()``, its signals, validators, ``auto_now`` and ``onupdate`` play no part in an update.
    SQL expressions are refused, and so are fields that convert their values in SQL.

    **With SQLAlchemy**, otpy uses neither your engine nor instances of your class. So it ignores
    the engine's ``json_serializer``. Each update increments the ``version_id_col`` of a mapped
    class, unless your function sets it or the class has ``version_id_generator=False``.

    **Foreign keys.** Give a foreign key as an id, commit its row before you call the server, and
    protect that row from deletion. If another table refers to the server's row, use a reference
    without a constraint, or a cascade in the database for data that you can afford to lose.
    Django's ``CASCADE`` runs only in Python, so it makes ``horde.delete`` fail.

    **When a row cannot be written**, the state is not saved either, and other servers are not
    affected.

    - If the function raises or the database rejects the row, the change is lost and logged, and the
      caller gets ``MaybeHandled``. Requests that arrive together share one save, so constraints see
      only the last of their states. Validate in your request methods.
    - While another transaction has locked the row, the server keeps trying and its replies wait.
    - If the table or one of the model's columns is missing, the servers of the class fail to start.

    **In tests**, a simulation and Django's ``TestCase`` run the function, but write no row.
    ``TransactionTestCase`` and ``@pytest.mark.django_db(transaction=True)`` do get rows.

    Raises ``BadArgument``. Requests to the server fail if the horde has no ``store=``.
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
    attributes = ChainMap(*(vars(one).copy() for one in cls.__mro__))
    return [one for one in attributes.values() if issubclass(type_of(one), Row)]


def row_of(cls: type) -> Row | None:
    return next(iter(rows_of(cls)), None)


class ClassRows(dict[type, list[Row]]):
    def __missing__(self, cls: type) -> list[Row]:
        return self.setdefault(cls, rows_of(cls))


def check_rows_of(cls: type, rows: list[Row], horde_without_store: str | None = None) -> None:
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
