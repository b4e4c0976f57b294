"""Run your servers and cron jobs in a Django project, with their data in its database.

::

    INSTALLED_APPS = [..., "otpy.django"]
    OTPY = {"CHILDREN": "shop.jobs.children"}

The children and their supervisor are called the *tree*. The setting ``OTPY`` takes these keys:

- ``CHILDREN``: the dotted path of a list of children, a ``Supervisor`` class, or a function that
  returns one of these. A web worker does not start without it, unless ``IN_WORKERS`` is False.
- ``IN_WORKERS``: whether each worker of a web server runs the tree, as it does by default. If not,
  ``manage.py otpy run`` runs it, and a worker starts a node when a view first needs one.
- ``NODE``: the name of the workers' nodes, or a dict of the arguments of ``asgi.worker_node``. The
  default is "web". A ``cookie`` or ``directory`` here also applies to ``manage.py otpy``. With None
  the workers form no cluster.
- ``START_WAIT``: the seconds for which a new worker waits for its tree, 3 by default.
- ``SHUTDOWN``: the seconds in which the tree must stop. It is 25 by default, a little less than
  gunicorn and Kubernetes wait. It also applies to ``manage.py otpy run``.

An unknown key or a wrong type in ``OTPY`` stops Django from starting. ``manage.py check`` warns of
children that cannot start (W001), of mistakes in ``handle_tick`` or ``every=`` (W002), and of
unknown keys in ``NODE`` (W003).

otpy releases Django's connections after each callback, as ``CONN_MAX_AGE`` says. Each saved task
that uses your models holds a connection while it runs.

## In tests

In a test with ``@pytest.mark.django_db(transaction=True)``, otpy keeps cron's ledger and the states
of durable servers in the test database, even if your children name another database by URL. Each
test begins with an empty ledger and no saved states. Elections that name a server are held in
memory.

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
