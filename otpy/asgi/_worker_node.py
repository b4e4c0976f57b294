"""The nodes of a web server's worker processes, which find each other."""

import os
import time
from collections.abc import Callable, Container, Sequence
from copy import copy
from pathlib import Path
from typing import Any

from otpy._cluster.options import NodeOptions
from otpy._cluster.start import start_with
from otpy._distribution._listing import cluster_options
from otpy._distribution.cookie import cookie_of
from otpy._distribution.directory import Directory, directory_of, user_directories
from otpy._runtime._mistakes import warning_named
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._system import clocks
from otpy.discovery import Dns, LocalDirectory
from otpy.terms.errors import AddressInUse, BadArgument, NodeError, NodeNameTaken
from otpy.terms.names import is_node_name
from otpy.terms.texts import shown
from otpy.terms.values import all_in_seconds

LOG = logger("otpy.asgi")
PORT_TIME = 1.0  # seconds for another worker that has the port to enter it in the directory
PORT_POLL = 0.1  # seconds between attempts to get the port in that time
Starter = Callable[[], Node]


def worker_node(
    name: str,
    *,
    port: int = 0,
    discovery: Sequence[Any] = (),
    cookie: str | None = None,
    directory: str | Path | None = None,
    **options: Any,
) -> Starter:
    """Return a function that starts the node of a web worker, with the given options.

    Pass the result as ``node=`` to ``asgi.lifespan`` or ``wsgi.Lifespan``::

        asgi.lifespan(children, node=asgi.worker_node("web", cluster=url, port=9110))

    All workers on all hosts may use the same name and port. Further options are passed to
    ``start_node``, which also lists the errors.

    **With a database.** If you pass ``cluster=`` or set ``OTPY_CLUSTER``, the workers of all hosts
    meet through that database. They need a cookie, or this function raises ``WeakCookie``.
    ``cluster_name`` then defaults to ``OTPY_CLUSTER_NAME``, and ``host`` to ``OTPY_HOST``. Each
    worker gets a unique name, and takes the first free port from ``port`` on. Behind NAT, write
    ``worker_node("web@OUTER_ADDRESS", host="0.0.0.0", port=9100)``, and forward that range of ports
    under the same numbers.

    **Without a database.** The workers of one host always find each other. To connect several
    hosts, put this host's address into the name, as in "web@10.0.0.5", choose a ``port``, and pass
    a ``discovery`` such as ``[Static(["web@10.0.0.5:9100", "web@10.0.0.6:9100"])]``. If the hosts
    share a DNS name, use ``[Dns("web.default.svc.cluster.local", 9100)]`` instead.

    The first worker of each host then gets the name and the port. The other workers add their
    process ids to the name, and take any free port. If another program has your port, otpy logs a
    warning, because other hosts may not find these workers.

    ``cookie`` has the same default as under ``otpy run``: ``OTPY_COOKIE``, the file
    ``OTPY_COOKIE_FILE``, or, without a database, ``~/.otpy/cookie``.
    """
    short, _, host = name.partition("@")
    host = host or "127.0.0.1"
    if not is_node_name(f"{short}@{host}"):
        raise BadArgument(f"node={shown(name)}; expected a name such as 'web' or 'web@10.0.0.5'")

    given = dict(options, port=port, discovery=discovery, cookie=cookie, directory=directory)
    # Check the options now, so that a mistake is reported while the server loads the application.
    joined_options(given)
    first = f"{short}@{host}"
    strategies = [LocalDirectory(directory), *(_seeking(short, one) for one in discovery)]
    if directory is None and (named := directory_of(os.environ)):
        # The default directory stays in the list, so that all workers of a host find each other.
        strategies.append(LocalDirectory(named))

    def start(name: str, port: int = 0) -> Node:
        secret = cookie_of(os.environ) if cookie is None else cookie
        rest = all_in_seconds({"is_service": True, **options})
        return start_with(name, NodeOptions(port=port, discovery=strategies, cookie=secret, **rest))

    def begin() -> Node:
        if (joined := joined_options(given)) is not None:
            return start_joined(name, joined)
        own = f"{short}-{os.getpid()}@{host}"
        if not port:
            return start(own)
        until = clocks.monotonic() + PORT_TIME
        while True:
            try:
                return start(first, port)
            except (AddressInUse, NodeNameTaken) as error:
                if _port_of(first, directory) == port:
                    return start(own)  # another worker of this host has them
                if clocks.monotonic() >= until:
                    return _start_elsewhere(start, first, own, port, error)
            time.sleep(PORT_POLL)

    return begin


def joined_options(given: dict[str, Any]) -> NodeOptions | None:
    """Return the options of a worker's node, or None if no ``cluster`` is configured.

    Raises ``BadArgument`` and ``WeakCookie``.
    """
    if not (setting := cluster_options(given)):
        return None
    # Imported late, so that a worker without a ``cluster`` does not load the database code.
    from otpy._joining.setting import check_has_cookie, check_setting

    completed = {
        "cookie": cookie_of(os.environ) if given.get("cookie") is None else given["cookie"],
        "directory": given.get("directory") or directory_of(os.environ),
        "discovery": given.get("discovery") or None,
        "is_service": True,
        "seeks_port": True,
    }
    options = NodeOptions(**all_in_seconds(given | setting | completed))
    check_setting(options)
    check_has_cookie(options)
    return options


def check_no_cluster(flags: Container[str]) -> None:
    if "cluster" in flags:
        raise BadArgument(
            'cluster= is an option of the node; write node=asgi.worker_node("web", cluster=...)'
        )


def start_joined(name: str, options: NodeOptions) -> Node:
    """Start a node with the result of ``joined_options``.

    The node gets a unique name, because all workers may have been given the same ``name``.
    """
    from otpy._joining.setting import unique_name

    short, _, host = name.partition("@")
    return start_with(f"{unique_name(short)}@{host}" if host else short, options)


def _seeking(basename: str, strategy: Any) -> Any:
    """Return the strategy so that every worker looks for the first ones of the other hosts."""
    if isinstance(strategy, Dns) and strategy.basename is None:
        strategy = copy(strategy)
        strategy.basename = basename
    return strategy


def _port_of(name: str, directory: str | Path | None) -> int | None:
    tables = user_directories() if directory is None else [Directory(directory)]
    found = (table.get(name) for table in tables)
    return next((entry.port for entry in found if entry is not None), None)


def _start_elsewhere(
    start: Callable[[str], Node], first: str, own: str, port: int, why: NodeError
) -> Node:
    """Start a worker's node on a free port, and warn once for all workers of this host."""
    try:
        node = start(first)
    except NodeNameTaken:
        node = start(own)
        if isinstance(why, AddressInUse):
            return node  # the worker that has the name has logged the warning
    LOG.warning(
        "%s: other hosts may not find these workers, because port %d is not theirs: %s",
        node.name,
        port,
        why,
        extra=warning_named("worker_port_taken"),
    )
    return node
