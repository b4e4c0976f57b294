"""Erlang and Elixir nodes beside otpy's own, for ``start_node(..., beam=Beam(...))``.

The node speaks Erlang's own distribution protocol, as a hidden node. A process of a BEAM node is
reached by its pid or by ``At(name, node)``, with the same functions as any other::

    with start_node("py@127.0.0.1", beam=Beam(cookie="secret")) as node, node.attached():
        gen_server.call(At("counter", "ex@127.0.0.1"), Atom("next"))

**Values.** A binary always arrives as a ``str``, whatever its bytes, so a type never depends on the
data. ``:undefined`` is ``Atom("undefined")``, not None. A member of an enum is sent as its value,
so use ``Atom("red")`` as the value for ``:red``. A map with keys that are equal only in Python,
such as 1 and 1.0, arrives as a tuple of pairs. Funs, ports and bit strings arrive as opaque objects
that can be sent back. So do the native records of OTP 29, with ``module``, ``name``, ``fields`` and
``values``; an older node cannot be sent one.

**Exit reasons.** "normal", "shutdown", "kill", "killed", "noproc", "noconnection" and "timeout" are
atoms on the other side, and any other ``str`` is a binary. A Python exception arrives there as a
``RuntimeError`` with Python's frames, and an Elixir exception here as
``Crash("Elixir.ArgumentError", message)``. A reason that is too large or too deeply nested arrives
as ``("unreadable", why)``.

**Connections.** ``node.list_("hidden")`` lists the BEAM nodes, and
``node.monitor_nodes(True, node_type="hidden")`` reports when they come and go. otpy looks for a
node's name first in its own cluster, and then in EPMD, Erlang's directory of nodes. ``start_node``
raises ``NodeError`` if no EPMD is running. If EPMD restarts, the node registers again within a
second or two.

Long messages travel in fragments with short ones between them, so a call waits behind another
process's long message only while Python decodes the long message. A message that cannot be read is
dropped and logged. The connection ends only if the part of a frame that says where it goes is
damaged. Busy Python code never blocks a BEAM node, because the node's I/O thread reads the
connections.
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
__dir__ = __all__.copy  # ``dir()`` lists only the public names
