"""``election.fence``, which loads the hooks for the library that its argument belongs to."""

import sys
from typing import Any

from otpy._runtime._ending import origins
from otpy._runtime.framework import has_django_settings
from otpy.election._fence import hooks
from otpy.election._fence.guard import unsupported
from otpy.election._fence.hooks import is_instance
from otpy.terms.errors import BadArgument, WouldBlockLoop
from otpy.terms.plain import class_name

MYSQL_DRIVERS = ("pymysql", "MySQLdb", "mysql", "mariadb", "aiomysql", "asyncmy")


def fence(database: object) -> None:
    """Fence a transaction on a plain connection, or insist on a fence for an engine or alias.

    **You rarely need this call.** A leader that is elected in PostgreSQL is fenced on every engine
    of SQLAlchemy and every alias of Django that leads to the same database: once a new leader has
    begun, no transaction of an earlier one commits or holds a lock. The former leader gets
    ``LeaseLost``. A cron job is fenced in the same way, in the ledger's database.

    The fence works behind a pooler, but not through a failover that loses commits.

    ``database`` is one of these:

    - A connection of psycopg, psycopg2 or sqlite3. The call covers one transaction, so make it
      first in each, inside any ``connection.transaction()`` and outside any savepoint. For an
      ``AsyncConnection``, await ``aio.election.fence``.
    - An engine of SQLAlchemy, blocking or async, or an alias from Django's ``DATABASES``. One call
      is enough, but not in Django's settings. From then on, a leader that cannot be fenced there
      gets ``StoreRefused``. With SQLite, the call only adds a check of the lease before each
      statement and commit.

    **Which code is fenced.** A ``Leader`` is fenced from ``elected`` until ``surrendered`` has
    returned, a child with ``election=`` for its whole life, and a ``Global`` server in its ticks.
    So is what they start meanwhile: linked processes on the same node, isolated code, asyncio
    tasks, ``process.blocking``, and work for ``concurrent.futures``, ``multiprocessing`` and
    joblib. Such code belongs to that one term for ever, so start shared helpers when your program
    starts. [Plain threads](../one-job.md#what-belongs-to-a-term) have rules of their own. Once a
    cron job has succeeded, nothing that it leaves running is fenced any more.

    Web requests, processes without a link, servers that the leader calls, tasks on other nodes,
    ``election.once``, durable servers and saved tasks are not fenced.

    **Former leaders.** A ``Leader`` lives on as a follower, and may still write in ``terminate``
    and while it handles a call or a cast. A write from ``handle_info`` or ``handle_continue``
    raises ``LeaseLost``, for example after a timer that a tick has set.

    **Statements.** The fence adds one round trip to each transaction, or two to each statement with
    autocommit. A statement that cannot run in a transaction, such as ``VACUUM``, only gets a check
    of the lease. So does a procedure that commits, after a first attempt that is rolled back at its
    ``COMMIT``. If you have called this function, such a procedure fails instead.

    Send ``SET TRANSACTION`` first and by itself. On a plain connection, send it and a leading
    ``LOCK TABLE`` before you call this function.

    otpy does not see what you send on the driver's own connection, nor a ``COMMIT`` inside a script
    of several statements. So use those only in a transaction that has already sent an ordinary
    statement.

    A new leader ends the whole connection of an old transaction. Very rarely, a pool has just
    handed that connection to other code, which then fails.

    Raises ``BadArgument`` for other databases, where you need ``lease.token`` instead.
    """
    given: Any = database
    if isinstance(database, str) and has_django_settings():
        from otpy.election._fence import for_django

        for_django.check_alias(database)
        hooks.insist_on_alias(database)
    elif is_instance(database, "sqlalchemy.ext.asyncio.AsyncEngine"):
        fence(given.sync_engine)
    elif is_instance(database, "sqlalchemy.Engine"):
        hooks.insist_on_engine(given)
    elif is_instance(
        database, "psycopg.Connection", "psycopg2.extensions.connection", "sqlite3.Connection"
    ):
        from otpy.election._fence.for_connections import ConnectionGuard

        if sys._getframe(1).f_code.co_name == "<module>" and not origins.with_terms(bool):
            raise BadArgument(
                "election.fence(connection) covers only the present transaction, so it protects "
                "no leader from the top level of a module. Call it first in each transaction"
            )
        vendor = "sqlite" if is_instance(database, "sqlite3.Connection") else "postgresql"
        ConnectionGuard(database, vendor).fence()
    elif is_instance(database, "psycopg.AsyncConnection"):
        raise WouldBlockLoop(
            "election.fence has to wait for an async connection; use await aio.election.fence(...)"
        )
    elif type(database).__module__.partition(".")[0] in MYSQL_DRIVERS:
        raise unsupported("MySQL")
    else:
        raise BadArgument(
            f"election.fence has got a {class_name(type(database))}; expected an engine of "
            'SQLAlchemy, a connection of psycopg or, in a Django project, an alias like "default"'
        )


async def fence_async(database: object) -> None:
    """Fence one transaction of psycopg's ``AsyncConnection``. Await this first in the transaction.

    For any other argument, this does the same as ``election.fence``.
    """
    if is_instance(database, "psycopg.AsyncConnection"):
        from otpy._runtime.tasks import run_sync
        from otpy.election._fence.for_connections import AsyncConnectionGuard

        await run_sync(AsyncConnectionGuard(database).fence)
    else:
        fence(database)
