"""``aio.Node``, whose functions take the node: ``await aio.Node.stop(node)``."""

from otpy._runtime import node
from otpy.aio import _functions, _wrap


class NodeFunctions:
    """The methods of ``otpy.Node`` that wait, for coroutines."""

    stop = _wrap.on_thread(node.Node.stop)
    """Stop the node; return the pids of the processes whose bodies still run."""
    wait = _functions.wait_for_node
    """Wait until the node has stopped; return the reason, or None after ``timeout`` seconds."""


Node = NodeFunctions  # under another name, so that tools do not take it for ``otpy.Node``

__all__ = ["Node"]
_wrap.export(globals())
