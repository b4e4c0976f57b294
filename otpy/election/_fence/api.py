"""``election.fence``, which loads the hooks for the library that its argument belongs to."""

import sys
from typing import Any

from otpy.election._fence import hooks
from otpy.election._fence.guard import unsupported
from otpy.runtime.framework import has_django_settings
from otpy.terms.errors import BadArgument, WouldBlockLoop
from otpy.terms.plain import class_name

MYSQL_DRIVERS = ("pymysql", "MySQLdb", "mysql", "mariadb", "aiomysql", "asyncmy")


def fence(database: object) -> None:
    """Keep former leaders from committing to the database that holds their election.

    ::

        engine = create_engine(URL)
        election.fence(engine)  # in Django: election.fence("default")

        class Billing(Leader, election=election.in_database("billing", URL), every=60): ...

    With PostgreSQL, once a new leader has begun, no fenced transaction of an earlier leader commits
    or holds a lock. The former leader gets ``LeaseLost``. With SQLite, the fence only checks the
    lease before each statement and commit, so that the same program runs in development.

    The fence needs no table or server setting, and works behind a pooler such as PgBouncer. It
    relies on the database's record of the election, so a failover that loses commits may let a
    former leader write again.

    ``database`` is one of these:

    - An engine of SQLAlchemy, blocking or async, with the driver psycopg, psycopg2 or asyncpg. One
      call covers all its connections, even the open ones, and a second call does nothing.
    - An alias from Django's ``DATABASES``. One call is enough here, too, but not in your settings.
    - A connection of psycopg, psycopg2 or sqlite3. The call covers one transaction, so make it
      first in each, and outside any savepoint. With psycopg, make it inside the block of
      ``connection.transaction()``, because after the call that block would be only a savepoint, and
      would commit nothing. Except in isolated code, otpy warns you if the callback then returns
      without a commit. If the next leader ends the transaction later on, you get the driver's
      error. For an ``AsyncConnection``, await ``aio.election.fence``.

    **Which code is fenced.** A ``Leader`` is fenced from ``elected`` until ``surrendered`` has
    returned, and a child with ``election=`` for its whole life. So is what they start meanwhile:
    linked processes on the same node, asyncio tasks, ``asyncio.to_thread``, ``process.blocking``
    and Django's async ORM. Such code belongs to that one term, even if it lives longer. In a
    graceful stop or after ``election.resign``, ``surrendered`` may still write. A transaction that
    has begun earlier, as in ``init``, is fenced from its first statement in a term.

    Isolated code in a term is fenced with all its threads. It creates its engines anew, so there
    the fence covers each engine that has the URL of a fenced one.

    Other code is not affected, and sends no further statement. That includes web requests,
    followers, plain threads, processes without a link, and the function of ``election.once``. If a
    leader is elected in another way, such as by ``Global`` or ``Etcd``, you get one warning.

    Nor does the fence cover the threads of ``loop.run_in_executor``, a task on another node, or a
    server that a ``Leader`` has started in ``init``. The same goes for your job's own code if you
    call it directly, as from a shell.

    Cron jobs, durable servers and saved tasks are not fenced either, because they run outside any
    term. To fence cron jobs, start ``Cron`` as a child with ``election=``. In a durable server,
    keep the data in the state or in a ``horde.Row``, or write it from a saved task. In a saved
    task, put ``horde.task_id()`` into a unique column, so that a second attempt cannot write again.

    **Former leaders.** A ``Leader`` lives on as a follower, and so do its timers and its chains of
    ``handle_continue``. If it then writes through a fenced engine or alias, the write goes through,
    and you get one warning for that process. otpy recognizes a write by the keyword ``INSERT``,
    ``UPDATE``, ``DELETE`` or ``MERGE``, so it misses a function or procedure that writes. There is
    no warning in ``surrendered`` or ``terminate``. Nor is there one while the process handles a
    call or a cast, since you may want a follower to serve those, or for a write through a plain
    connection, which otpy cannot see. To poll only during a term, use ``every=``, or a linked task
    that ``elected`` starts.

    **Statements.** The fence adds one statement to each transaction of a term, even if that only
    reads. With autocommit it also adds ``BEGIN`` and ``COMMIT``, so a procedure cannot commit by
    itself. A statement that cannot run in a transaction, such as ``VACUUM``, runs after a check of
    the lease, with one warning. To call a procedure that commits, use an engine or alias without a
    fence.

    You may begin a transaction with ``SET TRANSACTION``, if you send it by itself, as a plain
    string with no comment in front. On a plain connection, send it before you call this function.

    With REPEATABLE READ or SERIALIZABLE, the fence's statement takes the snapshot, so a
    ``LOCK TABLE`` of yours comes after the snapshot. otpy does not see what you send through
    ``cursor.copy`` or the driver's own connection, nor a ``COMMIT`` inside a script of several
    statements. So use ``cursor.copy`` and the driver's connection only in a transaction that has
    already sent an ordinary statement.

    **Ended connections.** A new leader never ends the connections of another election, or those of
    its own successor. But PostgreSQL can end only a whole connection. If the old transaction
    finishes in the very instant in which otpy ends it, a pooler or your engine's pool may already
    have handed the connection to somebody else, such as a web request. That request then fails as
    with any broken connection.

    An SQLAlchemy ``Session`` whose connection was ended is unusable until you roll it back, so open
    a new one in each tick.

    **Rights.** Your application's role must be able to read ``otpy_elections``, and the election's
    role must be able to end your application's connections. Both hold if they are the same role.
    Otherwise, grant ``SELECT`` to the first, and ``pg_signal_backend`` to the second. A candidate
    that cannot end an old transaction waits for it, and reports the problem ``former_leader``.

    Raises ``BadArgument`` for MySQL and other databases, where you need ``lease.token`` instead.
    In a term, a two-phase transaction raises ``BadArgument``, too. A statement in a term raises
    ``StoreRefused`` if it goes to a replica or to another database than the election's, or if a
    right is missing.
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

        if sys._getframe(1).f_code.co_name == "<module>":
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
        from otpy.election._fence.for_connections import AsyncConnectionGuard
        from otpy.runtime.tasks import run_sync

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
