"""A node for a command or a shell, in the cluster of the workers."""

from collections.abc import Generator
from contextlib import contextmanager

from otpy._runtime._current import current_or_none
from otpy._runtime._default import offer_default_node
from otpy.django._settings import is_testing, read_settings
from otpy.terms.names import NO_NODE
from otpy.wsgi._worker import WORKER


@contextmanager
def connected() -> Generator[None]:
    """Join the workers' cluster for a block, so that a command or a shell can call your servers.

    ::

        with otpy.django.connected():
            gen_server.call(Global("tickets"), Tickets.next_number(), wait=True)

    The block starts a node, but none of your children. In a web worker, a job or a test, you
    already have a node, so the block does nothing.
    """
    caller, settings = current_or_none(), read_settings()
    is_in_cluster = caller is not None and caller.node.name != NO_NODE
    if is_in_cluster or WORKER.host is not None or is_testing() or not settings.node:
        yield
        return
    with settings.start_script() as node, node.attached():
        offer_default_node(node)
        yield
