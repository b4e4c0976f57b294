"""A request that fails leaves nothing in memory: no argument, no caller's variable, no old state.

The garbage collector is off, because after ``gc.freeze()`` it would not free a cycle either.
"""

import gc
import weakref
from dataclasses import dataclass

import pytest

from otpy import (
    At,
    CallExit,
    GenServer,
    NoReply,
    Ok,
    Reply,
    erpc,
    gen_server,
    horde,
    pg,
    process,
    supervisor,
    task,
)
from otpy._runtime.source_lines import MAX_RAISES
from otpy._system.gil import IS_FREE_THREADED
from otpy.testing import eventually
from tests.across.endurance import failures
from tests.across.endurance.failures import (
    KINDS,
    PARCELS,
    WAYS,
    Parcel,
    Shop,
    SoldOut,
    attempt,
    attempt_async,
    parcels_left,
)
from tests.helpers.nodes import cluster as cluster

pytestmark = pytest.mark.usefixtures("quiet_log")  # pytest would keep the records' exceptions

NAME = "shop"
TIMEOUT = 30.0
# A future of Pykka keeps its error, whose traceback has the future. Only the collector frees them.
WITH_FUTURES = ("actor", "called_actor", "proxy")
WITHOUT_ERRORS = (failures.cast_and_call, failures.send_request)  # they raise nothing in the caller


@pytest.fixture(autouse=True)
def without_collector():
    PARCELS.clear()
    gc.disable()
    yield
    gc.enable()


def soon(is_freed, needs_collector=False):
    """Wait for a condition. Without the GIL, an idle thread's objects need the collector, too."""

    def check():
        if needs_collector or IS_FREE_THREADED:
            gc.collect()
        return is_freed()

    eventually(check, timeout=TIMEOUT)


def from_thread(*request):
    return attempt(*request)


def from_green_process(*request):
    return task.await_(task.async_(attempt, *request, green=True), None)


def from_coroutine(*request):
    return task.await_(task.async_(attempt_async, *request), None)


def start(kind, folder):
    children = [pg.child_spec(), KINDS[kind].child(NAME, folder)]
    return supervisor.start_link(children, max_restarts=1000)


def fail(caller, kind, name, way):
    """Let a request fail, between two that succeed. A server may keep its latest request."""
    send = KINDS[kind].send
    eventually(lambda: caller(send, name, None) is None, timeout=TIMEOUT)
    eventually(lambda: caller(send, name, way) or send in WITHOUT_ERRORS, timeout=TIMEOUT)
    soon(lambda: caller(send, name, None) is None and not parcels_left(), kind in WITH_FUTURES)


@pytest.mark.always
@pytest.mark.parametrize("kind", KINDS)
def test_failed_requests_are_freed(kind, node, tmp_path):
    tree = start(kind, tmp_path)
    for way in WAYS:
        fail(from_coroutine if way == "cancelled" else from_thread, kind, NAME, way)
    supervisor.stop(tree)


@pytest.mark.parametrize("caller", [from_green_process, from_coroutine])
@pytest.mark.parametrize("kind", KINDS)
def test_failed_requests_of_other_callers_are_freed(kind, caller, node, tmp_path):
    tree = start(kind, tmp_path)
    for way in ("refused", "crashed", "timed_out"):
        fail(caller, kind, NAME, way)
    supervisor.stop(tree)


@pytest.mark.parametrize("kind", failures.ON_ANY_NODE)
def test_failed_requests_from_another_node_are_freed(kind, cluster, tmp_path):
    here, there = cluster.start("ab").nodes.values()

    def from_there(*request):
        return erpc.call(there.name, send_from_there, kind, *request[1:])

    with here.attached():
        tree = start(kind, tmp_path)
        for way in WAYS:
            fail(from_there, kind, At(NAME, here.name), way)
        supervisor.stop(tree)


def send_from_there(kind, name, way):
    caller = from_coroutine if way == "cancelled" else from_thread
    return caller(KINDS[kind].send, name, way)


class IsolatedShop(Shop, isolated=True):
    def init(self, arg):
        gc.disable()
        return Ok([])


class AsyncIsolatedShop(IsolatedShop, failures.AsyncShop): ...


@pytest.mark.parametrize("send", [failures.call, failures.cast_and_call])
@pytest.mark.parametrize("kind", [IsolatedShop, AsyncIsolatedShop])
def test_an_isolated_server_frees_what_it_has_refused(kind, send, node):
    shop = gen_server.start_link(kind, None)
    attempt(send, shop, "refused")
    eventually(lambda: gen_server.call(shop, Shop.take(Parcel())) == 0, timeout=TIMEOUT)
    gen_server.stop(shop)


@pytest.mark.parametrize("caller", [from_thread, from_coroutine])
def test_a_request_to_a_missing_server_is_freed(caller, node):
    assert caller(failures.call, "nobody", "refused") is CallExit
    soon(lambda: not parcels_left())


@dataclass
class Stock:
    count: int = 0


class Warehouse(Shop):
    stock = None

    def init(self, key):
        return Ok(Stock())

    @gen_server.request(raises=SoldOut)
    def take(self, stock, parcel):
        Warehouse.stock = weakref.ref(stock)
        raise SoldOut


def test_an_idle_durable_server_frees_its_state_after_a_refusal(node, tmp_path):
    store = f"sqlite:///{tmp_path}/keys.db"
    tree = supervisor.start_link([horde.child_spec(name=NAME, store=store, idle_timeout=0.05)])
    with pytest.raises(SoldOut):
        horde.call(NAME, (Warehouse, 1), Warehouse.take(None))
    soon(lambda: Warehouse.stock() is None)
    supervisor.stop(tree)


def test_the_collector_frees_a_cycle_through_a_result(node):
    class Tangled(GenServer):
        def handle_call(self, parcel, from_, state):
            try:
                parcel.open(state)
            except SoldOut as error:
                result = Reply(error)
                return result  # noqa: RET504
            return Reply(None)

    server = gen_server.start_link(Tangled, [])
    for way in ("refused", None):
        gen_server.call(server, Parcel(way))
    soon(lambda: not parcels_left(), needs_collector=True)


# One exception object that is raised again and again.


class Repeater(GenServer):
    @gen_server.request(raises=SoldOut)
    def refuse(self, error, parcel):
        raise error

    @gen_server.request
    def answer_with_error(self, error, parcel):
        gen_server.reply_error(gen_server.caller(), error)
        return NoReply()

    @gen_server.request
    def crash(self, error, parcel):
        raise error

    @gen_server.request(raises=SoldOut)
    def pass_on(self, shop, parcel):
        return gen_server.call(shop, Shop.take(parcel))


class AsyncRepeater(Repeater):
    @gen_server.request(raises=SoldOut)
    async def refuse(self, error, parcel):
        raise error


@pytest.mark.parametrize("method", ["refuse", "answer_with_error", "crash"])
@pytest.mark.parametrize("kind", [Repeater, AsyncRepeater])
def test_a_constant_exception_keeps_only_the_latest_requests(kind, method, node):
    error = SoldOut()
    for _ in range(3 * MAX_RAISES):
        server = gen_server.start(kind, error)
        with pytest.raises((SoldOut, CallExit)):
            gen_server.call(server, getattr(Repeater, method)(Parcel("refused")))
        process.exit(server, "kill")
    soon(lambda: parcels_left() <= MAX_RAISES + 1)


def test_an_error_that_passes_through_two_servers_shows_where_it_was_raised(node):
    outer = gen_server.start_link(Repeater, gen_server.start_link(Shop, None))
    with pytest.raises(SoldOut) as raised:
        gen_server.call(outer, Repeater.pass_on(Parcel("refused")))
    assert raised.traceback[-1].name == "open"
    assert raised.traceback[-1].locals["self"].way == "refused"
