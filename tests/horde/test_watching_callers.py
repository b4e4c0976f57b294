"""``horde.watch`` on a real node: bad input, coroutines, a web server, tools and scripts."""

import asyncio
import threading
import urllib.request
from contextlib import aclosing

import pytest

from otpy import (
    BadArgument,
    GenServer,
    GenStatem,
    NotRegistered,
    aio,
    gen_server,
    horde,
)
from otpy._inspection.details import details
from otpy.testing import eventually
from otpy.tools.look.finding import Short
from otpy.tools.look.inspect import described_process
from tests.helpers.paths import ROOT
from tests.horde.meters import AsyncMeter, Meter, ThreadMeter
from tests.horde.scripts import run_script

PATIENT = 60.0  # seconds
ANN = Meter, "ann"


class Other(GenServer):
    def init(self, key):
        return Meter.init(self, key)

    @gen_server.request(read_only=True)
    def count(self, reading):
        reading.count += 1
        return reading.count


class Machine(GenStatem):
    pass


@pytest.fixture
def carts(node, tmp_path):
    server = horde.dynamic_supervisor.start_link(name="carts", store=f"sqlite:///{tmp_path}/db")
    yield
    gen_server.stop(server)


def await_watchers(node, count, child=ANN):
    loop = node.procs[horde.call("carts", child, "pid")].server
    eventually(lambda: loop.count_watchers() == count, PATIENT)


@pytest.mark.parametrize("watch", [horde.watch, aio.horde.watch])
def test_bad_input_raises_before_the_loop_begins(carts, watch):
    for arguments, remedy in [
        ((ANN, Meter.add()), r"Meter.add may change.*read_only=True"),
        ((ANN, Other.count()), "not a request of Meter"),
        ((ANN, ("count",)), "read_only=True"),
        ((ANN, Meter.count), r"write Meter.count\(\)"),
        (("ann", Meter.count()), "is not a key"),
        (((Machine, 1), Meter.count()), "plain GenServer"),
        ((ANN, Meter.count(), -1), "timeout"),
    ]:
        with pytest.raises(BadArgument, match=remedy):
            watch("carts", *arguments)
    with pytest.raises(NotRegistered):
        watch("cards", ANN, Meter.count())


def test_a_key_cannot_watch_itself(carts):
    with pytest.raises(BadArgument, match="cannot watch itself"):
        horde.call("carts", ANN, Meter.watch_itself())


def test_a_read_that_changes_the_state_does_not_wake_itself_for_ever(node, carts):
    node.checks_read_only = False  # as in production
    with pytest.raises(BadArgument, match="changes the state"):
        list(horde.watch("carts", (Other, 1), Other.count(), PATIENT))


@pytest.mark.parametrize("cls", [Meter, ThreadMeter, AsyncMeter])
def test_a_handler_and_its_repeat_wait_for_the_outcome(carts, cls):
    async def pay():
        await aio.horde.call("carts", (cls, 1), Meter.pay(), request_id="once")
        async for label in aio.horde.watch("carts", (cls, 1), Meter.label(), PATIENT):
            if label != "paying":
                return label

    assert asyncio.run(pay()) == asyncio.run(pay()) == "paid"


def test_coroutines_need_no_threads_and_go_on_after_a_cancelled_wait(node, carts):
    async def main():
        watches = [aio.horde.watch("carts", ANN, Meter.count(), node=node) for _ in range(100)]
        threads = threading.active_count()
        assert await asyncio.gather(*map(anext, watches)) == [0] * 100
        waits = [asyncio.create_task(anext(one)) for one in watches]
        await aio.blocking(await_watchers, node, 100)
        assert threading.active_count() < threads + 20
        about = (await aio.blocking(details, node, "ann", False))["process"]
        assert ("watchers", "100") in described_process(about, Short([node.name]))
        for wait in waits:
            wait.cancel()
        await aio.blocking(await_watchers, node, 0)
        await aio.horde.call("carts", ANN, Meter.add())
        async with aclosing(watches[0]) as values:
            assert await anext(values) == 1
        assert await anext(values, "closed") == "closed"

    asyncio.run(main())


def test_a_client_that_leaves_a_stream_of_events_ends_its_watch(node, carts, caplog):
    uvicorn = pytest.importorskip("uvicorn")
    fastapi = pytest.importorskip("fastapi")
    app = fastapi.FastAPI()

    @app.get("/")
    async def events():
        counts = aio.horde.watch("carts", ANN, Meter.count(), node=node)
        return fastapi.responses.StreamingResponse(f"data: {x}\n\n" async for x in counts)

    server = uvicorn.Server(uvicorn.Config(app, port=0, log_config=None))
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        eventually(lambda: server.started, PATIENT)
        port = server.servers[0].sockets[0].getsockname()[1]
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=PATIENT) as stream:
            assert stream.read(9) == b"data: 0\n\n"
            horde.call("carts", ANN, Meter.add())
            assert stream.read(9) == b"data: 1\n\n"
            await_watchers(node, 1)
        await_watchers(node, 0)
    finally:
        server.should_exit = True
        thread.join()
    assert not [one for one in caplog.records if one.levelname == "ERROR"]


SCRIPT = """
import sys, threading
from otpy import Task, horde, supervisor
from tests.horde.meters import Meter

def follow():
    for _ in horde.watch("carts", (Meter, 1), Meter.count()):
        has_value.set()

has_value = threading.Event()
tree = supervisor.start_link([horde.child_spec(name="carts", store=sys.argv[1]), (Task, follow)])
has_value.wait()
"""


@pytest.mark.parametrize("end", ["", "supervisor.stop(tree)"])
def test_a_script_ends_quietly_while_it_watches(tmp_path, end):
    done = run_script(ROOT, "-c", SCRIPT + end, f"sqlite:///{tmp_path}/db", forked=False)
    assert (done.returncode, done.stderr) == (0, "")
