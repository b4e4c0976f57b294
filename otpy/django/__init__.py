"""Run your servers and cron jobs in a Django project, with their data in its database.

::

    INSTALLED_APPS = [..., "otpy.django"]
    OTPY = {"CHILDREN": "shop.jobs.children"}

The children and their supervisor are called the *tree*. The setting ``OTPY`` takes these keys:

- ``CHILDREN``: the dotted path of a list of children, a ``Supervisor`` class, or a function that
  returns one of these. A web worker does not start without it, unless ``IN_WORKERS`` is False.
- ``IN_WORKERS``: whether each worker of a web server runs the tree, as it does by default. If not,
  ``manage.py otpy run`` runs it, and a worker starts a node when a view first needs one.
- ``NODE``: the name of the workers' nodes, or a dict of the arguments of ``asgi.worker_node``.
  The default is "web". A ``cookie`` or ``directory`` here also applies to ``manage.py otpy``.
  With None the workers form no cluster.
- ``START_WAIT``: the seconds for which a new worker waits for its tree, 3 by default.
- ``SHUTDOWN``: the seconds in which the tree must stop. It is 25 by default, a little less than
  gunicorn and Kubernetes wait. It also replaces the 8 seconds that ``manage.py otpy run --help``
  gives as the default.

An unknown key or a wrong type in ``OTPY`` stops Django from starting. ``manage.py check`` warns of
children that cannot be imported and of wrong options of ``Cron`` (W001), of a server whose
``handle_tick`` or ``every=`` is missing or whose ``handle_tick`` has the wrong parameters (W002),
and of unknown keys in ``NODE`` (W003). If ``CHILDREN`` names a function, the check does not call
it, and so does not see the children.

otpy releases Django's connections after each callback. A server with its own thread follows
``CONN_MAX_AGE`` in this, and keeps a connection that is still in a transaction.

If ``otpy.django`` is not in ``INSTALLED_APPS``, ``Cron`` releases the connections of plain jobs
only. When you add the app to such a project, a ``Cron`` that names no ledger switches from its
default ledger to Django's database, and starts there without its history.

## Connections

otpy's own connections come on top of your pool. The elections of a worker share theirs if they use
the same alias, and so do its hordes. Each saved task that uses your models holds one more
connection while it runs, so limit such tasks with ``concurrency``.

``cron.add`` uses its own connection too, so call it after your commit. On SQLite with
``ATOMIC_REQUESTS``, your view holds the database's lock, so a direct ``cron.add`` would wait for
that lock and fail after 5 seconds.

## Leaders

If several writes of a leader belong together, put them into ``transaction.atomic()``, as you would
in a view. With PostgreSQL, leaders and cron jobs are fenced on every alias of their database.

You can elect a management command by running it in an isolated ``Task``. Its successor has to
import your project first, which lengthens a takeover. A command without a handler for its stop
signal is interrupted by an exception, so the work that is under way may be lost or done twice.

To try a takeover, freeze the leader with ``kill -STOP``. For example, the node
``web-3ffadd-16506.7`` runs in the OS process 16506. Watch the log, because ``otpy ls`` waits for a
frozen worker, and gunicorn kills that worker after 30 seconds. Use PostgreSQL for this, because a
program that freezes during a write to SQLite keeps the whole file locked.

## In tests

In a test with ``@pytest.mark.django_db(transaction=True)``, otpy keeps cron's ledger and the states
of durable servers in the test database, even if your children name another database by URL. Each
test begins with an empty ledger and no saved states. ``DatabaseElection`` uses the test database
too. Elections that name a server, such as ``election.in_database`` or ``Postgres``, are held in
memory.

With SQLite, give the test database a file. In an in-memory database, a thread fails instead of
waiting for another thread's lock.

The nodes of the fixtures ``cluster`` and ``drill`` are programs of their own, which read your
settings anew. So call ``django.setup()`` in the test's module, above the imports of your models.
For a drill, also import your children there, and name the tree by that module.

In a test with the mark above, the aliases of ``DATABASES`` lead to the test databases on these
nodes too, except for test mirrors. Without the mark, they may lead to your real databases.
**Nothing else is redirected on these nodes**, so they use your real mail backend, and any database
that you name by URL.
"""

from typing import Any

from otpy.django._connected import connected
from otpy.django._election import DatabaseElection
from otpy.django._ledger import DatabaseLedger
from otpy.django._settings import read_settings
from otpy.django._store import DatabaseStore


def children() -> Any:
    """Return the list of children, or the ``Supervisor`` class, that the setting ``OTPY`` names.

    Raises Django's ``ImproperlyConfigured``.
    """
    return read_settings().tree()


__all__ = ["DatabaseElection", "DatabaseLedger", "DatabaseStore", "children", "connected"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
