"""BMAP: values of Elixir in Python, and of Python in Elixir."""

import datetime
import decimal
import typing
from dataclasses import dataclass
from functools import partialmethod
from types import MethodType

import pytest

from otpy import (
    At,
    CallExit,
    Crash,
    GenServer,
    LocalDirectory,
    NoReply,
    Ok,
    Pid,
    ProcessExit,
    Ref,
    Reply,
    gen_server,
    process,
    start_node,
)
from otpy._distribution import codec
from otpy.beam import Atom, charlist, struct, tagged, to_bytes
from otpy.beam import elixir as module
from otpy.beam._machines.classes import TypeMismatch, fit
from otpy.beam._machines.etf import decode, encode
from otpy.beam._machines.reasons import reason_in, reason_out
from otpy.terms.errors import BadArgument, NotSendable
from tests.beam.classes import Colour, Count, Get, Line, Order, Put
from tests.beam.nodes import python
from tests.beam.programs import code_of

ORDERS = """
defmodule Depot.Line do defstruct [:sku, count: 1] end
defmodule Depot.Order do defstruct [:id, :status, total: 0.0, lines: []] end
:ok"""


class Store(GenServer, green=True):
    """Knows its requests by their classes."""

    def init(self, arg):
        return Ok({})

    def handle_call(self, request: "Get | Put | Count", from_, state):
        match request:
            case Get(key):
                return Reply(state.get(key))
            case Put(key, value):
                return Reply((Atom("ok"), type(value).__name__), state | {key: value})
            case Count(number):
                return Reply(number)

    def handle_cast(self, request: Put, state):
        return NoReply(state | {request.key: request.value})

    def handle_info(self, message: Put, state):
        if isinstance(message, Put):
            return NoReply(state | {message.key: message.value})
        return NoReply(state | {"other": message})


class Echo(GenServer, green=True):
    """Answers a request with the request, or with what Python sees in it."""

    def init(self, arg):
        return Ok(None)

    def handle_call(self, request, from_, state):
        match request:
            case ("show", value):
                return Reply(repr(value))
            case ("pid", _):
                return Reply(process.self_pid())
            case ("keep", value):
                return Reply(None, value)
            case "kept":
                return Reply(state)
            case "unsendable":
                raise ProcessExit(("odd", {1, 2}))
            case ("raise", text):
                raise ValueError(text)
            case _:
                return Reply(request)


@pytest.fixture
def echo(node):
    gen_server.start(Echo, None, name="echo")
    return '{:echo, :"py@127.0.0.1"}'


@pytest.fixture
def store(node):
    gen_server.start(Store, None, name="store")
    return '{:store, :"py@127.0.0.1"}'


@pytest.mark.parametrize(
    ("term", "shown"),
    [
        (":next", "Atom('next')"),
        ('"text"', "'text'"),
        ("<<255, 0>>", r"'\udcff\x00'"),
        ("[true, nil, 1, 1.5]", "[True, None, 1, 1.5]"),
        (":undefined", "Atom('undefined')"),
        ('{:ok, "x"}', "(Atom('ok'), 'x')"),
        ('%{"a" => 1}', "{'a': 1}"),
        ("'abc'", "[97, 98, 99]"),
    ],
)
def test_bmap_table_terms_arrive_as_values_and_go_back(elixir, echo, term, shown):
    assert elixir.run(f"GenServer.call({echo}, {{:show, {term}}}) == ~S|{shown}|") == "true"
    assert elixir.run(f"GenServer.call({echo}, {term}) === {term}") == "true"


def test_bmap_table_values_arrive_as_terms(elixir, node):
    there = At("counter", elixir.name)

    def shown(value):
        return gen_server.call(there, (Atom("inspect"), value))

    assert shown((Atom("ok"), "text", b"\xff\0", None)) == '{:ok, "text", <<255, 0>>, nil}'
    assert shown(charlist("abc")) in ("'abc'", '~c"abc"')
    assert shown([module("Shop.Cart"), At("cart", "a@b")]) == "[Shop.Cart, {:cart, :a@b}]"
    assert to_bytes(gen_server.call(there, (Atom("echo"), b"\xff\0"))) == b"\xff\0"


def test_bmap_table_pids_and_references_can_be_called_monitored_and_sent_on(elixir, node):
    there = At("counter", elixir.name)
    me = process.self_pid()
    pid, ref = gen_server.call(there, (Atom("echo"), (me, process.make_ref())))
    assert pid == me
    assert type(ref) is Ref
    server = gen_server.call(there, (Atom("start"), module("Counter"), 7))[1]
    assert type(server) is Pid
    assert gen_server.call(server, Atom("next")) == 7
    watch = process.monitor(server)
    process.exit(server, "shutdown")
    down = process.receive(timeout=60)
    assert (down.ref, down.reason) == (watch, "shutdown")


def test_bmap_01_a_str_is_never_made_an_atom():
    assert encode(["ok", {"ok": "ok"}]).count(b"\0\0\0\x02ok") == 3
    assert decode(encode("ok")) == "ok"
    assert type(decode(encode("ok"))) is str


def test_bmap_02_an_atom_equals_the_str_of_its_text():
    assert Atom("ok") == "ok"
    assert {Atom("ok"): 1}["ok"] == 1
    match (Atom("ok"), 1):
        case ("ok", value):
            assert value == 1
        case _:
            pytest.fail("an Atom does not match its text")


def test_bmap_02_an_atom_reaches_other_nodes_of_otpy_as_its_text():
    value = (Atom("ok"), {Atom("a"): [Atom("b")]})
    assert codec.decode(codec.encode(value)) == value
    assert codec.decode(codec.encode(Atom("ok"))) == "ok"


@pytest.mark.parametrize(
    "word", ["normal", "shutdown", "kill", "killed", "noproc", "noconnection", "timeout"]
)
def test_bmap_03_words_of_otpy_are_atoms_in_exit_reasons(word):
    assert type(reason_out(word)) is Atom
    assert type(reason_in(Atom(word))) is str
    assert type(reason_out((word, 1))[0]) is Atom


@pytest.mark.parametrize(
    ("reason", "shown"),
    [
        ("enough", '"enough"'),
        (("shutdown", "enough"), '{:shutdown, "enough"}'),
        (Atom("boom"), ":boom"),
        ("shutdown", ":shutdown"),
    ],
)
def test_bmap_03_any_other_reason_that_is_a_str_arrives_as_a_binary(elixir, echo, reason, shown):
    def end():
        process.receive()
        raise ProcessExit(reason)

    process.register(process.spawn(end), "ends")
    code = """
    ref = Process.monitor({:ends, :"py@127.0.0.1"})
    send({:ends, :"py@127.0.0.1"}, :now)
    receive do {:DOWN, ^ref, _, _, reason} -> reason end"""
    assert elixir.run(code) == shown


def test_bmap_05_a_tagged_tuple_is_an_object_for_callbacks_that_name_its_class(elixir, store):
    assert elixir.run(f'GenServer.call({store}, {{:put, "a", <<255>>, :blue}})') == '{:ok, "bytes"}'
    assert elixir.run(f'GenServer.call({store}, {{:get, "a"}})') == "<<255>>"
    assert elixir.run(f"GenServer.call({store}, {{:count, 3}})") == "3"
    elixir.run(f'GenServer.cast({store}, {{:put, "a", "b", :red}})')
    assert elixir.run(f'GenServer.call({store}, {{:get, "a"}})') == '"b"'
    elixir.run(f'send({store}, {{:put, "a", "c", :red}}); send({store}, :hello)')
    assert elixir.run(f'GenServer.call({store}, {{:get, "a"}})') == '"c"'
    assert elixir.run(f'GenServer.call({store}, {{:get, "other"}})') == ":hello"
    assert gen_server.call("store", Get("a")) == b"c"


@pytest.mark.parametrize(
    ("request_", "why"),
    [
        ("{:get, 1}", "key: expected str, got 1"),
        ("{:put, :a, 5, :red}", "value: expected bytes, got 5"),
        (
            '{:put, "a", "b", :green}',
            "colour: expected one of 'red', Atom('blue'), got Atom('green')",
        ),
        ("{:count, true}", "number: expected int, got True"),
        ("{:count, -1}", "a count is at least 0"),
        (
            ":next",
            "expected {:get, key} or {:put, key, value, colour} or {:count, number}, "
            "got Atom('next')",
        ),
    ],
)
def test_bmap_05_a_wrong_type_is_answered_and_not_handled(elixir, store, request_, why):
    answer = elixir.run(f"GenServer.call({store}, {request_})")
    assert answer.startswith("** {:exit, {{:badarg, ")
    assert why in answer
    assert elixir.run(f"GenServer.call({store}, {{:count, 3}})") == "3"  # it still runs


def test_bmap_05_a_struct_is_an_object_everywhere(elixir, echo):
    assert elixir.run(ORDERS) == ":ok"
    order = Order(7, 1.5, [Line("a"), Line("b", 2)], Atom("new"))
    there = At("counter", elixir.name)
    assert gen_server.call(there, (Atom("echo"), [order])) == [order]
    shown = gen_server.call(there, (Atom("inspect"), order))
    assert shown.startswith("%Depot.Order{")
    assert 'lines: [%Depot.Line{sku: "a", count: 1}' in shown
    unknown = elixir.run(f"GenServer.call({echo}, {{:show, ~D[2024-01-02]}})")
    assert "Atom('__struct__'): Atom('Elixir.Date')" in unknown


def test_bmap_05_an_object_is_sent_as_the_tuple_that_it_stands_for():
    assert decode(encode(Put("a", b"b", Colour.BLUE))) == ("put", "a", "b", "blue")
    assert [type(part) for part in decode(encode([Colour.RED, Colour.BLUE]))] == [str, Atom]
    assert fit(decode(encode(Put("a", b"b"))), Put) == Put("a", b"b")
    assert decode(encode(Count(3))) == ("count", 3)


def test_bmap_05_a_struct_with_wrong_fields_stays_a_dict():
    good = encode(Order(7))
    assert decode(good) == Order(7)
    wrong = decode(good.replace(b"a\x07", b"w\x01x"))
    assert type(wrong) is dict
    assert wrong["__struct__"] == "Elixir.Depot.Order"


def test_bmap_05_classes_are_checked_when_they_are_declared():
    with pytest.raises(BadArgument, match="write @dataclass below"):
        tagged("x")(object)
    with pytest.raises(BadArgument, match="runs code when an object is created"):
        struct("X.Y")(Count)
    with pytest.raises(BadArgument, match="Order is the class of this struct"):
        struct("Depot.Order")(Line)
    with pytest.raises(BadArgument, match="expected a str of 1 to"):
        tagged("")


class Odd(GenServer):
    """Most of its callbacks are no plain functions."""

    def init(self, arg):
        return Ok(arg)

    handle_cast = MethodType(max, 0)
    handle_info = partialmethod(lambda self, message, state: NoReply(message))

    @staticmethod
    def handle_call(request: Get, from_, state):
        return Reply(state)


def test_bmap_05_callbacks_may_be_any_callables(node):
    pid = gen_server.start(Odd, 5)
    process.send(pid, 7)
    assert gen_server.call(pid, ("get", "key")) == 7


@tagged("put")
@dataclass
class Unhashable:
    key: str
    value: bytes
    colour: Colour


@pytest.mark.parametrize(
    ("value", "annotation", "result"),
    [
        ("a", bytes | str, "a"),
        ("a", bytes | None, b"a"),
        (None, bytes | None, None),
        ([1, 2], list[float], [1.0, 2.0]),
        ((1, "a"), tuple[int, bytes], (1, b"a")),
        ((1, 2, 3), tuple[int, ...], (1, 2, 3)),
        ({"a": "b"}, dict[str, bytes], {"a": b"b"}),
        ((Atom("get"), "k"), Put | Get, Get("k")),
        ([(Atom("get"), "k")], list[Get], [Get("k")]),
        ("blue", Colour, Colour.BLUE),
        ([1, "a"], typing.List, [1, "a"]),  # noqa: UP006 - in annotations of users
        ({"a": 1}, typing.Dict, {"a": 1}),  # noqa: UP006
        ((1, 2), typing.Tuple, (1, 2)),  # noqa: UP006
        ("a", typing.Final[bytes], b"a"),
    ],
)
def test_bmap_05_annotations_convert_values(value, annotation, result):
    made = fit(value, annotation)
    assert made == result
    assert type(made) is type(result)


@pytest.mark.parametrize(
    ("value", "annotation", "why"),
    [
        (True, int, "expected int, got True"),
        ("a", Atom, "expected Atom, got 'a'"),
        ([1, "a"], list[int], r"\[1\]: expected int, got 'a'"),
        ({"a": 1}, dict[str, str], r"\['a'\]: expected str, got 1"),
        ((1,), tuple[int, int], "got 1 items"),
        (10**400, float, "expected float"),
        ({(Atom("put"), "a", "b", "red"): 1}, dict[Unhashable, int], "Unhashable has no hash"),
        (1, str | None, "expected str or NoneType, got 1"),
        ([(Atom("get"), 1)], list[Get], r"\[0\].key: expected str, got 1"),
    ],
)
def test_bmap_05_a_misfit_names_the_path_to_the_value(value, annotation, why):
    with pytest.raises(TypeMismatch, match=why):
        fit(value, annotation)


def test_bmap_06_elixir_gives_the_atom_of_a_module(elixir, node):
    assert module("Shop.Cart") == "Elixir.Shop.Cart"
    elixir.run("{:ok, _} = GenServer.start(Counter, 41, name: Shop.Cart)")
    assert gen_server.call(At(module("Shop.Cart"), elixir.name), Atom("next")) == 41
    elixir.run("GenServer.stop(Shop.Cart)")


@dataclass
class Unknown:
    value: int


@pytest.mark.parametrize(
    ("value", "path"),
    [
        ([{"a": {1, 2}}], "message[0]['a']"),
        ((1, datetime.date(2024, 1, 1)), "message[1]"),
        (decimal.Decimal(1), "message"),
        ({"f": len}, "message['f']"),
        ([Unknown(1)], "message[0]"),
        (Order(1, lines=[Line({1})]), "message.lines[0].sku"),
        (Put("a", {1}), "message.value"),
    ],
)
def test_bmap_07_what_has_no_term_raises_in_the_sender_with_its_path(value, path):
    with pytest.raises(NotSendable) as error:
        encode(value)
    assert error.value.path == path


def test_bmap_07_the_sender_gets_the_error(elixir, node):
    with pytest.raises(NotSendable, match=r"\[1\]"):
        gen_server.call(At("counter", elixir.name), (Atom("echo"), {1, 2}))
    with pytest.raises(NotSendable):
        process.send(At("counter", elixir.name), {1, 2})


def test_bmap_08_a_pid_keeps_its_meaning_when_it_is_sent_on(epmd, elixir, tmp_path):
    """Two otpy nodes in one mesh, and an Elixir node, send each other's pids around."""
    there = At("counter", elixir.name)
    mesh = {"discovery": [LocalDirectory(tmp_path)]}
    with python(epmd, "one", **mesh) as one, python(epmd, "two", **mesh) as two:
        with two.attached():
            pid = gen_server.start(Echo, None, name="echo")
        with one.attached():
            known = gen_server.call(At("echo", two.name), ("pid", None))
            assert known == pid
            assert gen_server.call(there, (Atom("echo"), known)) == pid  # back from Elixir
            elixir.run(f"Process.put(:echo, {code_of(known)})")
            assert elixir.run("GenServer.call(Process.get(:echo), {:ok, 1})") == "{:ok, 1}"
            assert elixir.run("Process.alive?(self()) and node(Process.get(:echo))") == (
                f':"{two.name}"'
            )
            beam = gen_server.call(there, (Atom("start"), module("Counter"), 7))[1]
            gen_server.call(At("echo", two.name), ("keep", beam))
        with two.attached():
            kept = gen_server.call("echo", "kept")
            assert kept == beam
            assert gen_server.call(kept, Atom("next")) == 7
            process.exit(kept, "kill")


def test_bmap_08_a_node_without_beam_gets_noconnection(epmd, elixir, tmp_path):
    mesh = {"discovery": [LocalDirectory(tmp_path)]}
    plain = start_node("plain@127.0.0.1", cookie="x" * 40, **mesh)
    with python(epmd, "one", **mesh) as one, plain:
        with plain.attached():
            gen_server.start(Echo, None, name="echo")
        with one.attached():
            beam = gen_server.call(
                At("counter", elixir.name), (Atom("start"), module("Counter"), 7)
            )
            gen_server.call(At("echo", plain.name), ("keep", beam[1]))
        with plain.attached():
            ref = process.monitor(gen_server.call("echo", "kept"))
            down = process.receive(timeout=60)
            assert (down.ref, down.reason) == (ref, "noconnection")
        with one.attached():
            process.exit(beam[1], "kill")


def test_bmap_09_the_crash_of_a_server_is_an_exception_with_the_frames_of_python(elixir, echo):
    code = f"""
    try do
      GenServer.call({echo}, {{:raise, "no such thing"}})
    catch
      :exit, {{{{error, stack}}, _}} -> Exception.format(:error, error, stack)
    end"""
    shown = elixir.run(code)
    assert "** (RuntimeError) (ValueError) no such thing" in shown
    assert "tests/beam/test_values.py:" in shown
    assert ":python.handle_call/0" in shown


def test_bmap_07_parts_of_a_reason_without_a_term_become_texts(elixir, echo):
    answer = elixir.run(f"GenServer.call({echo}, :unsendable)")
    assert answer.startswith("""** {:exit, {{"odd", "{1, 2}"}, {GenServer, :call, """)


def test_bmap_07_every_reason_has_a_term():
    circle = [1]
    circle.append(circle)
    crash = Crash("ValueError", "oops")
    for reason in (
        circle,
        ("shutdown", ("failed_to_start_child", Echo, crash)),
        (("noproc", ("gen_server", "call", ("nobody", Unknown(1), 5.0))), {1: {2}, len: 3}),
        float("nan"),
        ValueError("oops"),
    ):
        decode(encode(reason_out(reason)))
    assert reason_out(("shutdown", ("failed", crash)))[1][1][0]["message"] == "(ValueError) oops"


def test_bmap_09_an_exception_of_elixir_is_a_crash(elixir, node):
    server = gen_server.call(At("counter", elixir.name), (Atom("start"), module("Counter"), 1))[1]
    with pytest.raises(CallExit) as error:
        gen_server.call(server, Atom("raise"))
    assert error.value.reason == Crash("Elixir.ArgumentError", "no such thing")
    assert "Counter.handle_call/3" in error.value.reason.traceback_text


def test_bmap_09_a_crash_comes_back_as_it_was():
    try:
        raise ValueError("no (such)\nthing")
    except ValueError as error:
        crash = Crash.of(error)
    back = reason_in(decode(encode(reason_out(crash))))
    assert back == crash
    assert "tests/beam/test_values.py:" in back.traceback_text
    assert reason_in(decode(encode(reason_out(Crash("E", "m"))))) == Crash("E", "m")


@pytest.mark.parametrize(
    ("place", "text"),
    [
        ([(Atom("file"), [*b"lib/a.ex"]), (Atom("line"), 3)], "lib/a.ex:3: Shop.buy/1"),
        ([(Atom("file"), "lib/a.ex"), (Atom("line"), 3)], "lib/a.ex:3: Shop.buy/1"),
        ([(Atom("file"), None)], "(Atom('Elixir.Shop'), "),
        ([(Atom("file"), [1 << 40])], "(Atom('Elixir.Shop'), "),
        ([Atom("file")], "(Atom('Elixir.Shop'), "),
    ],
)
def test_bmap_09_a_stacktrace_may_have_any_terms(place, text):
    error = {Atom("__exception__"): True, Atom("message"): "oops"}
    crash = reason_in((error, [(module("Shop"), Atom("buy"), 1, place)]))
    assert crash.message == "oops"
    assert text in crash.traceback_text
