"""How nodes learn for certain that the OS process of a peer has ended.

A closed connection or a refused port proves nothing, because a firewall causes both. Rules:

1. A node names its OS process in its hello. The peers on the same host have the kernel watch it.
2. A peer that sees the exit tells all its own peers, in an E frame. The frame names the incarnation
   of the node, so a late frame cannot concern a successor with the same name.
3. Each node that learns of the exit first reads the rest of its session with the ended node, and
   then reports ``NodeExited``.

A report may be lost, so code that uses it also needs a timeout. Everything runs on the I/O thread.
"""

from functools import partial
from typing import TYPE_CHECKING

from otpy._distribution import handshake
from otpy._distribution.connection import LOG, Connection
from otpy.terms.pid import Creation

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh

# A session can outlive the peer's OS process, because a forked child keeps the peer's sockets open.
# Such a session is closed after ``SILENT_STEPS`` checks in a row find no new frame. Counting checks
# instead of time keeps a stall of this node from being mistaken for silence.
SILENCE_STEP = 0.05  # seconds between two checks
SILENT_STEPS = 6


class Exits:
    def __init__(self, mesh: "Mesh") -> None:
        self.mesh = mesh
        self.kernel = mesh.wire.exit_watch

    def on_hello(self, hello: handshake.Hello) -> None:
        if not (self.mesh.hidden or hello.hidden):
            self.kernel.watch(hello.name, hello.os_process, partial(self.announce, hello.creation))

    def announce(self, ended: Creation) -> None:
        """Handle an exit that the local kernel has reported, and notify the other peers."""
        frame = handshake.frame(b"E", handshake.Exited(ended.node, ended.started, ended.bits))
        for peer in list(self.mesh.connected.values()):
            if peer.in_creation != ended:
                peer.control(frame)
        self._learn(ended)

    def on_frame(self, data: bytes) -> None:
        """Handle an E frame, without its first byte."""
        heard = handshake.read(data, handshake.Exited)
        self._learn(Creation(heard.started, heard.name, heard.bits))

    def _learn(self, ended: Creation) -> None:
        connection = self.mesh.connections.get(ended.node)
        if connection is not None and connection.exited != ended:
            connection.exited = ended
            self._finish_session(connection, ended, None, 0)

    def _finish_session(
        self, connection: Connection, ended: Creation, heard: float | None, silent_steps: int
    ) -> None:
        """Report an exit once the session with that node has closed or fallen silent."""
        session = connection.session
        if session is not None and connection.in_creation == ended:
            silent_steps = silent_steps + 1 if session.heard == heard else 0
            if silent_steps < SILENT_STEPS:
                step = partial(self._finish_session, connection, ended, session.heard, silent_steps)
                self.mesh.wire.later(SILENCE_STEP, step)
                return
            connection.closed("")
        has_said_goodbye = ended.node in self.mesh.dialing.left
        if not has_said_goodbye:
            LOG.info("%s: the OS process of %s has ended", self.mesh.node.name, ended.node)
        self.mesh.node.connections.has_exited(ended)
