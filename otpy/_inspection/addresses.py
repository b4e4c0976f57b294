"""List the addresses of all nodes, so that a command needs to know only one of them."""

from typing import Any

from otpy._distribution.mesh import Mesh
from otpy._runtime.node import Node


def addresses(node: Node) -> dict[str, Any]:
    """Return the address of each node that this one sees: ``tcp://host:port``."""
    mesh = node.router
    if not isinstance(mesh, Mesh):
        return {"addresses": {}}
    known = {name: mesh.connections.get(name) for name in node.connections.visible()}
    return {"addresses": {name: one.address for name, one in known.items() if one is not None}}
