"""A node that stops leaves no connection behind."""

import socket
from struct import pack

from otpy import At, process
from tests.beam.nodes import STEP_TIMEOUT, python


def test_a_node_that_stops_during_a_handshake_closes_the_connection(epmd):
    """Otherwise the BEAM takes the connection for one that is up, and for the next node's."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        registration = socket.create_connection(("127.0.0.1", epmd.port))
        name = b"slow"
        port = server.getsockname()[1]
        request = pack(">BHBBHHH", 120, port, 72, 0, 6, 5, len(name)) + name + b"\0\0"
        registration.sendall(len(request).to_bytes(2, "big") + request)
        assert registration.recv(100)[:2] == b"\x76\0"  # accepted
        with registration, python(epmd) as node, node.attached():
            process.send(At("counter", "slow@127.0.0.1"), "hello")
            server.settimeout(STEP_TIMEOUT)
            there, _ = server.accept()
            there.settimeout(STEP_TIMEOUT)
            assert there.recv(1000)  # the node has introduced itself, and waits
        with there:
            assert there.recv(1000) == b""
