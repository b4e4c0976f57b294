"""A singleton behind a web server's workers fails no request while they are all replaced."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from itertools import count

import pytest

from otpy.testing import eventually
from tests.helpers.os_processes import runs
from tests.helpers.ports import free_port
from tests.helpers.web_servers import serving

APP = """
import os
from otpy import GenServer, Global, Ok, Reply, aio, asgi, gen_server, process

class Orders(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("orders"))
    def init(self, arg):
        return Ok(None)
    def handle_call(self, number, from_, state):
        with open(os.environ["NOTES"], "a") as file:
            file.write(f"{number}\\n")
        process.sleep(float(os.environ["CALL_TIME"]))  # as a call to another process would
        return Reply(os.getpid())

async def order(scope, receive, send):
    if scope["type"] != "http":
        raise RuntimeError("no lifespan")
    holder = await aio.call(Global("orders"), int(scope["path"][1:]), 60.0, wait=True)
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b"%d" % holder})

app = asgi.Lifespan(order, [Orders], strategy="one_for_one", node="web")
"""
SERVERS = {
    "uvicorn": "uvicorn served:app --workers 2 --port {} --no-access-log "
    "--timeout-worker-healthcheck 60",
    "gunicorn": "gunicorn served:app -k uvicorn_worker.UvicornWorker -w 2 -b 127.0.0.1:{}",
}


class Clients:
    """Clients that never pause, each with a new connection for each request."""

    def __init__(self, port):
        self.port = port
        self.numbers = count()
        self.answers = {}
        self.holder = None
        self.stopped = threading.Event()

    def run(self):
        while not self.stopped.is_set():
            number = next(self.numbers)
            status, body = self.answers[number] = self.get(number)
            if status == 200:
                self.holder = int(body)

    def get(self, number):
        # A worker that stops closes the connections that it has not read yet, and a load balancer
        # tries again. If the request was handled after all, it is in the notes twice.
        for _ in range(5):
            try:
                with closing(HTTPConnection("127.0.0.1", self.port, timeout=90)) as connection:
                    connection.request("GET", f"/{number}")
                    response = connection.getresponse()
                    return response.status, response.read()
            except ConnectionError as error:
                failure = error
        return None, failure


@pytest.mark.parametrize(
    ("clients", "deploys", "call_time"),
    [
        (3, 1, 0.03),
        pytest.param(3, 1, 0.002, marks=pytest.mark.full_run),
        pytest.param(50, 5, 0.002, marks=pytest.mark.long, id="long"),
    ],
)
@pytest.mark.parametrize("name", SERVERS)
def test_no_request_fails_or_is_doubled(name, clients, deploys, call_time, tmp_path):
    """Longer calls cost less CPU time, and still keep the singleton busy all the time."""
    (tmp_path / "served.py").write_text(APP)
    log, traffic = tmp_path / "log", Clients(free_port())
    command = SERVERS[name].format(traffic.port).split()

    def started():
        return log.read_text().count("Application startup complete")

    def deploy():
        old, before = eventually(lambda: traffic.holder, 60.0), started()
        server.send_signal(signal.SIGHUP)
        eventually(lambda: started() == before + 2 and not runs(old), 120.0)
        eventually(lambda: traffic.holder != old, 60.0)

    with serving(command, tmp_path, CALL_TIME=call_time) as server:
        eventually(lambda: started() == 2, 120.0)
        with ThreadPoolExecutor(clients) as pool:
            running = [pool.submit(traffic.run) for _ in range(clients)]
            try:
                for _ in range(deploys):
                    deploy()
            finally:
                traffic.stopped.set()
        assert [one.result() for one in running] == [None] * clients
    failed = [answer for answer in traffic.answers.values() if answer[0] != 200]
    assert failed == [], log.read_text()
    assert sorted(map(int, (tmp_path / "notes").read_text().split())) == sorted(traffic.answers)
