"""A supervision tree in each worker of a WSGI server, for Flask and other frameworks.

Wrap your application in ``Lifespan``. Commands and tests start no tree.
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
    ``runserver``, the tree starts with the worker. Under any other web server, such as uWSGI, it
    starts with the first request.

    A new worker begins to serve after ``start_wait`` seconds, 3 by default, even if its tree is
    still starting. A view that uses otpy's processes then waits up to 15 s for the tree, and an
    async view holds up its event loop meanwhile.

    **Failures.** If the tree fails, the worker keeps serving, and tries again after pauses of up to
    10 s, starting all children again. Use ``tree_runs`` in your readiness check to notice this. The
    worker also reports the problem ``worker_tree``.

    A worker that cannot join its cluster reports ``worker_node``. If the cause is on its own host,
    such as a missing home directory, the tree runs on a local node until the worker can join. If
    the cluster's database is unavailable or its nodes are incompatible, the tree does not start.

    **Stopping.** The tree must stop within ``shutdown`` seconds, 25 by default. Keep that below
    gunicorn's graceful timeout, or gunicorn kills the worker before your children have finished.
    The worker serves no requests during the stop.

    **gevent and eventlet.** otpy's processes cannot start in these workers, so run your children
    with ``otpy run``. Your views can still use the functions of ``cron``, such as ``cron.add``.
    Outside Django, pass these functions ``ledger=``.

    Raises ``BadArgument`` for an invalid option or ``OTPY_CLUSTER``, and ``WeakCookie`` if that
    variable names a database but there is no cookie.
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
    is False wherever no children are started, for example in a test or a command. It does not
    notice a child that keeps being restarted, or a migration that you have forgotten to apply.

    Raises ``BadArgument`` if Django has the setting ``OTPY``, but not the app ``otpy.django``.
    """
    if WORKER.host is None:
        _check_django_app()
        return False
    return WORKER.host.tree_runs()


def _check_django_app() -> None:
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    if apps is None or not apps.ready or apps.is_installed("otpy.django"):
        return
    if hasattr(sys.modules["django.conf"].settings, "OTPY"):
        raise BadArgument(
            'the setting OTPY starts no children until "otpy.django" is in INSTALLED_APPS'
        )


__all__ = ["Lifespan", "post_worker_init", "tree_runs"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
