"""A caller learns why its server has failed."""

import gc
import weakref

import pytest

from otpy import CallExit, GenServer, GenStatem, Reply, StartError, aio, gen_server, gen_statem
from otpy.testing import eventually
from tests.logs import quiet_log  # noqa: F401 - a fixture

pytestmark = pytest.mark.usefixtures("node")


class Shop(GenServer):
    def handle_call(self, request, from_, state):
        match request:
            case "get":
                return Reply(state)
            case "tuple":
                return ("reply", 1, state)
            case "buy":
                raise KeyError("no such item")


class GreenShop(Shop, green=True):
    pass


class AsyncShop(Shop):
    async def handle_call(self, request, from_, state):
        return super().handle_call(request, from_, state)


SHOPS = pytest.mark.parametrize("shop", [Shop, GreenShop, AsyncShop])


@SHOPS
def test_a_request_without_a_case_is_explained(shop, caplog):
    with pytest.raises(CallExit, match="handle_call returned None, so no case matches") as failed:
        gen_server.call(gen_server.start(shop, 0), "gte")
    assert failed.value.reason == ("bad_return_value", None)
    assert "no case matches this request" in caplog.text


def test_a_result_of_a_wrong_shape_is_explained():
    with pytest.raises(CallExit, match=r"returned \('reply', 1, 0\), but handle_call must return"):
        gen_server.call(gen_server.start(Shop, 0), "tuple")


def test_an_event_without_a_case_is_explained():
    class Door(GenStatem, callback_mode="handle_event_function"):
        def init(self, data):
            return gen_statem.Ok("open", data)

        def handle_event(self, kind, request, state, data):
            return None

    with pytest.raises(CallExit, match="no case matches the event"):
        gen_statem.call(gen_statem.start(Door, 0), "knock")


@SHOPS
@pytest.mark.parametrize("wait", [False, True])
def test_the_exception_of_the_server_is_the_cause(shop, wait):
    with pytest.raises(CallExit) as failed:
        gen_server.call(gen_server.start(shop, 0), "buy", wait=wait)
    assert type(failed.value.__cause__) is KeyError


@pytest.mark.asyncio
async def test_a_coroutine_gets_the_cause():
    pid = await aio.start(Shop, 0)
    with pytest.raises(CallExit) as failed:
        await aio.call(pid, "buy")
    assert type(failed.value.__cause__) is KeyError


def test_the_exception_of_init_is_the_cause_of_a_failed_start():
    class Broken(GenServer):
        def init(self, arg):
            raise ConnectionError("the database is away")

    with pytest.raises(StartError) as failed:
        gen_server.start(Broken, None)
    assert type(failed.value.__cause__) is ConnectionError


@pytest.mark.usefixtures("quiet_log")  # a log record has the exception, too
def test_the_reason_does_not_keep_the_state_alive():
    class State:
        pass

    state = State()
    gone, pid = weakref.ref(state), gen_server.start(GreenShop, state)
    del state
    try:
        gen_server.call(pid, "buy")
    except CallExit as error:
        reason = error.reason
    eventually(lambda: gc.collect() is not None and gone() is None)
    assert reason.type == "KeyError"
