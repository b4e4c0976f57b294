"""The application of the guide to FastAPI, and otpy's advice on ``asyncio.start_server``."""

import asyncio
import re
import socket
from contextlib import closing

from otpy import GenServer, Ok, gen_server, process, self_pid, task
from tests.across.docs.terminal import run_pytest
from tests.helpers.paths import DOCS
from tests.helpers.programs import TIMEOUT

PAGE = (DOCS / "from-asyncio.md").read_text()
APP = "\n".join(re.findall(r"```python (?:uvicorn|continued)\n(.*?)```", PAGE, re.DOTALL))
FURTHER_TEST = """
from otpy import aio

@app.get("/nobody")
async def nobody():
    await aio.call("nobody", "hello")

def test_a_failed_call_gives_a_503_in_a_healthy_worker():
    with TestClient(app) as client:
        assert client.get("/nobody").status_code == 503
        assert client.get("/health").json() == "ok"
"""


def test_the_test_of_the_application_passes(tmp_path, own_cluster):
    test = re.search(r"(?s)# test_app.py\n(.*?)```", PAGE)[1]
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "test_app.py").write_text(test + FURTHER_TEST)
    assert "2 passed" in run_pytest(env=own_cluster)


async def greet(reader, writer):
    with closing(writer):
        writer.write(b"!")
        await reader.read()


class Gateway(GenServer):
    async def init(self, listener):
        me = self_pid()

        def pass_on(reader, writer):
            gen_server.cast(me, Gateway.serve(reader, writer))

        return Ok(await asyncio.start_server(pass_on, sock=listener))

    @gen_server.request
    def serve(self, server, reader, writer):
        server.close()  # the test needs only one connection
        task.start_link(greet, reader, writer)


def test_a_connection_in_a_linked_task_ends_with_its_server(node):
    listener = socket.create_server(("127.0.0.1", 0))
    gateway = gen_server.start(Gateway, listener)
    with socket.create_connection(listener.getsockname(), TIMEOUT) as client:
        assert client.recv(1) == b"!"
        process.exit(gateway, "kill")
        assert client.recv(1) == b""
