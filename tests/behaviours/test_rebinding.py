"""A callback that assigns to its state's parameter in vain is refused, and no other callback."""

import gc
import textwrap
import weakref
from dataclasses import dataclass, replace
from functools import wraps
from typing import cast
from unittest import mock

import pytest

import otpy
from otpy import (
    BadArgument,
    CallExit,
    GenServer,
    GenStage,
    GenStatem,
    Leader,
    NoReply,
    Ok,
    Reply,
    StartError,
    Stop,
    gen_server,
    gen_stage,
    gen_statem,
    horde,
    process,
    sys,
)
from otpy._behaviours._callback_module import instance_of
from otpy.gen_server import request
from tests.helpers import programs

WAIT = 60
LOST = "assigns to its parameter 'n'"
pytestmark = pytest.mark.otpy_leaves_processes


@dataclass(frozen=True)
class Total:
    cents: int


def logged(method):
    @wraps(method)
    def wrapper(*args, **keywords):
        return method(*args, **keywords)

    return wrapper


def bare(method):
    def wrapper(self, *args):
        return method(self, *args)

    return wrapper


def as_state(method):
    @wraps(method)
    def wrapper(*args):
        state = method(*args)
        return None if state is None else NoReply(state)

    return wrapper


class Base(GenServer):
    def commit(self, n):
        return Reply(n, n)

    def describe(self, n):
        return f"{n} visits"

    def checked(self, n, limit):
        if n > limit:
            raise ValueError(n)
        return n

    def commit_if_small(self, n):
        return Reply(n, n) if n < 2 else "too much"

    async def commit_later(self, n):
        return Reply(n, n)

    def handle_cast(self, message, n):
        return NoReply(n) if message == "keep" else None


NAMES = (otpy, replace, cast, request, Stop, NoReply, Reply, Ok, GenStage, Leader, gen_stage)


def define(source, base="Base"):
    """Return a class with some methods. Like one from a prompt, it has no source file."""
    names = dict(globals())
    exec(f"class Shown({base}):\n{textwrap.indent(textwrap.dedent(source), '    ')}", names)
    return names["Shown"]


def with_request(body, kind="def", decorator="", base="Base"):
    head = f"@request\n{decorator}\n{kind} go(self, n, x=1):\n"
    return define(head + textwrap.indent(body, "    "), base)


def replies(cls, state, *arguments):
    pid = gen_server.start(cls, state)
    return [gen_server.call(pid, cls.go(one), WAIT) for one in arguments]


kinds = pytest.mark.parametrize("kind", ["def", "async def"])


@kinds
@pytest.mark.parametrize(
    "body",
    [
        "n = []",
        "n = n + 1\nreturn n",
        "n = [one for one in n if one != x]\nreturn len(n)",
        "n = n + 1\nreturn Reply(n)",
        "n = n + 1\nreturn otpy.Reply(n, timeout=1)",
        "n = n + 1\nreturn Stop('normal', reply=n)",
        "n = replace(n, cents=x)\nreturn n.cents",
        "n, old = x, n\nreturn old",
        "old, n = n, x\nreturn x",
        "head, *n = n\nreturn head",
        "head, n = n\nreturn head",
        "for one in n:\n    if one == x:\n        n = n - {one}\n        return one",
        "match n:\n    case [head, *n]:\n        return head",
        "if x:\n    n = 0\n    return 'reset'\nreturn Reply(1, n + 1)",
        "with x:\n    n = {}\n    size = len(n)\n    return f'{size}'",
        "try:\n    n = x.load()\nfinally:\n    x.close()",
        "for one in x:\n    n = n + one\nreturn {'total': n}",
        "return [n := 5]",
        "n = 5\nx.call(lambda: n)",
        "n = self.checked(x, n)\nreturn 1",
        "n = self.describe(n)\nreturn 1",
        "n = self.checked(n) + 1\nreturn 1",
        "match x:\n    case int() as n:\n        return 1",
    ],
)
def test_a_lost_assignment_refuses_the_class(kind, body):
    with pytest.raises(BadArgument, match=rf"Shown.go {LOST} in line \d+.*Reply\(answer, n\)"):
        with_request(body, kind)


@pytest.mark.parametrize(
    ("base", "head"),
    [
        ("Base", "handle_cast(self, message, n)"),
        ("Base", "handle_info(self, message, n)"),
        ("Base", "handle_continue(self, arg, n)"),
        ("Base", "handle_call(self, request, from_, n)"),
        ("Base", "handle_alarm(self, n)"),
        ("Base, every=1", "handle_tick(self, n)"),
        ("Leader", "elected(self, n, lease)"),
        ("GenStage", "handle_demand(self, demand, n)"),
        ("GenStage", "handle_events(self, events, from_, n)"),
        ("GenStatem", "handle_event(self, kind, content, state, n)"),
        ("GenStatem", "handle_event(self, kind, content, n, data)"),
    ],
)
def test_that_goes_for_every_callback(base, head):
    with pytest.raises(BadArgument, match=LOST):
        define(f"def {head}:\n    n = 5", base)


def test_and_for_the_callback_of_a_mixin():
    class Mixin:
        def handle_info(self, message, n):
            n = message  # noqa: F841

    with pytest.raises(BadArgument, match=LOST):
        type("Mixed", (Mixin, GenServer), {})


@kinds
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("n += x\nreturn Reply(n, n)", [1, 2, 3]),
        ("n = n + x\nreturn otpy.Reply(n, state=n)", [1, 2, 3]),
        ("n += x\nreturn Reply(*(n, n))", [1, 2, 3]),
        ("n += x\nreturn self.commit(n)", [1, 2, 3]),
        ("n = n + x\nresult = Base.commit(self, n)\nreturn result", [1, 2, 3]),
        ("n = n + x\nn = super().commit(n)\nreturn n", [1, 2, 3]),
        ("n += x\nreturn [Reply(n, n)][0]", [1, 2, 3]),
        ("n += x\nfor result in map(self.commit, [n]):\n    return result", [1, 2, 3]),
        ("result, n = tuple([self.commit(n + x), n])\nreturn result", [1, 2, 3]),
        ("from otpy import Reply as R\nn += x\nreturn R(n) if n > 2 else R(n, state=n)", [1, 2, 3]),
        ("n += x\nif n > 2:\n    return 'no'\nreturn Reply(n, n)", [1, 2, "no"]),
        (
            "n += x\nif n > 2:\n    return self.describe(n)\nreturn self.commit(n)",
            [1, 2, "3 visits"],
        ),
        ("n += x\nif n > 1:\n    return 'no'\nreturn self.commit_if_small(n)", [1, "no", "no"]),
        (
            "if n == 0:\n    n = 1\nelse:\n    x = 2\nreturn self.commit_if_small(max(n, x))",
            [1, "too much", "too much"],
        ),
        (
            "result = None\nif n < 2:\n    n += x\n    result = Reply(n, n)\nreturn result",
            [1, 2, None],
        ),
        ("n = cast(int, n)\nreturn n", [0, 0, 0]),
        ("n = self.checked(n, limit=x)\nreturn n", [0, 0, 0]),
        ("match n:\n    case int() as n:\n        return n", [0, 0, 0]),
        ("return [n for n in (n, x)]", [[0, 1]] * 3),
        ("def twice(n):\n    n = 2 * n\n    return n\nreturn twice(x)", [2, 2, 2]),
        ("x = x + n\nreturn x", [1, 1, 1]),
    ],
)
def test_a_correct_request_runs(node, kind, body, expected):
    assert replies(with_request(body, kind), 0, 1, 1, 1) == expected


def test_an_awaited_helper_may_return_the_state(node):
    cls = with_request("n += x\nreturn await self.commit_later(n)", "async def")
    assert replies(cls, 0, 1, 1) == [1, 2]


def test_a_subclass_may_supply_the_helper_that_returns_the_state(node):
    base = with_request("n = n + x\nreturn self.describe(n)")
    assert replies(type("Sub", (base,), {"describe": Base.commit}), 0, 1, 1) == [1, 2]


@pytest.mark.parametrize(
    "source",
    [
        "def handle_info(self, message, _):\n    for _ in message:\n        pass",
        "def handle_info(self, message, n):\n    n = message\n    return NoReply(continue_=n)",
        "def handle_info(self, message, n):\n    n = message\n    raise ValueError(n)",
        "def terminate(self, reason, n):\n    n = str(n)",
        "def helper(self, message, n):\n    n = message",
        "@logged\ndef handle_info(self, session, message, n):\n    message = message.strip()",
    ],
)
def test_other_assignments_are_not_doubted(source):
    assert define(source)._otpy_doubts == {}


@kinds
@pytest.mark.parametrize(
    ("operator", "mutable", "immutable"),
    [("+= [x]", [], ()), ("|= {x}", set(), frozenset()), ("+= b'a'", bytearray(), b"")],
)
def test_an_operator_needs_a_state_that_it_can_change(node, kind, operator, mutable, immutable):
    cls = with_request(f"n {operator}\nreturn len(n)", kind, base="GenServer")
    assert replies(cls, type(mutable)(), 1, 2) == [1, 2]
    with pytest.raises(StartError, match=f"{type(immutable).__name__} cannot be changed in place"):
        gen_server.start(cls, immutable)


class Loading(GenServer):
    def init(self, arg):
        return Ok((), continue_=arg)

    def handle_continue(self, arg, _):
        return NoReply(arg)

    @request(raises=Exception)
    def go(self, n, x):
        n += x
        return n


def test_a_state_that_comes_later_is_judged_later(node):
    assert replies(Loading, [], [1], [2])[-1] == [1, 2]
    with pytest.raises(CallExit, match=LOST):
        replies(Loading, 0, 1)


@kinds
@pytest.mark.parametrize(
    ("decorator", "body"),
    [
        ("", "n += x\nreturn self.describe(n)"),
        ("", "n = n + x\nreturn super().describe(n)"),
        ("", "if x:\n    n = n + x\nreturn self.describe(n)"),
        ("", "if not x:\n    return None\nn = n + x\nreturn self.commit_if_small(n)"),
        ("", "if x:\n    n = max(n, x)\nreturn n"),
        ("", "if x:\n    n = n + x\nreturn n.bit_length()"),
        ("", "rest, n = divmod(x, 2)\nreturn rest"),
        ("", "if not x:\n    return LOST\nn = n + x\nreturn WAIT"),
        ("@logged", "n += x\nreturn n"),
        ("@logged", "n = n + x\nreturn self.commit_if_small(n)"),
    ],
)
def test_a_result_of_a_helper_without_a_state_is_refused(node, kind, decorator, body):
    cls = with_request(body, kind, decorator)
    pid = gen_server.start(cls, 0)
    with pytest.raises(CallExit, match=LOST):
        gen_server.call(pid, cls.go(5), WAIT)


def state_after(cls, *messages):
    pid = gen_server.start(cls, 0)
    ref = process.monitor(pid)
    for message in messages:
        gen_server.cast(pid, message)
    try:
        return sys.get_state(pid, WAIT)
    except CallExit:
        return str(process.receive(otpy.Down, where=lambda x: x.ref == ref, timeout=WAIT).reason)


@kinds
@pytest.mark.parametrize("decorator", ["", "@logged", "@bare"])
def test_a_callback_that_ends_with_super_is_judged_each_time(node, kind, decorator):
    body = "n += 1\n    return super().handle_cast(message, n)"
    cls = define(f"{decorator}\n{kind} handle_cast(self, message, n):\n    {body}")
    assert state_after(cls, "keep", "keep") == 2
    assert LOST in state_after(cls, "keep", "drop")


def test_a_path_without_an_assignment_needs_no_state(node):
    cls = define("""
        def handle_cast(self, message, n):
            if message == "keep":
                n += 1
            return super().handle_cast(message, n)
    """)
    assert state_after(cls, "keep", "drop", "keep") == 2


def test_a_callback_behind_super_is_judged_too(node):
    class Counting(GenServer):
        def handle_cast(self, message, n):
            n += 1

    class Logging(Counting):
        def handle_cast(self, message, n):
            return super().handle_cast(message, n)

    assert LOST in state_after(Logging, "add")


def test_a_decorator_may_turn_the_result_into_the_state(node):
    cls = define("""
        @as_state
        def handle_cast(self, message, n):
            n = n + 1 if message == "add" else None
            return n
    """)
    assert state_after(cls, "add", "skip", "add") == 2


class Adding(Base):
    def handle_cast(self, message, n):
        n += 1
        return super().handle_cast(message, n)


def test_a_judged_callback_can_be_patched_and_replaced(node):
    pid = gen_server.start(Adding, 0)
    with mock.patch.object(Adding, "handle_cast", return_value=NoReply(7)):
        gen_server.cast(pid, "drop")
        assert sys.get_state(pid, WAIT) == 7
    sys.suspend(pid)
    sys.change_code(pid, Base, None, None)
    sys.resume(pid)
    gen_server.cast(pid, "drop")
    assert sys.get_state(pid, WAIT) == 7


def test_a_judged_server_is_no_cycle(node):
    gc.disable()
    try:
        weak = weakref.ref(instance_of(Adding))
        assert weak() is None
    finally:
        gc.enable()


class Isolated(Adding, isolated=True):
    pass


class IsolatedCounter(GenServer, isolated=True):
    @request
    def go(self, n, x):
        n += x
        return n


def test_an_isolated_server_is_judged_in_its_child(node):
    assert LOST in state_after(Isolated, "keep", "drop")
    assert replies(IsolatedCounter, [], [1], [2]) == [[1], [1, 2]]
    with pytest.raises(StartError, match=LOST):
        gen_server.start(IsolatedCounter, 0)


def test_a_producer_must_emit_its_counter(node):
    source = """
        def init(self, n):
            return gen_stage.Producer(n)

        def handle_demand(self, demand, n):
            n += demand
            return gen_stage.Emit(list(range(n - demand, n)){})
    """
    gen_stage.start(define(source.format(", n"), "GenStage"), 0)
    with pytest.raises(StartError, match=LOST):
        gen_stage.start(define(source.format(""), "GenStage"), 0)


class Turnstile(GenStatem, callback_mode="state_functions"):
    def init(self, state):
        return gen_statem.Ok(state, 0)

    def answer(self, event, data, n):
        n = str(n)
        return gen_statem.KeepStateAndData([gen_statem.Reply(event.from_, n)])

    def right(self, event, content, n):
        if content == "read":
            return self.answer(event, None, n)
        n += 1
        return gen_statem.KeepState(n, [gen_statem.Reply(event.from_, n)])

    def wrong(self, event, content, n):
        n += 1
        return gen_statem.NextState("right", actions=[gen_statem.Reply(event.from_, n)])


def test_the_function_of_a_state_is_judged_but_not_a_helper(node):
    pid = gen_statem.start(Turnstile, "right")
    assert [gen_statem.call(pid, one) for one in ("add", "add", "read")] == [1, 2, "2"]
    with pytest.raises(CallExit, match=rf"{LOST}.*KeepState\(n\)"):
        gen_statem.call(gen_statem.start(Turnstile, "wrong"), "add")


class Cart(GenServer):
    def init(self, key):
        return Ok([])

    def count(self, n):
        return len(n)

    @request
    def add(self, n, item):
        n.append(item)
        return list(n)

    @request(raises=TypeError)
    def rebind(self, n):
        n.append("half")
        n = []
        return self.count(n)

    @request(raises=TypeError)
    async def ok(self, n):
        n.append("half")
        return self.init(None)

    @request
    def generate(self, n):
        n.append("half")
        return (one for one in n)


@pytest.mark.parametrize(
    ("method", "text"), [("rebind", LOST), ("ok", "only for init"), ("generate", "a generator")]
)
def test_a_durable_server_saves_nothing_of_a_refused_request(
    start_supervised, tmp_path, method, text
):
    start_supervised(horde.child_spec(name="shop", store=f"sqlite:///{tmp_path}/shop.db"))
    horde.call("shop", (Cart, 1), Cart.add("tea"), WAIT)
    with pytest.raises(CallExit, match=text):
        horde.call("shop", (Cart, 1), getattr(Cart, method)(), WAIT)
    horde.cast("shop", (Cart, 1), getattr(Cart, method)())
    while True:
        try:
            assert horde.call("shop", (Cart, 1), Cart.add("jam"), WAIT) == ["tea", "jam"]
            break
        except otpy.MaybeHandled:  # the call has waited behind the cast
            continue


ON_ANOTHER_PYTHON = """
import sys
sys.implementation.name = "another"
from otpy import GenServer, gen_server

class Counter(GenServer):
    @gen_server.request
    def go(self, n):
        n = n + 1
        return n

Counter.go()
print(gen_server.call(gen_server.start(Counter, 0), Counter.go(), 60))
"""


def test_nothing_is_refused_on_an_unknown_python():
    assert programs.run([programs.PYTHON, "-c", ON_ANOTHER_PYTHON]).stdout == "1\n"
