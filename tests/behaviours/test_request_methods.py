"""``@gen_server.request``: a decorated method is a request, for every kind of server and call."""

import asyncio
import functools
import inspect
from functools import partial
from itertools import islice
from typing import Any
from unittest import mock

import pytest

from otpy import (
    BadArgument,
    CallExit,
    Down,
    GenServer,
    GenStatem,
    Global,
    MaybeHandled,
    NotHandled,
    Reply,
    Stop,
    aio,
    election,
    gen_server,
    gen_stage,
    horde,
    pool,
    process,
    supervisor,
    sys,
)
from otpy.gen_server import call, cast, request
from otpy.testing import capture_log, eventually
from tests.behaviours.auctions import (
    Async,
    Auction,
    Green,
    Isolated,
    IsolatedAsync,
    Leading,
    Lot,
    Newer,
    TooLow,
    Trapping,
)

LONG = 60


def in_a_coroutine(function, *address):
    return lambda message, timeout: process.await_coroutine(function(*address, message, timeout))


def start(way, kind, start_supervised, folder):
    """Start a server, and return the functions that call it and cast to it."""
    if "key" in way:
        options = {"store": f"sqlite:///{folder}/lots.db"} if "saved" in way else {}
        start_supervised(horde.child_spec(name="lots", **options))
        key = "lots", (kind, "vase")
        ask = in_a_coroutine(aio.horde.call, *key) if "aio" in way else partial(horde.call, *key)
        return partial(ask, timeout=LONG), partial(horde.cast, *key)
    if way == "election":
        name = Global("auction")
        start_supervised(kind if kind is Leading else supervisor.child_spec(kind, election=name))
        ask = partial(election.call, name, timeout=LONG)
        return ask, partial(cast, ask(Auction.pid()))
    pid = start_supervised(pool.child_spec(kind, name="lots", size=1) if way == "pool" else kind)
    ask = in_a_coroutine(aio.call, pid) if way == "aio" else partial(call, pid, wait=way == "wait")
    return partial(ask, timeout=LONG), partial(cast, pid)


WAYS = ("pid", "wait", "aio", "pool", "key", "saved key", "aio saved key", "election")
SERVERS = [(way, kind) for way in WAYS for kind in (Auction, Green, Trapping, Async)]
SERVERS += [("election", Leading)]
SERVERS += [pytest.param(way, kind) for way, kind in (("pid", IsolatedAsync), ("pool", Isolated))]


def hold_an_auction(ask, tell):
    pid = ask(Auction.pid())
    with pytest.raises(TooLow):
        ask(Auction.later())
    assert ask(Auction.bid(5)) == 5
    tell(Auction.bid(price=6, note="by mail"))
    with pytest.raises(TooLow, match="bid more than 6") as caught:
        ask(Auction.bid(6))
    assert caught.value.price == 6
    tell(Auction.bid(1))
    assert ask(Auction.show()) == (6, 4, ["by mail"])
    assert ask(Auction.echo(None)) is None
    assert type(ask(Auction.echo(KeyError()))) is KeyError
    assert ask(Auction.later()) == "at last"

    assert ask(Newer.bid("EUR", 7)) == 7
    for unknown, why in (
        (Newer.helper(), "has no request 'helper'"),
        (Newer.bid(), "needs the argument 'price'"),
        (Newer.bid("USD", 8), "takes no argument 'currency'"),
        (Newer.show("en"), "takes no argument 'language'"),
        ("helper", r"expected \w+.bid\(...\) or"),
    ):
        tell(unknown)
        with pytest.raises(NotHandled, match=why):
            ask(unknown)

    assert ask(Auction.sell()) == 7
    tell(Auction.bid(2))
    tell(Auction.sell())
    assert ask(Auction.show()) == (0, 0, ["sold"])
    assert ask(Auction.pid()) == pid
    ref = process.monitor(pid)
    assert ask(Auction.close()) == 0
    assert (
        process.receive(Down, where=lambda down: down.ref == ref, timeout=LONG).reason == "normal"
    )


@pytest.mark.parametrize(("way", "kind"), SERVERS)
def test_methods_behave_alike_in_every_server(way, kind, start_supervised, tmp_path):
    hold_an_auction(*start(way, kind, start_supervised, tmp_path))


def bid_from_another_node():
    key = "lots", (Async, "vase")
    hold_an_auction(partial(horde.call, *key), partial(horde.cast, *key))
    pid = eventually(lambda: gen_server.whereis(Global("auction")), LONG)
    hold_an_auction(partial(call, pid, timeout=LONG), partial(cast, pid))


def test_methods_behave_alike_on_another_node(cluster):
    nodes = cluster(2, net_ticktime=LONG)
    nodes.start("a", [horde.child_spec(name="lots"), Leading])
    nodes.call("b", bid_from_another_node, timeout=LONG)


@pytest.mark.parametrize("kind", [Auction, Async])
def test_an_unexpected_exception_is_a_crash(kind, start_supervised):
    pid = start_supervised(kind)
    with capture_log() as log:
        with pytest.raises(CallExit, match="TypeError"):
            call(pid, Auction.bid("five"))
        eventually(lambda: "Bidding.bid(price='five')" in log.text)
    eventually(lambda: not process.alive(pid))


@pytest.mark.parametrize("way", ["wait", "aio", "election", "key", "saved key"])
def test_the_error_of_a_crash_says_how_to_declare_an_exception(way, start_supervised, tmp_path):
    ask, _ = start(way, Auction, start_supervised, tmp_path)
    with pytest.raises(CallExit, match=r"TypeError.*@gen_server.request\(raises="):
        ask(Auction.bid("five"))


@pytest.mark.parametrize("way", ["election", "key"])
def test_a_method_whose_own_call_was_not_handled_is_not_run_again(way, start_supervised):
    ask, _ = start(way, Auction, start_supervised, None)
    with pytest.raises(MaybeHandled):
        ask(Auction.ask_nobody())
    assert ask(Auction.show()) == (0, 1, [])


class Unsaved(Auction):
    def load_state(self, key):
        return None

    def save_state(self, key, lot, version):
        return False


@pytest.mark.parametrize("price", [5, 0], ids=["reply", "exception"])
def test_the_outcome_of_a_method_waits_for_the_save(price, start_supervised):
    start_supervised(horde.child_spec(name="lots"))
    with pytest.raises(MaybeHandled):
        horde.call("lots", (Unsaved, 1), Auction.bid(price))


def test_a_server_without_methods_refuses_one_and_keeps_its_callbacks_beside_new_ones(node):
    class Old(GenServer):
        def handle_call(self, request, from_, state):
            return Reply(request.upper())

        def handle_cast(self, request, state):
            raise AssertionError

    class New(Old, Auction):
        pass

    pid = gen_server.start_link(Old, Lot())
    cast(pid, Auction.bid(5))
    with pytest.raises(NotHandled) as caught:
        call(pid, Auction.bid(5))
    assert caught.value.reason[0] == "unknown_request"
    sys.suspend(pid)
    sys.change_code(pid, New, None, None)
    sys.resume(pid)
    assert (call(pid, Auction.bid(5)), call(pid, "old")) == (5, "OLD")


def test_failed_casts_are_logged(start_supervised):
    pid = start_supervised(Auction)
    with capture_log() as log:
        for message in (Newer.bid("USD", 1), *[Newer.bid("EUR", 1)] * 2, Newer.helper(), "helper"):
            cast(pid, message)
        eventually(lambda: "The cast 'helper' is dropped" in log.text)
    assert "takes no argument 'currency'" in log.text
    assert "The cast Newer.bid has failed: TooLow('bid more than 1')" in log.text
    assert "has no request 'helper'" in log.text


@pytest.mark.parametrize("value", [True, 0, None, [False]])
def test_only_the_default_itself_of_an_unknown_argument_is_ignored(start_supervised, value):
    class Careful(GenServer):
        @request
        def echo(self, lot, value, dry_run=False): ...

    pid = start_supervised(Auction)
    assert call(pid, Careful.echo(1)) == call(pid, Careful.echo(1, dry_run=False)) == 1
    with pytest.raises(NotHandled, match="takes no argument 'dry_run'"):
        call(pid, Careful.echo(1, value))


def test_a_cast_may_answer_its_caller_and_stop(node):
    class Answering(Auction):
        @request
        def answer(self, lot):
            gen_server.reply(gen_server.caller(), "to nobody")

    pid, _ = gen_server.start_monitor(Answering, None)
    cast(pid, Answering.answer())
    cast(pid, Auction.close())
    assert process.receive(timeout=LONG).reason == "normal"


def test_only_the_method_itself_knows_its_caller(start_supervised):
    async def elsewhere():
        return gen_server.caller()

    class Delegating(GenServer):
        @request(raises=BadArgument)
        async def delegate(self, state):
            await asyncio.create_task(elsewhere())

    with pytest.raises(BadArgument, match="in the method itself"):
        gen_server.caller()
    with pytest.raises(BadArgument, match="in the method itself"):
        call(start_supervised(Delegating), Delegating.delegate())


def test_calls_that_do_not_raise_report_an_expected_exception_as_a_failure(node):
    pid = gen_server.start_link(Auction, None, name="lot")
    assert gen_server.multi_call("lot", Auction.bid(5)) == ([(node.name, 5)], [])
    assert gen_server.multi_call("lot", Auction.bid(5)) == ([], [node.name])
    word, (error, _) = gen_server.receive_response(gen_server.send_request(pid, Auction.bid(5)))
    assert (word, type(error)) == ("error", TooLow)


def test_a_pykka_reference_raises_as_a_call_does(start_supervised):
    ref = process.actor_ref(start_supervised(Auction))
    assert ref.ask(Auction.bid(5)) == 5
    with pytest.raises(TooLow):
        ref.ask(Auction.bid(5))
    with pytest.raises(CallExit, match="unknown_request"):
        ref.ask(Newer.helper())


def test_a_method_of_a_stage_emits_events(start_supervised):
    class Source(gen_stage.GenStage, drain=False):
        def init(self, arg):
            return gen_stage.Producer(None)

        @request
        def push(self, state, event):
            return gen_stage.Emit([event], reply="taken")

    pid = start_supervised(Source)
    cast(pid, Source.push(1))
    assert call(pid, Source.push(2)) == "taken"
    with gen_stage.stream(pid) as events:
        assert [*islice(events, 2)] == [1, 2]


def test_a_request_is_a_value_that_is_checked_where_it_is_built():
    assert isinstance(Auction.bid(5), gen_server.Request)
    assert Auction.bid(5) == Auction.bid(price=5) != Auction.bid(6)
    assert str(inspect.signature(Auction.bid)) == "(price, *, note=None)"
    assert Auction.bid.__doc__ == "Raise the price."
    for args, named in (((), {}), ((1, 2), {}), ((1,), {"price": 1}), ((1,), {"nose": 1})) * 2:
        with pytest.raises(TypeError, match=r"Bidding.bid\(\): ") as caught:
            Auction.bid(*args, **named)
        assert ("its state as 'lot'" in str(caught.value)) is (len(args) == 2)


def test_an_error_hides_a_secret_argument(node):
    class Login(GenServer):
        @request
        def check(self, state, password): ...

    with pytest.raises(CallExit, match=r"Login.check\(password='\*\*\*'\)"):
        call("nobody", Login.check("plum-jam-77"))


def method(self, state):
    return state


def wrapped(function):
    return functools.wraps(function)(lambda *args, **named: function(*args, **named))


def test_another_decorator_may_stand_below(start_supervised):
    class Decorated(GenServer):
        @request
        @wrapped
        def add(self, state, amount):
            return state + amount

    assert call(start_supervised((Decorated, 1)), Decorated.add(2)) == 3


@pytest.mark.parametrize(
    ("mistake", "why"),
    [
        (lambda: request(lambda self: 0), "must take self, the state"),
        (lambda: request(lambda self, state, *more: 0), "passed by name"),
        (lambda: request(lambda self, state, price, /: 0), "passed by name"),
        (lambda: request(TooLow), "with raises="),
        (lambda: request(raises=[TooLow]), "a tuple of them"),
        (lambda: request(raises=BaseException), "a subclass of Exception"),
        (lambda: type("A", (Auction,), {"show": method}), "overrides or wraps"),
        (lambda: type("A", (GenServer,), {"get": wrapped(request(method))}), "outermost"),
        (lambda: type("A", (GenServer,), {"terminate": request(method)}), "otpy uses terminate"),
        (lambda: type("A", (GenServer,), {"hand_off": request(method)}), "otpy uses hand_off"),
        (lambda: type("A", (GenStatem,), {"get": request(method)}), "needs a GenServer"),
    ],
)
def test_a_mistake_in_a_definition_is_explained(mistake, why):
    with pytest.raises(BadArgument, match=why):
        mistake()


def test_the_type_of_a_reply_is_optional():
    assert (Reply[int], Stop[int]) == (Reply[int, Any], Stop[int, Any])
    assert Reply[int, str]("a", 1) == Reply("a", 1)


def test_a_patched_method_is_refused_by_its_name(start_supervised):
    class Order(GenServer):
        @request
        def place(self, state):
            return "placed"

    pid, built_before = start_supervised(Order), Order.place()
    with mock.patch.object(Order, "place", return_value="faked"):
        for sent in (built_before, Order.place()):
            with pytest.raises(NotHandled, match="place is patched"):
                call(pid, sent)
    with mock.patch.object(Order, "place", wraps=Order.place):
        assert call(pid, Order.place()) == "placed"


@pytest.mark.parametrize("patched", ["Order", "Urgent", "Express"])
def test_a_patch_of_any_base_class_is_refused(start_supervised, patched):
    class Order(GenServer):
        @request
        def place(self, state):
            return "placed"

    class Urgent(Order): ...

    class Express(Urgent): ...

    pid, sent = start_supervised(Express), Express.place()
    with (
        mock.patch.object(locals()[patched], "place", wraps=print),
        pytest.raises(NotHandled, match="place is patched"),
    ):
        call(pid, sent)
    assert call(pid, sent) == "placed"


def test_a_discarded_request_is_refused_at_an_offset_where_other_code_keeps_one():
    def keeps():
        return Auction.bid(5)

    def discards():
        Auction.bid(5)

    for _ in range(2):
        assert keeps() == Auction.bid(5)
        with pytest.raises(TypeError, match="only builds a request"):
            discards()
