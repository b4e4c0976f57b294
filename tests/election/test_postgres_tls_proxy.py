"""A proxy may send TLS records of 16 kB, of which libpq reads only a part at a time.

The newest libpq reads the rest by itself, so the client uses the library of the system.
"""

import ctypes.util
import os
import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.helpers import needs
from tests.helpers.servers.certificates import certificate

PATIENCE = 60.0  # seconds
READY_FOR_QUERY = b"Z\0\0\0\5"
CLIENT = """
import sys, time
from otpy._stores.owner import without_node
from otpy._stores.postgres_driver import database_of

query = "SELECT repeat('x', 5800) FROM generate_series(1, 5)"
with without_node({}):
    database = database_of(sys.argv[1])
    until = time.monotonic() + 30
    connection = database.connected(until)
    connection.until = until
    if sys.argv[2] == "cursor":
        print(len(connection.execute(query).fetchall()))
    else:
        print(len(connection.ask(query, {}, until)[0]))
    database.close()
"""


def notice(size):
    body = b"SNOTICE\0M" + b"x" * size + b"\0\0"
    return b"N" + (len(body) + 4).to_bytes(4) + body


def relay(listener, context, port, greeting):
    """Serve one client. Send each answer whole, and so in records of the largest size."""
    plain, _ = listener.accept()
    plain.recv(8)  # the request for TLS
    plain.send(b"S")
    with (
        context.wrap_socket(plain, server_side=True) as client,
        socket.create_connection(("127.0.0.1", port), PATIENCE) as server,
    ):
        while request := client.recv(2**16):
            server.sendall(request)
            answer = b""
            while answer[-6:-1] != READY_FOR_QUERY:
                if not (part := server.recv(2**16)):
                    return
                answer += part
            client.sendall(answer[:-6] + greeting + answer[-6:])
            greeting = b""


@pytest.mark.parametrize("reader", ["greeting", "query", "cursor"])
def test_an_answer_in_large_records_is_read_to_its_end(database_servers, tmp_path, reader):
    needs.server(None if ctypes.util.find_library("pq") else "the system has no libpq")
    postgres = database_servers("postgres")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate(tmp_path))
    greeting = notice(5800) * 5 if reader == "greeting" else b""
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(PATIENCE)
        pool.submit(relay, listener, context, postgres.port, greeting)
        port = listener.getsockname()[1]
        url = f"host=127.0.0.1 port={port} user=postgres sslmode=require gssencmode=disable"
        command = [sys.executable, "-c", CLIENT, url, reader]
        variables = os.environ | {"PSYCOPG_IMPL": "python"}
        assert int(subprocess.check_output(command, env=variables, timeout=PATIENCE)) == 5
