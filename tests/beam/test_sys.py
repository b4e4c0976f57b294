"""BGS-06: ``sys`` across the border. Answers have the shape that the caller's side knows."""

import pytest

from otpy import At, CallExit, gen_server, sys
from otpy.beam import Atom
from tests.beam.counter import HERE, Counter


@pytest.fixture
def counter(node):
    return gen_server.start(Counter, 5, name="counter")


@pytest.mark.parametrize(
    ("code", "answer"),
    [
        (f":sys.get_state({HERE})", "5"),
        (f"[:sys.suspend({HERE}), :sys.resume({HERE})]", "[:ok, :ok]"),
        (f":sys.statistics({HERE}, :get)", "{:ok, :no_statistics}"),
        (
            f"""
            began = :calendar.local_time()
            :ok = :sys.statistics({HERE}, true)
            5 = GenServer.call({HERE}, :next)
            {{:ok, [{{:start_time, since}}, {{:current_time, now}}, {{:reductions, _}} | counts]}} =
              :sys.statistics({HERE}, :get)
            :ok = :sys.statistics({HERE}, false)
            {{counts, began <= since and since <= now and now <= :calendar.local_time()}}
            """,
            "{[messages_in: 1, messages_out: 1], true}",
        ),
        (
            f"""
            :sys.log({HERE}, true)
            GenServer.cast({HERE}, :more)
            GenServer.call({HERE}, :next)
            {{:ok, events}} = :sys.log({HERE}, :get)
            me = self()
            [{{:in, cast}}, {{:in, call}}, {{:out, reply, ^me}}] = events
            {{:"$gen_call", {{^me, _}}, :next}} = call
            {{cast, reply}}
            """,
            '{{:"$gen_cast", :more}, 6}',
        ),
        (f"[:sys.trace({HERE}, false), :sys.no_debug({HERE})]", "[:ok, :ok]"),
        (f"[:sys.terminate({HERE}, :normal), Process.sleep(0)]", "[:ok, :ok]"),
    ],
)
def test_bgs_06_elixir_looks_into_a_server_of_otpy(elixir, counter, code, answer):
    assert elixir.run(code) == answer


def test_bgs_06_elixir_gets_a_status_of_erlangs_shape(elixir, counter):
    code = f"""
    {{:status, pid, {{:module, :gen_server}}, [_, state, _, _, parts]}} = :sys.get_status({HERE})
    [{{'State', value}}] = parts |> Keyword.get_values(:data) |> List.last()
    {{is_pid(pid), state, value}}
    """
    assert elixir.run(code) == "{true, :running, 5}"


def test_bgs_06_a_function_of_elixir_cannot_change_the_state(elixir, counter):
    answer = elixir.run(f":sys.replace_state({HERE}, fn n -> n + 1 end)")
    assert answer.startswith("** {:error, {:callback_failed")
    assert sys.get_state("counter") == 5


def test_bgs_06_otpy_looks_into_a_server_of_elixir(elixir, node):
    there = At("counter", elixir.name)
    _, pid = gen_server.call(there, (Atom("start"), Atom("Elixir.Counter"), 7))
    assert sys.get_state(pid) == 7
    status = sys.get_status(pid)
    assert (status["pid"], status["status"], status["state"]) == (pid, "running", 7)
    assert sys.statistics(pid, "get") == "no_statistics"
    sys.statistics(pid, True)
    gen_server.call(pid, Atom("next"))
    assert sys.statistics(pid, "get") == {"messages_in": 1, "messages_out": 1}
    sys.suspend(pid)
    assert sys.get_status(pid)["status"] == "suspended"
    sys.resume(pid)
    sys.log(pid, 3)
    gen_server.call(pid, Atom("next"))
    assert [event[0] for event in sys.log(pid, "get")] == ["in", "out"]
    sys.terminate(pid, Atom("done"))
    with pytest.raises(CallExit) as error:
        sys.get_state(pid)
    assert error.value.reason == "noproc"
