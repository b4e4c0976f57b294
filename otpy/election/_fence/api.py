"""``election.fence``, which loads the hooks for the library that its argument belongs to."""

import sys
from typing import Any

from otpy._runtime._ending import origins
from otpy._runtime.framework import has_django_settings
from otpy.election._fence import hooks
from otpy.election._fence.guard import unsupported
from otpy.terms.errors import BadArgument, WouldBlockLoop
from otpy.terms.plain import class_name

MYSQL_DRIVERS = ("pymysql", "MySQLdb", "mysql", "mariadb", "aiomysql", "asyncmy")


def fence(database: object) -> None:
    """Fence a transaction on a plain connection, or insist on a fence for an engine or alias.

    **You rarely need this call.** If a leader is elected in PostgreSQL, its code is fenced on every
    engine of SQLAlchemy and every alias of Django that leads to the same database: once a new
    leader has begun, no transaction of an earlier one commits or holds a lock. The former leader
    gets ``LeaseLost``. A cron job is fenced in the same way by its claim, in the ledger's database.
    Other databases and replicas are left alone.

    The fence needs no table or server setting, and works behind a pooler such as PgBouncer. It
    relies on the database's record of the election, so a failover that loses commits may let a
    former leader write again.

    ``database`` is one of these:

    - A connection of psycopg, psycopg2 or sqlite3, whose statements otpy cannot see. The call
      covers one transaction, so make it first in each, and outside any savepoint. If you use
      psycopg's ``connection.transaction()``, make the call inside that block. If the next leader
      ends the transaction later on, you get the driver's error. For an ``AsyncConnection``, await
      ``aio.election.fence``.
    - An engine of SQLAlchemy, blocking or async, or an alias from Django's ``DATABASES``. One call
      is enough, but not in Django's settings. From then on, a leader that cannot be fenced there
      gets ``StoreRefused``: one that is elected elsewhere, or a ``Global`` server that ticks
      without a database. With SQLite, the call adds a check of the lease before each statement and
      commit, so that the same program runs in development.

    **Which code is fenced.** A ``Leader`` is fenced from ``elected`` until ``surrendered`` has
    returned, a child with ``election=`` for its whole life, and a ``Global`` server in its ticks.
    So is what they start meanwhile: linked processes on the same node, isolated code, asyncio
    tasks, ``process.blocking``, a ``multiprocessing.Process``, and jobs and their callbacks for the
    pools of ``concurrent.futures``, ``multiprocessing`` and joblib. Such code belongs to that one
    term, even if it lives longer, so start a helper that also serves others when your program
    starts. A graceful stop keeps the term for an executor's jobs until its deadline, and
    ``surrendered`` may still write. A transaction that has begun earlier, as in ``init``, is fenced
    from its first statement in a term.

    A plain thread is fenced until the callback that started it has returned, because it may serve
    other code afterwards. It stays fenced if otpy cuts that callback short. Once a cron job has
    succeeded, nothing that it leaves running is fenced any more.

    Other code is not affected, and sends no further statement. That includes web requests,
    processes without a link, other programs, a server that the leader calls, a task on another
    node, the function of ``election.once``, durable servers and saved tasks. The same goes for your
    job's own code if you call it directly, as from a shell.

    **Former leaders.** A ``Leader`` lives on as a follower, and so do its timers and its chains of
    ``handle_continue``. Their transactions are read-only, and a write raises ``LeaseLost``. The
    process may still write in ``terminate``, and while it handles a call or a cast, since you may
    want a follower to serve those. To poll only during a term, use ``every=``, or a linked task
    that ``elected`` starts.

    **Statements.** The fence adds one round trip to each transaction of a term, even if that only
    reads. With autocommit it puts each statement into a transaction, which adds two. It also asks
    each connection once which database it leads to. A statement that cannot run in a transaction,
    such as ``VACUUM`` or a procedure that commits, runs after a check of the lease, and a successor
    does not end it. otpy finds that out by trying, so such a procedure first runs up to its
    ``COMMIT`` and is rolled back. Where you insist on a fence, it fails.

    You may begin a transaction with ``SET TRANSACTION``, if you send it by itself. With REPEATABLE
    READ or SERIALIZABLE, a leading ``LOCK TABLE`` also comes before the fence's statement, which
    would take the snapshot. A successor must wait for a leader that freezes right after that lock.
    On a plain connection, send both before you call this function.

    otpy does not see what you send on the driver's own connection, nor a ``COMMIT`` inside a script
    of several statements. So use those only in a transaction that has already sent an ordinary
    statement. In a term, a two-phase transaction raises ``BadArgument``, and so does a statement
    in a pipeline of psycopg with autocommit.

    **Ended connections.** A new leader never ends the connections of another election, or those of
    its own successor. But PostgreSQL can end only a whole connection. If the old transaction
    finishes in the very instant in which otpy ends it, a pooler or your engine's pool may already
    have handed the connection to somebody else, such as a web request. That request then fails as
    with any broken connection.

    An SQLAlchemy ``Session`` whose connection was ended is unusable until you roll it back, so open
    a new one in each tick.

    **Rights.** If your application logs in with another role than otpy, it should be able to read
    ``otpy_elections`` and ``otpy_cron_slot``, and otpy's role should be able to end its
    connections. Each node checks that when an engine or alias is first used, and logs the ``GRANT``
    that is missing. Without the first right, otpy checks the lease on a connection of its own,
    which is slower, or raises ``StoreRefused`` where you insist. Without the second, a successor
    waits for the old transaction, and a candidate reports the problem ``former_leader``.

    Raises ``BadArgument`` for other databases, where you need ``lease.token`` instead.
    """
    given: Any = database
    if isinstance(database, str) and has_django_settings():
        from otpy.election._fence import for_django

        for_django.check_alias(database)
        hooks.insist_on_alias(database)
    elif _is_instance(database, "sqlalchemy.ext.asyncio.AsyncEngine"):
        fence(given.sync_engine)
    elif _is_instance(database, "sqlalchemy.Engine"):
        hooks.insist_on_engine(given)
    elif _is_instance(
        database, "psycopg.Connection", "psycopg2.extensions.connection", "sqlite3.Connection"
    ):
        from otpy.election._fence.for_connections import ConnectionGuard

        if sys._getframe(1).f_code.co_name == "<module>" and not origins.with_terms(bool):
            raise BadArgument(
                "election.fence(connection) covers only the present transaction, so it protects "
                "no leader from the top level of a module. Call it first in each transaction"
            )
        vendor = "sqlite" if _is_instance(database, "sqlite3.Connection") else "postgresql"
        ConnectionGuard(database, vendor).fence()
    elif _is_instance(database, "psycopg.AsyncConnection"):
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
    if _is_instance(database, "psycopg.AsyncConnection"):
        from otpy._runtime.tasks import run_sync
        from otpy.election._fence.for_connections import AsyncConnectionGuard

        await run_sync(AsyncConnectionGuard(database).fence)
    else:
        fence(database)


def _is_instance(value: object, *paths: str) -> bool:
    """Return whether a value has one of these classes, without importing their libraries."""
    for path in paths:
        module, _, name = path.rpartition(".")
        if isinstance(value, getattr(sys.modules.get(module), name, ())):
            return True
    return False
