"""References and proxies from a name, while their actor restarts."""

import gc
import operator
import threading
from concurrent.futures import ThreadPoolExecutor

import pykka
import pytest

from otpy import Pid, gen_server, process, pykka_child, supervisor
from otpy._pykka import ActorServer
from otpy._runtime.actor_refs._futures import AwaitableFuture
from otpy.testing import eventually
from tests.pykka_.actors import WAIT, Library, Overdue, awaited, crash


class Restarts:
    """A supervised library, whose ``__init__`` the test can hold before it sets its attributes."""

    def __init__(self, start_supervised):
        self.entered, self.released = threading.Event(), threading.Event()
        self.released.set()
        self.failures = 0
        child = pykka_child(Library, self._in_init, name="library")
        start = (lambda: supervisor.start_link([child], max_restarts=1000), ())
        self.tree = start_supervised(supervisor.ChildSpec("tree", start))

    def _in_init(self):
        self.entered.set()
        assert self.released.wait(WAIT)
        if self.failures:
            self.failures -= 1
            raise OSError("the device is busy")

    def begin(self):
        self.entered.clear()
        self.released.clear()
        process.send("library", crash)
        assert self.entered.wait(WAIT)

    def finish(self):
        self.released.set()
        supervisor.which_children(self.tree)  # the supervisor answers once the start is over

    def restart(self):
        self.begin()
        self.finish()


@pytest.fixture
def library(start_supervised):
    made = Restarts(start_supervised)
    yield made
    made.released.set()


@pytest.fixture(params=["old proxy", "old reference", "new reference", "pid"])
def proxy(request, library):
    """A proxy of an actor that is in the ``__init__`` of its restart."""
    ref = process.actor_ref("library")
    old = ref.proxy() if request.param == "old proxy" else None
    library.begin()
    gc.collect()
    if request.param == "pid":
        return process.actor_ref(process.whereis("library")).proxy()
    return (
        old or (ref if request.param == "old reference" else process.actor_ref("library")).proxy()
    )


def test_a_proxy_is_whole_during_a_restart(library, proxy):
    uses = [
        (proxy.books, 3),
        (proxy.add(2), 5),
        (proxy.books, 5),
        (proxy.is_empty, False),
        (proxy.town, "Bath"),
        (proxy.stamp("Emma"), "Emma, stamped"),
        (proxy.shelf.titles(), ["Emma", "Ulysses"]),
        (proxy.shelf.row.first(), "Emma"),
        (proxy.shelf.row.width, 80),
    ]
    failed = proxy.lend("Emma")
    with pytest.raises(pykka.Timeout):
        proxy.books.get(timeout=0.001)
    library.finish()
    assert [future.get(timeout=WAIT) for future, _ in uses] == [value for _, value in uses]
    with pytest.raises(Overdue):
        failed.get(timeout=WAIT)


def test_what_a_proxy_returns_during_a_restart_can_be_kept(library, proxy):
    shelf, row, stamp, books = proxy.shelf, proxy.shelf.row, proxy.stamp, proxy.books
    is_by_name = hasattr(proxy.actor_ref, "name")
    library.finish()
    if is_by_name:
        assert books.get(timeout=WAIT) == 3
        library.restart()
    shelf.label = "poems"
    assert shelf.label.get() == proxy.shelf.label.get() == "poems"
    assert shelf.get(0).get() == row.first().get() == "Emma"
    assert shelf.filter("U").get() == ["Ulysses"]
    assert shelf.actor_ref is proxy.actor_ref
    assert stamp("Emma").get() == "Emma, stamped"
    assert stamp.defer("Emma") is None
    assert books.map(str).get() == "3"
    assert isinstance(proxy.shelf, pykka.ActorProxy)
    assert not hasattr(proxy, "missing")
    assert not hasattr(shelf, "missing")


@pytest.mark.parametrize(
    ("use", "expected"),
    [
        (lambda proxy: proxy.shelf.get(1), "Ulysses"),
        (lambda proxy: proxy.shelf.filter("E"), ["Emma"]),
        (lambda proxy: proxy.books.map(str), "3"),
        (lambda proxy: proxy.stamp.defer("Emma") or proxy.books, 3),
    ],
    ids=["get of an object", "filter of an object", "map of a future", "defer"],
)
def test_a_name_that_futures_have_too_waits_for_init(library, monkeypatch, use, expected):
    def finish_and_wait(future, timeout):
        library.released.set()
        return wait(future, timeout)

    wait = AwaitableFuture.wait
    monkeypatch.setattr(AwaitableFuture, "wait", finish_and_wait)
    library.begin()
    future = use(process.actor_ref("library").proxy())
    assert library.released.is_set()
    assert future.get(timeout=WAIT) == expected


@pytest.mark.parametrize(
    ("use", "expected"),
    [
        (operator.attrgetter("books"), 3),
        (operator.methodcaller("add"), 4),
        (lambda proxy: proxy.shelf.titles().map(len), 2),
    ],
    ids=["read", "call", "traverse"],
)
def test_await_lets_the_event_loop_go_on_during_a_restart(library, proxy, use, expected):
    assert awaited(lambda: use(proxy), library.released) == expected


def test_a_missing_attribute_raises_when_the_actor_can_tell(library):
    library.begin()
    proxy = process.actor_ref("library").proxy()
    missing = proxy.missing
    assert not hasattr(proxy, "_key")
    library.finish()
    with pytest.raises(AttributeError, match="missing"):
        missing.get(timeout=WAIT)


def test_pykka_s_constructor_makes_a_proxy_during_a_restart(library):
    library.begin()
    proxy = pykka.ActorProxy(actor_ref=process.actor_ref("library"))
    added = proxy.add()
    library.finish()
    assert (added.get(timeout=WAIT), proxy.books.get(), proxy.shelf.get(0).get()) == (4, 4, "Emma")


def test_a_reference_is_whole_during_a_restart(library):
    ref = process.actor_ref("library")
    first = ref.actor_stopped
    library.begin()
    assert first.is_set()
    assert ref.is_alive()
    assert ref.actor_class is Library
    second = ref.actor_stopped
    ref.tell(1)
    gen_server.cast("library", 2)
    heard, stop = ref.ask(3, block=False), ref.stop(block=False)
    assert not second.is_set()
    library.released.set()
    assert heard.get(timeout=WAIT) == ["opened", 1, 2, 3]
    assert stop.get(timeout=WAIT) is True
    assert second.wait(WAIT)


def test_a_name_leads_to_the_actor_before_its_process_has_begun(library, monkeypatch):
    def init(self, arg):
        library._in_init()
        return real(self, arg)

    real = ActorServer.init
    monkeypatch.setattr(ActorServer, "init", init)
    library.begin()
    ref = process.actor_ref("library")
    assert ref.actor_class is Library
    titles = ref.proxy().shelf.titles()
    library.finish()
    assert titles.get(timeout=WAIT) == ["Emma", "Ulysses"]


@pytest.mark.parametrize("how", ["raises", "is killed"])
def test_a_failed_restart_fails_the_futures_but_not_the_proxy(library, how):
    library.begin()
    proxy = process.actor_ref("library").proxy()
    shelf, futures = proxy.shelf, [proxy.add(), proxy.books]
    if how == "raises":
        library.failures = 1
    else:
        process.exit(process.whereis("library"), "kill")
    library.released.set()
    for future in futures:
        with pytest.raises(pykka.ActorDeadError):
            future.get(timeout=WAIT)
    eventually(lambda: isinstance(supervisor.which_children(library.tree)[0].pid, Pid))
    assert (proxy.books.get(timeout=WAIT), shelf.get(0).get(timeout=WAIT)) == (3, "Emma")


def test_a_proxy_that_has_never_seen_its_actor_knows_that_it_is_dead(library):
    library.begin()
    proxy = process.actor_ref("library").proxy()
    shelf = proxy.shelf
    library.finish()
    supervisor.terminate_child(library.tree, Library)
    for use in (proxy.add, lambda: proxy.books, lambda: shelf.get(0), lambda: shelf.titles()):
        with pytest.raises(pykka.ActorDeadError):
            use()
    assert not hasattr(proxy, "pykka_traversable")  # Pykka asks this of another actor's attribute


def test_a_proxy_finds_the_attributes_of_a_later_actor_and_keeps_its_hash(library):
    ref = process.actor_ref("library")
    proxy = ref.proxy()
    listeners = {proxy}
    library.restart()
    ref.ask(lambda actor: setattr(actor, "late", 1))
    assert proxy.late.get() == 1
    assert proxy in listeners


def test_a_name_that_nobody_has_had_is_a_dead_actor(node):
    ref = process.actor_ref("nobody")
    assert (ref.is_alive(), ref.actor_stopped.is_set(), ref.stop()) == (False, True, False)
    with pytest.raises(pykka.ActorDeadError):
        _ = ref.actor_class
    with pytest.raises(pykka.ActorDeadError, match="before its actor runs, but not a proxy"):
        ref.proxy()


def test_callers_get_only_answers_or_actor_dead_error_through_many_restarts(library):
    old, is_over = process.actor_ref("library").proxy(), threading.Event()

    def call(make_proxy):
        while not is_over.is_set():
            try:
                assert make_proxy().shelf.row.first().get(timeout=WAIT) == "Emma"
                assert make_proxy().shelf.get(1).get(timeout=WAIT) == "Ulysses"
                assert make_proxy().books.get(timeout=WAIT) == 3
            except pykka.ActorDeadError:
                pass

    ways = [lambda: old, old.actor_ref.proxy, lambda: process.actor_ref("library").proxy()]
    with ThreadPoolExecutor(len(ways)) as pool:
        callers = [pool.submit(call, way) for way in ways]
        try:
            for _ in range(20):
                library.restart()
        finally:
            is_over.set()
    for caller in callers:
        caller.result()
