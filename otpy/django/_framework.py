"""Django as the framework of this program (``_runtime/framework.py``)."""

from collections.abc import AsyncGenerator, Generator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Any

from asgiref.sync import SyncToAsync, ThreadSensitiveContext, sync_to_async
from django import conf, db
from django.db.backends.signals import connection_created

from otpy._runtime.logger import logger
from otpy._stores.address import plain_url
from otpy.cron._database import Database
from otpy.cron._entry import Planned
from otpy.cron._options import read_entries
from otpy.cron._redis import RedisDatabase
from otpy.cron._scheduler import NAME
from otpy.cron._trees import crons_in
from otpy.django._caches import check_not_a_cache
from otpy.django._databases import address_of
from otpy.django._ledger import DatabaseLedger, StandInLedger
from otpy.django._settings import IN_SETTINGS, Settings, is_testing, read_settings
from otpy.django._store import DatabaseStore
from otpy.election._fence.guard import SLOT_CONNECTION
from otpy.election._fence.statements import is_write, text_of
from otpy.terms.errors import BadArgument

LOG = logger("otpy.django")
NOT_COVERED = (
    "the cron entry {entry!r} writes to DATABASES[{alias!r}] inside slot.transaction(), which "
    "covers only the ledger's own connection, so another attempt would repeat the write. Give Cron "
    'the option {{"ledger": DatabaseLedger({alias!r})}}, or move the write out of the block'
)
# The connections that the async ORM has opened for a scope. Its thread inherits the variable.
_OPENED: ContextVar[list[object] | None] = ContextVar("otpy_django_opened", default=None)


class Django:
    def __init__(self) -> None:
        self._crons: tuple[Settings, dict[object, dict[str, Any]]] | None = None
        connection_created.connect(_note_connection)

    def release(self) -> None:
        """Do what Django does before and after a request, which follows ``CONN_MAX_AGE``."""
        for connection in db.connections.all(initialized_only=True):
            if not connection.in_atomic_block:  # a server may keep a transaction open on purpose
                connection.queries_log.clear()
                _logging_errors(connection.close_if_unusable_or_obsolete)

    def close(self) -> None:
        """Close the connections of this thread, or return them to the pool."""
        for connection in db.connections.all(initialized_only=True):
            _logging_errors(connection.close)

    @asynccontextmanager
    async def scope(self) -> AsyncGenerator[None]:
        """Give the async ORM a thread, as for a request. It starts with the first query."""
        opened: list[object] = []
        outer = _OPENED.get()
        _OPENED.set(opened)
        try:
            async with ThreadSensitiveContext() as own:  # type: ignore[no-untyped-call,unused-ignore]
                has_loop = True
                try:
                    yield
                except GeneratorExit:
                    has_loop = False
                    raise
                finally:
                    # A cancelled query runs on in the scope's thread, and may connect only later.
                    if has_loop and (opened or own in SyncToAsync.context_to_thread_executor):
                        await sync_to_async(self.close)()
        finally:
            _OPENED.set(outer)

    def database(self, alias: str) -> object:
        """Return the address of a database in ``DATABASES``; None if there is no such alias."""
        if alias == IN_SETTINGS:
            return plain_url(read_settings().node.get("cluster"))
        if alias not in db.connections:
            return None
        address = address_of(alias)
        return "sqlite://" if address.vendor == "sqlite" else address

    def default_ledger(self, crontab: Mapping[str, Planned]) -> DatabaseLedger:
        ledger = DatabaseLedger()
        ledger._default_of = crontab
        return ledger

    def time_zone(self) -> str | None:
        """Return ``TIME_ZONE``, unless it only has Django's default."""
        given: Any = conf.settings
        return given.TIME_ZONE if given.is_overridden("TIME_ZONE") else None

    def instead_of(self, ledger: Database) -> Database:
        """Return a ledger in the test database during tests, and otherwise ``ledger``.

        Raises ``BadArgument`` for a ledger that Django could delete.
        """
        if isinstance(ledger, RedisDatabase):
            check_not_a_cache(ledger.url)
        return StandInLedger(ledger) if is_testing() and not ledger.needs_node else ledger

    def table_of_test(self, name: str) -> object:
        """Return a table of keys in the test database during tests, and otherwise None."""
        return DatabaseStore()._otpy_table(name) if is_testing() else None

    @contextmanager
    def beside_transaction(self, ledger: object, entry: str) -> Generator[None]:
        """Refuse this thread's writes to any database other than the ledger's."""
        is_ours = isinstance(ledger, DatabaseLedger) and not isinstance(ledger, StandInLedger)
        covered = getattr(ledger, "using", None) if is_ours else None

        def watch(execute: Any, sql: Any, params: Any, many: bool, context: Any) -> Any:
            alias, is_open = context["connection"].alias, SLOT_CONNECTION.get() is not None
            if is_open and alias != covered and is_write(text_of(sql)):
                raise BadArgument(NOT_COVERED.format(entry=entry, alias=alias))
            return execute(sql, params, many, context)

        with ExitStack() as stack:
            for connection in db.connections.all():
                stack.enter_context(connection.execute_wrapper(watch))
            yield

    def cron_options(self, name: object) -> dict[str, Any] | None:
        """Return the ledger and the schema of the ``Cron`` that the settings' tree has."""
        settings = read_settings()
        if self._crons is None or self._crons[0] != settings:  # a test may override them
            found: dict[object, dict[str, Any]] = {
                options.get("name", NAME): {
                    "crontab": [],
                    "ledger": options.get("ledger")
                    or self.default_ledger(read_entries(options).all),
                    "schema": options.get("schema"),
                }
                for options in crons_in([] if settings.children is None else settings.tree())
            }
            self._crons = settings, found
        return self._crons[1].get(name)


def _note_connection(connection: object, **_: object) -> None:
    if (opened := _OPENED.get()) is not None and not opened:
        opened.append(connection)


def _logging_errors(close: Any) -> None:
    try:
        close()
    except Exception:
        LOG.exception("a connection of Django could not be closed")
