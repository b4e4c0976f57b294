"""A pool: several servers of one class under one name, as poolboy gives Elixir programs.

``gen_server.call`` and ``cast`` to the pool go to a worker that is free. A worker has one request
at a time. If it crashes, only that request fails, with the worker's exit reason, and the pool
starts another worker. Workers that fail to start are tried again after growing pauses.

A pool is the supervisor of its workers: ``supervisor.which_children`` lists them. When the pool is
stopped, the workers first handle the waiting casts, within their ``shutdown`` time.
"""

from typing import Any

from otpy import gen_server, process
from otpy._behaviours._callback_module import name_of
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_timeout
from otpy._system.forks import require_fork
from otpy._system.kernel import granted_cpus
from otpy.gen_server import GenServer
from otpy.pool._server import GetStatus, Options, Pool
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, is_whole

SIZE = 5  # workers that are not isolated, as in poolboy


def start_link(
    module: type[GenServer[Any]],
    arg: Any = None,
    *,
    name: Any = None,
    size: int | None = None,
    max_waiting: int | None = None,
    max_requests: int | None = None,
    timeout: Seconds | None = None,
) -> Pid:
    """Start a pool of servers, linked to the caller; return when each has run ``init(arg)``.

    ``name`` is that of ``gen_server.start_link``. By default it is the class's option ``name``.
    The workers have none, and the class's own ``start_link`` is not called.

    ``size`` is the number of workers: by default one for each core if the class is isolated, else
    five. While all are busy, requests wait. Once 1,000 are waiting, a further call raises
    ``CallExit(("pool_full", 1000))``, while casts go on waiting as in any mailbox. ``max_waiting``
    sets another limit, beyond which casts are dropped too, and logged. A call whose caller has
    given up while it waited is never handled.

    A worker is replaced after ``max_requests`` requests, which bounds a leak. A worker that takes
    more than ``timeout`` seconds for a request is killed, and the call raises
    ``CallExit(("worker_timeout", timeout))``. The log shows where the worker hung. Only an isolated
    worker's code surely stops then.

    Raises ``BadArgument``, ``AlreadyStarted``, and the ``StartError`` of a worker.
    """
    current_for_blocking("pool.start_link")
    options = _options(module, arg, size, max_waiting, max_requests, timeout)
    if module._otpy_isolation is not None and not current().node.simulated:
        require_fork("isolated=True", BadArgument)
    return gen_server.start_link(Pool, options, name=name_of(module, arg, name))


def child_spec(
    module: type[GenServer[Any]],
    arg: Any = None,
    *,
    name: Any = None,
    size: int | None = None,
    max_waiting: int | None = None,
    max_requests: int | None = None,
    timeout: Seconds | None = None,
) -> ChildSpec:
    """Return the specification of a pool as a child. Its id is the name, or else the class.

    The arguments are those of ``start_link``. Raises ``BadArgument``.
    """
    checked = _options(module, arg, size, max_waiting, max_requests, timeout)
    options = {
        "name": name,
        "size": size,
        "max_waiting": max_waiting,
        "max_requests": max_requests,
        "timeout": checked.timeout,
    }
    id_ = name_of(module, arg, name) or module
    return ChildSpec(
        id_, (_start_child, (module, arg, options)), type="supervisor", modules=(Pool,)
    )


def _start_child(module: type[GenServer[Any]], arg: Any, options: dict[str, Any]) -> Pid:
    return start_link(module, arg, **options)


def _options(
    module: Any, arg: Any, size: Any, max_waiting: Any, max_requests: Any, timeout: Any
) -> Options:
    gen_server._check_module(module)
    if size is None:
        size = SIZE if module._otpy_isolation is None else granted_cpus()
    numbers = [
        ("size", size, 1),
        ("max_waiting", max_waiting, 0),
        ("max_requests", max_requests, 1),
    ]
    for what, value, least in numbers:
        if value is not None and not is_whole(value, least):
            raise BadArgument(
                f"pool: {what}={shown(value)}; expected a whole number of at least {least}"
            )
    return Options(module, arg, size, max_waiting, max_requests, check_timeout(timeout))


def status(pool: process.Dest) -> dict[str, Any]:
    """Return the pool's ``size``, the pids of its ``workers``, and four numbers.

    These are how many workers are ``free`` and ``busy``, and how many requests are ``waiting`` and
    have been ``refused``. Raises ``CallExit``.
    """
    current_for_blocking("pool.status")
    request: Any = GetStatus()
    found: dict[str, Any] = gen_server.call(pool, request)
    return found


def stop(pool: process.Dest) -> None:
    """Stop a pool once its workers have handled the waiting casts. Calls that still wait fail."""
    current_for_blocking("pool.stop")
    gen_server.stop(pool)


__all__ = ["child_spec", "start_link", "status", "stop"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
