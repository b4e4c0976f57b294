"""Each item of Pykka's documentation, for plain Pykka and for references from pids and names."""

import asyncio
import gc
import operator
import threading
import weakref
from importlib.metadata import version

import pykka
import pytest
from pykka.messages import ProxyCall, ProxyGetAttr, ProxySetAttr

from otpy import process, pykka_child, supervisor
from otpy.testing import eventually
from tests.pykka_.actors import WAIT, Library, Overdue, awaited, crash

SUPERVISED = pytest.mark.parametrize("kind", ["pid", "name"])


@pytest.fixture(params=["plain", "pid", "name"])
def kind(request):
    return request.param


@pytest.fixture
def start(kind, start_supervised):
    tree = start_supervised(supervisor.ChildSpec("tree", (supervisor.start_link, ([],))))

    def start(actor_class=Library, name="library"):
        if kind == "plain":
            return actor_class.start()
        child = pykka_child(actor_class, name=name)
        child = supervisor.child_spec(child, id=name, restart="temporary")
        pid = supervisor.start_child(tree, child)
        return process.actor_ref(name if kind == "name" else pid)

    yield start
    pykka.ActorRegistry.stop_all(timeout=WAIT)


@pytest.fixture
def ref(start):
    return start()


@pytest.fixture(params=["ref.proxy()", "ActorProxy()"])
def proxy(request, ref):
    return ref.proxy() if request.param == "ref.proxy()" else pykka.ActorProxy(actor_ref=ref)


@pytest.fixture
def released():
    event = threading.Event()
    yield event
    event.set()


def end(ref, kind):
    """Stop an actor, and wait until its process has released the name."""
    assert ref.stop(timeout=WAIT) is True
    if kind != "plain":
        eventually(lambda: process.whereis("library") is None)


# ``ActorRef``.


def test_the_attributes_of_a_reference(ref):
    assert isinstance(ref, pykka.ActorRef)
    assert ref.actor_class is Library
    assert ref.actor_urn.startswith("urn:")
    assert ref.actor_inbox is ref.ask(lambda actor: actor.actor_inbox)
    assert ref.actor_stopped is ref.ask(lambda actor: actor.actor_stopped)
    assert ref.is_alive()
    assert repr(ref) == f"<ActorRef for {ref}>"


def test_messages_keep_their_order_behind_those_of_init(ref):
    assert ref.tell(1) is None
    second = ref.ask(2, block=False)
    assert ref.ask(3, timeout=WAIT) == ["opened", 1, 2, 3]
    assert isinstance(second, pykka.ThreadingFuture)
    assert second.get() == second.get() == ["opened", 1, 2]


def test_ask_times_out_and_the_answer_still_comes(ref, released):
    future = ref.ask(lambda actor: actor.hold(released), block=False)
    with pytest.raises(pykka.Timeout):
        future.get(timeout=0)
    with pytest.raises(pykka.Timeout):
        ref.ask("next", timeout=0.001)
    released.set()
    assert future.get(timeout=WAIT) == [1, 2, 3]


def test_ask_raises_the_exception_of_the_actor_which_goes_on(ref):
    with pytest.raises(Overdue, match="Emma") as raised:
        ref.ask(lambda actor: actor.lend("Emma"))
    assert raised.traceback[-1].name == "lend"
    assert ref.ask("next") == ["opened", "next"]


def test_the_messages_of_a_proxy_can_be_sent_directly(ref):
    assert ref.ask(ProxyCall(("add",), (2,), {"times": 2})) == 7
    ref.tell(ProxySetAttr(("shelf", "label"), "poems"))
    assert ref.ask(ProxyGetAttr(("shelf", "label"))) == "poems"


def test_stop_comes_after_earlier_messages_and_fails_later_ones(ref, released):
    stopped = ref.actor_stopped
    before = ref.proxy().hold(released)
    stops = [ref.stop(block=False), ref.stop(block=False)]
    after = ref.ask("late", block=False)
    with pytest.raises(pykka.Timeout):
        ref.stop(timeout=0.001)
    assert not stopped.is_set()
    released.set()
    assert pykka.get_all([before, *stops], timeout=WAIT) == [[1, 2, 3], True, True]
    assert stopped.is_set()
    with pytest.raises(pykka.ActorDeadError):
        after.get(timeout=WAIT)


def test_the_reference_of_a_dead_actor(ref, kind):
    end(ref, kind)
    assert not ref.is_alive()
    assert ref.actor_class is Library
    assert ref.actor_stopped.is_set()
    assert ref.actor_stopped.wait(0)
    assert ref.actor_inbox.empty()
    assert ref.stop() is False
    assert ref.stop(block=False).get() is False
    for use in (lambda: ref.tell(1), lambda: ref.ask(1), ref.proxy):
        with pytest.raises(pykka.ActorDeadError, match="not found"):
            use()
    with pytest.raises(pykka.ActorDeadError):
        pykka.ActorProxy(actor_ref=ref)


def test_a_dead_name_raises_at_once_where_pykka_returns_a_failed_future(ref, proxy, kind):
    end(ref, kind)
    for use in (lambda: ref.ask(1, block=False), proxy.add, lambda: proxy.books):
        if kind != "name":
            use = use().get
        with pytest.raises(pykka.ActorDeadError):
            use()
    for use in (proxy.add.defer, lambda: proxy.shelf, lambda: setattr(proxy, "books", 1)):
        with pytest.raises(pykka.ActorDeadError):
            use()
    assert not hasattr(proxy, "missing")


@pytest.mark.parametrize("hook", ["on_stop", "on_failure"])
def test_an_actor_is_dead_while_it_cleans_up(start, hook, released):
    entered = threading.Event()

    def clean_up(*_):
        entered.set()
        released.wait(WAIT)

    ref = start(type("Slow", (Library,), {hook: clean_up}))
    if hook == "on_stop":
        ref.stop(block=False)
    else:
        ref.proxy().lend.defer("Emma")
    assert entered.wait(WAIT)
    assert not ref.is_alive()
    assert ref.actor_stopped.is_set()
    assert ref.stop() is False
    with pytest.raises(pykka.ActorDeadError):
        ref.tell(1)
    released.set()


def test_an_exception_after_tell_ends_the_actor(ref):
    stopped = ref.actor_stopped
    ref.tell(crash)
    assert stopped.wait(WAIT)
    assert not ref.is_alive()


@pytest.mark.skipif(version("pykka") < "4.5", reason="Pykka's own reference keeps the actor")
def test_a_reference_does_not_keep_a_dead_actor_in_memory(ref, kind):
    actor = ref.ask(weakref.ref)
    assert ref.proxy().shelf.label.get() == "novels"
    end(ref, kind)
    eventually(lambda: gc.collect() >= 0 and actor() is None)


# ``ActorProxy`` and ``CallableProxy``.


def test_a_proxy_calls_methods(proxy, ref):
    assert isinstance(proxy, pykka.ActorProxy)
    assert isinstance(proxy.add, pykka.CallableProxy)
    assert proxy.actor_ref is ref
    assert proxy.add().get() == 4
    assert proxy.add(2, times=3).get() == 10
    assert proxy.add.defer(number=5) is None
    assert proxy.books.get() == 15
    assert proxy.stamp("Emma").get() == "Emma, stamped"


def test_a_proxy_raises_the_exceptions_of_methods_in_get(proxy):
    failed, wrong = proxy.lend("Emma"), proxy.add(1, 2, 3)
    with pytest.raises(Overdue):
        failed.get()
    with pytest.raises(TypeError):
        wrong.get()
    assert proxy.books.get() == 3


def test_a_proxy_reads_and_sets_attributes(proxy):
    before = proxy.books
    proxy.books = 0
    assert pykka.get_all([before, proxy.books, proxy.is_empty, proxy.town]) == [3, 0, True, "Bath"]
    with pytest.raises(AttributeError):
        proxy.is_empty = False


def test_a_proxy_finds_attributes_that_are_added_later(proxy, ref):
    with pytest.raises(AttributeError, match="has no attribute 'late'"):
        _ = proxy.late
    ref.ask(lambda actor: vars(actor).update(late=1, method=lambda: 2))
    assert (proxy.late.get(), proxy.method().get()) == (1, 2)


def test_a_proxy_hides_private_attributes(proxy):
    assert not hasattr(proxy, "_key")
    assert {"add", "books", "shelf", "town"} <= set(dir(proxy))
    assert "_key" not in dir(proxy)


def test_a_proxy_traverses_marked_attributes(proxy, ref):
    assert isinstance(proxy.shelf.row, pykka.ActorProxy)
    assert proxy.shelf.titles().get() == ["Emma", "Ulysses"]
    assert proxy.shelf.get(1).get() == "Ulysses"
    assert proxy.shelf.row.first().get() == "Emma"
    proxy.shelf.row.width = 60
    assert proxy.shelf.row.width.get() == 60
    assert proxy.cellar.thread().get() is ref.ask(lambda _: threading.current_thread())
    assert not hasattr(proxy.shelf, "missing")
    assert repr(proxy.shelf) == f"<ActorProxy for {ref}, attr_path=('shelf',)>"


def test_proxies_of_one_actor_and_attribute_are_equal(proxy, ref, start):
    own = ref.ask(lambda actor: actor.actor_ref.proxy())
    assert proxy == ref.proxy() == own == proxy
    assert len({proxy, ref.proxy(), own, proxy.shelf, own.shelf}) == 2
    assert proxy != start(name="other").proxy()
    assert proxy != ref


def test_a_proxy_stops_its_actor(proxy, ref):
    stopped = ref.actor_stopped
    proxy.stop()
    assert stopped.wait(WAIT)


def test_an_actor_may_keep_proxies_in_public_attributes(ref, start, caplog):
    other = start(name="other").proxy()
    ref.ask(lambda actor: vars(actor).update(other=other, me=ref.proxy()))
    assert ref.proxy().other.get().books.get() == 3
    assert "'me' is a proxy to itself" in caplog.text


# Futures.

COMBINED = {
    "plain": (lambda future: future, [1, 2, 3]),
    "map": (lambda future: future.map(sum), 6),
    "filter": (lambda future: future.filter(lambda x: x > 1), [2, 3]),
    "reduce": (lambda future: future.reduce(operator.add, 10), 16),
    "join": (lambda future: future.join(future.map(len)), [[1, 2, 3], 3]),
    "chain": (lambda future: future.filter(bool).map(sum).join().reduce(max), 6),
}


@pytest.mark.parametrize("name", COMBINED)
def test_futures_combine(ref, released, name):
    combine, expected = COMBINED[name]
    future = combine(ref.proxy().hold(released))
    with pytest.raises(pykka.Timeout):
        future.get(timeout=0)
    released.set()
    assert future.get(timeout=WAIT) == expected
    assert awaited(lambda: future, released) == expected
    with pytest.raises(Overdue):
        combine(ref.proxy().lend("Emma")).get()


def test_get_and_ask_may_block_in_a_coroutine(ref):
    async def main():
        proxy = ref.proxy()
        proxy.books = 5
        return proxy.add().get(), proxy.books.map(str).get(), ref.ask(1), ref.stop()

    assert asyncio.run(main()) == (6, "6", ["opened", 1], True)


@SUPERVISED
@pytest.mark.parametrize("name", COMBINED)
def test_await_lets_the_event_loop_go_on(ref, released, name):
    combine, expected = COMBINED[name]
    assert awaited(lambda: combine(ref.proxy().hold(released)), released) == expected
    with pytest.raises(Overdue):
        awaited(lambda: combine(ref.proxy().lend("Emma")), released)


@SUPERVISED
def test_awaiting_a_stop_lets_the_event_loop_go_on(ref, released):
    held = ref.proxy().hold(released)
    assert awaited(lambda: ref.stop(block=False), released) is True
    assert held.get() == [1, 2, 3]
    assert awaited(lambda: ref.stop(block=False), released) is False


@SUPERVISED
def test_awaiting_a_join_with_a_plain_actor_lets_the_event_loop_go_on(ref, released):
    plain = Library.start().proxy()
    joined = ref.proxy().books.join(plain.hold(released))
    assert awaited(lambda: joined, released) == [3, [1, 2, 3]]
    with pytest.raises(Overdue):
        awaited(lambda: ref.proxy().books.join(plain.lend("Emma")), released)


@SUPERVISED
def test_an_awaited_join_raises_without_waiting_for_later_futures(ref, released):
    proxy = ref.proxy()
    failed, held = proxy.lend("Emma"), proxy.hold(released)
    with pytest.raises(Overdue):
        awaited(lambda: failed.join(held), threading.Event())
    with pytest.raises(pykka.Timeout):
        held.get(timeout=0)
    released.set()


@SUPERVISED
def test_an_await_can_time_out_and_be_repeated(ref, released):
    future = ref.proxy().hold(released)

    async def main():
        for _ in range(3):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(future, 0.001)
        assert future._waiters == []
        released.set()
        return await asyncio.gather(future, future.map(len))

    assert asyncio.run(main()) == [[1, 2, 3], 3]
