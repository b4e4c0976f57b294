"""BGS-10 and BGS-11: functions of the other side, by ``erpc`` and ``rpc``."""

import threading

import pytest

from otpy import (
    BadArgument,
    Crash,
    NotSendable,
    ProcessExit,
    RemoteError,
    RemoteTimeout,
    agent,
    erpc,
    process,
    rpc,
)
from otpy.beam import Atom, Beam
from tests.beam.nodes import python
from tests.helpers.waiting import until

HERE = ':"py@127.0.0.1"'


def add(one, two):
    return one + two


async def add_later(one, two):
    return one + two


def fails(how):
    if how == "exit":
        raise ProcessExit("enough")
    if how == "unsendable":
        return {1, 2}
    raise ValueError("no such thing")


@pytest.fixture
def published(epmd):
    """A node with functions for Elixir."""
    seen = threading.Event()
    functions = {
        "Shop.add": add,
        "Shop.add_later": add_later,
        ":shop.fails": fails,
        "Shop.seen": seen.set,
        "Shop.next": lambda state: (state, state + 1),
    }
    with python(epmd, beam={"functions": functions}) as started, started.attached():
        yield seen


def test_bgs_10_erpc_and_rpc_run_published_functions(elixir, published):
    assert elixir.run(f"for _ <- 1..50, do: :erpc.call({HERE}, Shop, :add, [1, 2])") == str(
        [3] * 50
    )
    assert elixir.run(f"for _ <- 1..50, do: :rpc.call({HERE}, Shop, :add, [1, 2])") == str([3] * 50)
    assert elixir.run(f"{{:erpc.call({HERE}, Shop, :add_later, [1, 2], 60_000)}}") == "{3}"
    assert elixir.run(f"{{:erpc.multicall([{HERE}, node()], Shop, :add, [1, 2])}}").startswith(
        "{[ok: 3, error: "
    )
    assert elixir.run(f"{{:erpc.cast({HERE}, Shop, :seen, [])}}") == "{:ok}"
    assert published.wait(60)


@pytest.mark.parametrize(
    ("module", "function", "args"),
    [
        (":os", ":cmd", "['true']"),
        ("Shop", ":subtract", "[1, 2]"),
        (":shop", ":add", "[1, 2]"),
        (":builtins", ":print", "[1]"),
    ],
)
def test_bgs_10_anything_else_is_notsup(elixir, published, module, function, args):
    answer = elixir.run(f"{{:rpc.call({HERE}, {module}, {function}, {args})}}")
    assert answer == "{{:badrpc, :notsup}}"
    answer = elixir.run(f"{{:erpc.call({HERE}, {module}, {function}, {args})}}")
    assert answer.startswith("** {:error, {:erpc, :notsup}")
    assert "notsup" in elixir.run(f"""
        ref = :erlang.spawn_request({HERE}, {module}, {function}, {args}, [:monitor])
        receive do {{:spawn_reply, ^ref, :error, why}} -> why end""")


def test_bgs_10_the_caller_gets_the_failure_of_a_function(elixir, published):
    call = f":erpc.call({HERE}, :shop, :fails, "
    answer = elixir.run(f"{{{call}[:raise])}}")
    assert "RuntimeError" in answer
    assert "(ValueError) no such thing" in answer
    assert "test_functions.py" in answer
    assert elixir.run(f"{{{call}[:exit])}}") == '** {:exit, {:exception, "enough"}}'
    assert "not_sendable" in elixir.run(f"{{{call}[:unsendable])}}")
    assert "(TypeError)" in elixir.run(f"{{:rpc.call({HERE}, Shop, :add, [1])}}")


def test_bgs_12_an_agent_runs_published_functions(elixir, published):
    agent.start(lambda: 5, name="total")
    there = f"{{:total, {HERE}}}"
    assert elixir.run(f"Agent.get({there}, Shop, :add, [1])") == "6"
    assert elixir.run(f"Agent.update({there}, Shop, :add, [2])") == ":ok"
    assert elixir.run(f"Agent.cast({there}, Shop, :add, [3])") == ":ok"
    assert elixir.run(f"Agent.get_and_update({there}, Shop, :next, [])") == "10"
    assert agent.get("total", lambda state: state) == 11


def test_bgs_12_a_fun_is_refused_and_the_agent_goes_on(elixir, published):
    agent.start(lambda: 5, name="total")
    there = f"{{:total, {HERE}}}"
    for function in ("fn n -> n end", "Shop, :unknown, []"):
        answer = elixir.run(f"Agent.get({there}, {function})")
        assert answer.startswith("** {:exit, {{:badarg, ")
        assert "published" in answer
        assert elixir.run(f"Agent.cast({there}, {function})") == ":ok"
    assert elixir.run(f"Agent.get({there}, Shop, :add, [1])") == "6"


def test_bgs_10_only_functions_under_valid_names_can_be_published():
    for functions in ({"add": add}, {"Shop.add": 1}, {1: add}, [add]):
        with pytest.raises(BadArgument, match="functions="):
            Beam(cookie="x", functions=functions)


def test_bgs_11_erpc_calls_functions_of_elixir_and_erlang(elixir, node):
    there = elixir.name
    assert erpc.call(there, "Enum.sum", [1, 2, 3]) == 6
    assert erpc.call(there, ":lists.reverse", [1, 2]) == [2, 1]
    assert erpc.call(there, "Map.has_key?", {"a": 1}, "a") is True
    assert erpc.multicall([there, there], "Enum.sum", [1]) == [("ok", 1), ("ok", 1)]
    assert rpc.call(there, ":erlang.node") == there
    sum_ = erpc.call(there, "Function.capture", Atom("Elixir.Enum"), Atom("sum"), 1)
    assert erpc.call(there, sum_, [3, 4]) == 7


def test_bgs_11_its_output_goes_to_its_own_node(elixir, node):
    assert erpc.call(elixir.name, "IO.puts", "said by Python", timeout=60) == "ok"
    erpc.cast(elixir.name, "Application.put_env", Atom("otpy"), Atom("cast"), "seen")
    until(lambda: elixir.run("Application.get_env(:otpy, :cast)") == '"seen"')


def test_bgs_11_a_failure_there_is_a_remote_error(elixir, node):
    with pytest.raises(RemoteError) as error:
        erpc.call(elixir.name, "String.to_integer", 5)
    assert error.value.reason[0] == "function_clause"
    with pytest.raises(RemoteError) as error:
        erpc.call(elixir.name, "String.to_existing_atom", "there is no such atom")
    with pytest.raises(RemoteError) as error:
        erpc.call(elixir.name, "Enum.fetch!", [1], 7)
    assert type(error.value.reason) is Crash
    assert error.value.reason.type == "Elixir.Enum.OutOfBoundsError"
    with pytest.raises(RemoteError) as error:
        erpc.call(elixir.name, ":erlang.exit", Atom("boom"))
    assert error.value.reason == ("exception", "boom")
    with pytest.raises(RemoteError) as error:
        erpc.call(elixir.name, "Shop.Nothing.there")
    assert error.value.reason[0] == "undef"


def test_bgs_11_a_call_has_a_time_out_and_leaves_no_message(elixir, node):
    with pytest.raises(RemoteTimeout):
        erpc.call(elixir.name, "Process.sleep", 300, timeout=0.05)
    assert erpc.call(elixir.name, "Process.sleep", 400) == "ok"  # the late answer came meanwhile
    assert process.info(process.self_pid(), "message_queue_len") == {"message_queue_len": 0}


def test_bgs_11_mistakes_are_reported_to_the_caller(elixir, node):
    with pytest.raises(BadArgument, match="expected a function, or the name"):
        erpc.call(elixir.name, "sum", [1])
    with pytest.raises(BadArgument, match="is this node"):
        erpc.call(node.name, "Enum.sum", [1])
    with pytest.raises(NotSendable, match="runs no functions of Python"):
        erpc.call(elixir.name, add, 1, 2)
    with pytest.raises(NotSendable, match="set"):
        erpc.call(elixir.name, "Enum.sum", {1})
    with pytest.raises(RemoteError) as error:
        erpc.call("nobody@127.0.0.1", "Enum.sum", [1])
    assert error.value.reason == ("erpc", "noconnection")
