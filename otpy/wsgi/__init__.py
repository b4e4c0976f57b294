"""A supervision tree in each worker of a WSGI server, for Flask and other frameworks.

::

    app.wsgi_app = wsgi.Lifespan(app.wsgi_app, [Cache, Mailer])

If the tree cannot start, or ends, the worker keeps serving your views. It reports the failure as
``worker_tree``, and starts the tree again after a pause. Commands and tests start no tree.
"""

import sys
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Unpack
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from otpy import supervisor
from otpy._runtime.arguments import check_function, check_seconds
from otpy._runtime.node import Node
from otpy.asgi import Children, Flags, worker_node
from otpy.asgi._worker_node import check_no_cluster
from otpy.terms.errors import BadArgument
from otpy.terms.values import Seconds, all_in_seconds
from otpy.wsgi._tree import SHUTDOWN, START_WAIT, Plan
from otpy.wsgi._worker import WORKER


class Lifespan:
    """Wraps a WSGI application, and runs ``children`` in each worker that serves it.

    ::

        app.wsgi_app = wsgi.Lifespan(app.wsgi_app, children)

    ``children``, ``arg`` and ``flags`` are passed to ``supervisor.start_link``. The supervisor and
    its children are the worker's *tree*. ``children`` may also be a function that returns the
    children. With an empty list there is no tree, and the node starts when a view first needs it.

    ``node`` is a name or a function, as in ``asgi.running``. With None, each worker gets a *local
    node*, which belongs to no cluster and needs no home directory or port. Cron and elections in a
    database work on a local node, but ``Global`` names, hordes, process groups and Raft do not.

    **Starting.** Under gunicorn, waitress, uvicorn, hypercorn, granian, Daphne, ``flask run`` and
    ``runserver``, the tree starts with the worker. otpy recognises these web servers from the call
    stack. Under any other, such as uWSGI, the tree starts with the first request. To start it
    explicitly under gunicorn, import ``post_worker_init`` from this module in ``gunicorn.conf.py``.

    A new worker begins to serve after ``start_wait`` seconds, 3 by default, even if its tree is
    still starting. A view that uses otpy's processes then waits up to 15 s for the tree, and an
    async view holds up its event loop meanwhile. otpy does not interrupt a child whose ``init``
    hangs, so give the connections that you open there a timeout.

    **Failures.** If the tree fails, the worker keeps serving, and tries again after pauses of up to
    10 s. Each attempt starts all children, including an ``election.once``. Use ``tree_runs`` in
    your readiness check to notice this. Meanwhile, calls to the worker's own servers raise
    ``CallExit``, and the worker reports ``worker_tree``.

    A worker that cannot join its cluster reports ``worker_node``. If it cannot use its cookie, its
    address or one of its folders, the tree runs on a local node, and restarts once the worker can
    join the cluster. For example, that happens if the web server's account has no home directory
    for the cookie, or if a sandbox forbids sockets of the family ``AF_NETLINK``, without which a
    node cannot listen. The tree does not start while the cluster has a node that is too old. With a
    database, nor does it start if the worker's cookie is too short or differs from another node's.

    **Stopping.** The tree must stop within ``shutdown`` seconds, 25 by default. Keep that below
    gunicorn's graceful timeout, or gunicorn kills the worker before your children have finished.
    The worker serves no requests during the stop, which matters if gunicorn recycles it because of
    ``--max-requests``. After ``kill -HUP``, an old worker waits up to half of ``shutdown`` for a
    new worker to take over the servers in its hordes.

    **gevent and eventlet.** otpy's processes cannot start in these workers, so run your children
    with ``otpy run``. Your views can still use the functions of ``cron``, such as ``cron.add``,
    though each call opens a connection. Outside Django, pass these functions ``ledger=``.

    Raises ``BadArgument`` for an invalid option. An empty or malformed ``OTPY_CLUSTER`` also fails
    here, while the web server loads your application, because no retry could repair it. So does a
    database in that variable without a cookie, with ``WeakCookie``.
    """

    def __init__(
        self,
        app: WSGIApplication,
        children: Children | Callable[[], Children],
        arg: Any = None,
        *,
        node: str | Callable[[], Node] | None = "web",
        start_wait: Seconds = START_WAIT,
        shutdown: Seconds = SHUTDOWN,
        **flags: Unpack[Flags],
    ) -> None:
        check_function("Lifespan", app)
        check_no_cluster(flags)
        starter = worker_node(node) if isinstance(node, str) else node
        times = check_seconds("start_wait", start_wait), check_seconds("shutdown", shutdown)
        start_link = partial(supervisor.start_link, arg=arg, **all_in_seconds(flags))
        self._app, self._plan = app, Plan(children, starter, *times, start_link)
        WORKER.application_loaded(self._plan)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        WORKER.request_started(self._plan)
        return self._app(environ, start_response)


def post_worker_init(worker: Any) -> None:
    """Start the children of ``Lifespan`` or of Django in a worker of gunicorn.

    otpy normally installs this hook by itself. To install it explicitly, write
    ``from otpy.wsgi import post_worker_init`` in your ``gunicorn.conf.py``.
    """
    WORKER.gunicorn_ready(worker)


def tree_runs() -> bool:
    """Return whether this worker's children have started, and their supervisor still runs.

    Call this in your readiness view, with either ``Lifespan`` or Django. It never waits. The result
    is False wherever no children are started, for example in a test or a command. It stays True
    while the supervisor keeps restarting a child, such as a job whose tick always crashes. Nor
    does it notice a migration that you have forgotten to apply.

    Raises ``BadArgument`` if Django has the setting ``OTPY``, but not the app ``otpy.django``.
    """
    if WORKER.host is None:
        _check_django_app()
        return False
    return WORKER.host.tree_runs()


def _check_django_app() -> None:
    """Raise if a Django project has the setting ``OTPY``, but not the app that reads it."""
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    if apps is None or not apps.ready or apps.is_installed("otpy.django"):
        return
    if hasattr(sys.modules["django.conf"].settings, "OTPY"):
        raise BadArgument(
            'the setting OTPY starts no children until "otpy.django" is in INSTALLED_APPS'
        )


__all__ = ["Lifespan", "post_worker_init", "tree_runs"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
