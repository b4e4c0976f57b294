"""A node for a command or a shell, in the cluster of the workers."""

from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

from django.apps import apps

from otpy import asgi
from otpy.django._settings import is_testing, read_settings
from otpy.runtime._current import current_or_none
from otpy.terms.names import NO_NODE


@contextmanager
def connected() -> Generator[None, None, None]:
    """Join the workers' cluster for the block, so that a command or a shell can call its servers.

    ::

        with otpy.django.connected():
            gen_server.call(Global("tickets"), "next", wait=True)

    The node runs no children. In a worker, a job or a test, which have a node, this does nothing.
    """
    config: Any = apps.get_app_config("otpy")
    caller = current_or_none()
    is_in_cluster = caller is not None and caller.node.name != NO_NODE
    if is_in_cluster or config.worker.has_node or is_testing():
        yield
        return
    options: dict[str, Any] = read_settings().node | {"port": 0}  # the port belongs to a worker
    with asgi.worker_node(**options)() as node, node.attached():
        yield
