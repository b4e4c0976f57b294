"""The web server of which a node's OS process is a worker."""

import multiprocessing
import os
import socket
import sys
from typing import Any

from otpy._runtime.node import Node


def server_id() -> str | None:
    """Return a string that the workers of one server have in common; None outside a worker."""
    parent = multiprocessing.parent_process()  # uvicorn, hypercorn and granian
    if parent is None and not os.environ.get("SERVER_SOFTWARE", "").startswith("gunicorn"):
        return None
    # Containers may have the same host name and process ids.
    return repr((socket.gethostname(), os.getppid() if parent is None else parent.pid, sys.argv))


def web_server(node: Node, server: str) -> dict[str, Any]:
    return {"is_worker": server == server_id()}
