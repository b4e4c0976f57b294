"""The plugin that keeps Alembic's autogenerate away from otpy's tables.

Alembic 1.18 and later loads this module whenever it is imported, in any program that has otpy
installed. So the module imports the rest of otpy only when autogenerate runs, and nothing here may
make Alembic fail.
"""

import logging
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

# Relies on internals of Alembic: it asks the context's ``run_name_filters`` about each table, and
# that method can be replaced. If that changes, a warning advises ``alembic_filter``. Check with
# tests/across/other_tools/test_alembic.py.

# The ``fileConfig`` in ``env.py`` disables every existing logger, except for those below "alembic".
LOG = logging.getLogger("alembic.otpy")
WARNING = (
    "otpy's plugin does not work with this version of Alembic (%s), so autogenerate may write a "
    "migration that drops otpy's tables. To prevent that, pass include_name=otpy.alembic_filter to "
    "context.configure in env.py"
)


class Plugin(ModuleType):
    """The entry point. Alembic 1.18 iterates over it, and later versions expect a module."""

    def __iter__(self) -> Iterator[ModuleType]:
        yield self

    def setup(self, plugin: Any) -> None:
        """Register a step before Alembic's own comparisons, and one after them."""
        try:
            from alembic.util import DispatchPriority

            add = plugin.add_autogenerate_comparator
            add(_hide_tables, "autogenerate", priority=DispatchPriority.FIRST)
            add(_check_result, "autogenerate", priority=DispatchPriority.LAST)
        except Exception as error:  # noqa: BLE001 - Alembic may have changed in any way
            LOG.warning(WARNING, repr(error))


PLUGIN = Plugin(__name__)


def _hide_tables(*args: Any, **_: Any) -> None:
    """Add a filter behind the user's own, which hides each table of otpy that has no model."""
    try:
        context = args[0]
        context.run_name_filters = _filtered(context.run_name_filters, _Hidden(context))
    except Exception as error:  # noqa: BLE001 - Alembic may have changed in any way
        LOG.warning(WARNING, repr(error))


def _filtered(own_filters: Callable[..., Any], is_hidden: "_Hidden") -> Callable[..., Any]:
    def run_name_filters(*args: Any, **named: Any) -> Any:
        is_included = own_filters(*args, **named)
        match args:
            case (name, "table", {"schema_name": schema}) if is_hidden(schema, name):
                return False
            case _:
                return is_included

    return run_name_filters


def _check_result(*args: Any, **_: Any) -> None:
    """Warn if the migration drops a table of otpy all the same."""
    try:
        from alembic.operations.ops import DropTableOp

        context, operations = args[:2]
        is_hidden = _Hidden(context)
        for one in operations.ops:
            if isinstance(one, DropTableOp) and is_hidden(one.schema, one.table_name):
                LOG.warning(WARNING, f"it has not hidden {one.table_name}")
    except Exception as error:  # noqa: BLE001 - Alembic may have changed in any way
        LOG.warning(WARNING, repr(error))


class _Hidden:
    """Says whether a table of the database belongs to otpy, and the user has no model of it."""

    def __init__(self, context: Any) -> None:
        from otpy._stores.tables import TABLES

        self._names = TABLES
        self._default_schema: str | None = context.dialect.default_schema_name
        given: Any = context.metadata or ()  # one ``MetaData``, or several
        self._models = {
            (table.schema or self._default_schema, table.name)
            for metadata in ([given] if hasattr(given, "tables") else given)
            for table in metadata.tables.values()
        }

    def __call__(self, schema: str | None, name: str) -> bool:
        return name in self._names and (schema or self._default_schema, name) not in self._models
