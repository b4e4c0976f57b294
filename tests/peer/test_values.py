"""What goes between a program and its children, and what happens to a value that cannot."""

import pickle
import sys
import threading
from fractions import Fraction
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Generic, TypeVar

import pytest

from otpy import (
    CallExit,
    Down,
    NotSendable,
    RemoteError,
    Via,
    gen_server,
    peer,
    pool,
    process,
    registry,
    self_pid,
    start_node,
)
from otpy._behaviours.results import UNSET
from otpy._distribution.codec import DecodeError, decode, encode
from otpy._distribution.codec.format import DATA, write
from otpy.ets import ANY
from otpy.peer._wire import Packed, pack
from otpy.terms.atom import Atom
from tests.peer import copied
from tests.peer.copied import Counter, Guarded, Plain, Unreadable, same
from tests.peer.servers import Server, ask, unsendable

pytestmark = pytest.mark.usefixtures("forks")
T = TypeVar("T")


@pytest.fixture
def server(forks):
    return gen_server.start_link(Server, None)


def test_values_arrive_equal_and_with_their_classes(server):
    assert gen_server.call(server, Guarded(1), 60) == Guarded(1)  # the child lacks its module
    values = [Path("a"), range(3), Fraction(1, 3), Plain([1]), Plain.static, -(2**70)]
    values += [self_pid(), process.make_ref(), Atom("ok"), ANY, UNSET, Via(registry, ("a", 1))]
    values += [Guarded(Plain(1)), copied.Wrapper("a"), copied.Slotted(1), copied.Cents(2)]
    values += [copied.Options(depth=1), copied.Mark.MISSING, MappingProxyType({1: 2})]
    values += [bytes(200_000), bytearray(200_000), [Guarded(Plain(n)) for n in range(20)]]
    for value in (*values, values):
        back = ask(server, same, value)
        assert (back, type(back)) == (value, type(value))


def test_an_attribute_that_cannot_travel_is_refused_except_in_an_exception(server):
    value, error = Guarded(1), copied.TooLow(1, best=2)
    for one in (value, error):
        one.model, one.inner = Plain(1), Guarded(2)
    error.mutex = threading.Lock()
    for back in ask(server, same, (value, error)):
        assert (back.model, back.inner, hasattr(back, "mutex")) == (Plain(1), Guarded(2), False)
    value.mutex = threading.Lock()
    with pytest.raises(NotSendable, match=r"\.mutex.*cached_property"):
        ask(server, same, value)


def test_shared_objects_and_circles_are_kept(server):
    circle = Plain(None)
    circle.held = [circle, circle]
    back = ask(server, same, circle)
    assert back.held[0] is back.held[1] is back


def test_an_exception_arrives_whatever_its_constructor_takes(server):
    errors = [copied.TooLow(1, best=2), copied.NoScan("a.png"), OSError(2, "gone", "a")]
    errors += [UnicodeDecodeError("utf-8", b"a", 0, 1, "no"), ExceptionGroup("all", errors[:1])]
    for error in errors:
        back = ask(server, same, error)
        assert (type(back), str(back), vars(back)) == (type(error), str(error), vars(error))


def test_a_generic_model_keeps_its_arguments(monkeypatch):
    class Page(pytest.importorskip("pydantic").BaseModel, Generic[T]):
        __qualname__ = "Page"
        items: list[T]

    monkeypatch.setitem(globals(), "Page", Page)
    assert type(pack(Plain(Page[int](items=[1]))).open().held) is Page[int]


@pytest.mark.parametrize("size", [0, 4, 600_000])
def test_every_array_arrives_as_a_writable_copy(size):
    numpy = pytest.importorskip("numpy")
    plain, fixed = numpy.arange(size), numpy.frombuffer(bytes(8 * size))
    for array in (plain, fixed, plain[::2], plain.astype("M8[s]"), plain.astype(">i4")):
        back = pack(array).open()
        assert back.flags.writeable
        assert back.dtype == array.dtype
        assert (back == array).all()
        assert not numpy.shares_memory(back, array)


def test_a_refusal_names_the_part_that_pickle_refuses():
    with pytest.raises(NotSendable, match=r"message\[20\]\['a'\]: a .*Plain .*lock"):
        pack([*map(Plain, range(20)), {"a": Plain(threading.Lock())}])


def test_a_handle_is_not_copied():
    with pytest.raises(NotSendable, match="would not follow"):
        pack(Plain(gen_server.reqids_new()))


@pytest.mark.parametrize("start", [gen_server.start_link, partial(pool.start_link, size=1)])
def test_what_cannot_be_sent_or_read_fails_only_its_call(start):
    server = start(Counter, 0)
    ways = ("reply", "continue", "later")
    requests = [(way, make) for way in ways for make in (unsendable, Unreadable)]
    for request in (*requests, Unreadable()):
        with pytest.raises(CallExit) as failed:
            gen_server.call(server, request, 60)
        assert failed.value.reason[0] == "not_sendable"
    gen_server.cast(server, Unreadable())
    assert gen_server.call(server, "count", 60) == len(requests)


def test_a_last_reply_that_cannot_be_sent_leaves_the_exit_reason():
    server = gen_server.start(Counter, 0)
    process.monitor(server)
    with pytest.raises(CallExit, match="not_sendable"):
        gen_server.call(server, ("stop", unsendable), 60)
    assert process.receive(Down, timeout=60).reason == "normal"


def test_the_parent_imports_the_module_of_a_reply(server, tmp_path, monkeypatch):
    (tmp_path / "only_in_the_child.py").write_text("class Thing: pass")
    with pytest.raises(CallExit, match="No module named"):
        ask(server, copied.make_in, str(tmp_path))
    monkeypatch.syspath_prepend(tmp_path)
    thing = ask(server, copied.make_in, str(tmp_path))
    assert type(thing) is sys.modules.pop("only_in_the_child").Thing


@pytest.mark.parametrize("what", ["reply", "message"])
def test_a_value_that_is_slow_to_read_delays_no_other_process(what):
    workers, me = pool.start_link(Server, size=2), self_pid()
    copied.READING.clear()
    copied.MAY_READ.clear()

    def slow():
        if what == "reply":
            ask(workers, copied.Slow)
        else:
            process.send(pool.status(workers)["workers"][0], copied.Slow())
        process.send(me, True)

    process.spawn_link(slow, green=True)
    assert copied.READING.wait(60)
    process.spawn_link(lambda: process.send(me, ask(workers, same, "other")), green=True)
    assert process.receive(timeout=60) == "other"
    copied.MAY_READ.set()
    assert process.receive(timeout=60) is True


def test_the_codec_neither_writes_nor_makes_what_would_be_unpickled():
    with pytest.raises(NotSendable):
        encode(pack(Plain(1)))
    data = pickle.dumps(Plain(1), 5)
    with pytest.raises(DecodeError):
        decode(write([DATA, "otpy.peer._pickling:Pickle", data]))
    with pytest.raises(DecodeError):
        decode(encode(Packed(data))).open()


def test_a_peer_takes_pickles_only_from_its_own_node(tmp_path):
    options = {"cookie": "a cookie for this test alone", "directory": tmp_path}
    with start_node("a@127.0.0.1", **options) as a, start_node("b@127.0.0.1", **options) as b:
        with a.attached():
            pid = peer.start()
            assert peer.call(pid, same, Plain(1), timeout=60) == Plain(1)
        with b.attached():
            assert peer.call(pid, same, copied.Slotted(1), timeout=60) == copied.Slotted(1)
            with pytest.raises(NotSendable):
                peer.call(pid, same, Plain(1))
            with pytest.raises(RemoteError, match="not_sendable"):
                peer.call(pid, Plain, 1, timeout=60)
            request = ("call", Packed(pickle.dumps((same, ((True, "read"),), {}), 5)))
            assert gen_server.call(pid, request, 60)[0] is False


def test_a_pool_fits_models_on_data_frames_and_returns_them():
    pandas = pytest.importorskip("pandas")
    pytest.importorskip("sklearn")
    workers = pool.start_link(Server, size=2)
    sizes = pandas.DataFrame({"size": range(300_000), "town": "Lund"})
    frames = [sizes.assign(price=rate * sizes["size"]) for rate in (2, 3, 4)]
    asked = [gen_server.send_request(workers, (copied.fit, frame)) for frame in frames]
    models = [gen_server.receive_response(one)[1] for one in asked]
    flat = pandas.DataFrame({"size": [10]})
    assert [round(model.predict(flat)[0]) for model in models] == [20, 30, 40]
    back = ask(workers, same, frames[0])
    assert back.equals(frames[0])
    back.loc[0, "price"] = 1
    assert frames[0].loc[0, "price"] == 0
