"""Erlang and Elixir nodes beside otpy's own, for ``start_node(..., beam=Beam(...))``.

The node speaks Erlang's own distribution protocol, as a hidden node. A process of a BEAM node is
reached by its pid or by ``At(name, node)``, with the same functions as any other::

    with start_node("py@127.0.0.1", beam=Beam(cookie="secret")) as node, node.attached():
        gen_server.call(At("counter", "ex@127.0.0.1"), Atom("next"))
"""

from otpy.beam import _typed_requests as _typed_requests  # lets servers use ``tagged``
from otpy.beam import global_ as global_
from otpy.beam import pg as pg
from otpy.beam._machines.classes import struct, tagged
from otpy.beam._options import Beam
from otpy.beam._tls import Tls
from otpy.terms.atom import Atom, charlist, elixir, to_bytes

__all__ = [
    "Atom",
    "Beam",
    "Tls",
    "charlist",
    "elixir",
    "global_",
    "pg",
    "struct",
    "tagged",
    "to_bytes",
]
