"""BGS: servers of either side, called by processes of the other."""

import pytest

from otpy import At, CallExit, GenServer, NoReply, Ok, Reply, gen_server, pool, process
from otpy.beam import Atom
from tests.beam.counter import HERE, Counter
from tests.beam.nodes import STEP_TIMEOUT


@pytest.fixture
def counter(node):
    return gen_server.start(Counter, 0, name="counter")


def test_bgs_01_call_and_cast_reach_a_server_of_otpy(elixir, counter):
    assert elixir.run(f"GenServer.call({HERE}, :next)") == "0"
    code = f"for _ <- 1..2000, do: GenServer.cast({HERE}, :more); GenServer.call({HERE}, :next)"
    assert elixir.run(code) == "2001"


class Isolated(GenServer, isolated=True):
    def init(self, arg):
        return Ok(None)

    def handle_call(self, request, from_, state):
        if request == "now":
            return Reply(request, state)
        process.send(process.self_pid(), from_)
        return NoReply(state)

    def handle_info(self, from_, state):
        gen_server.reply(from_, Atom("later"))
        return NoReply(state)


@pytest.mark.parametrize("start", [gen_server.start_link, pool.start_link], ids=["server", "pool"])
def test_calls_reach_an_isolated_server(elixir, node, start):
    start(Isolated, None, name="counter")
    assert elixir.run(f"GenServer.call({HERE}, :now)") == ":now"
    assert elixir.run(f"GenServer.call({HERE}, :later)") == ":later"


def test_bgs_02_calls_reach_a_server_of_elixir(elixir, node):
    there = At("counter", elixir.name)
    assert gen_server.call(there, (Atom("echo"), {"a": [1, None]})) == {"a": [1, None]}


def test_bgs_03_a_call_to_a_missing_name_exits_with_noproc(elixir, node):
    with pytest.raises(CallExit) as error:
        gen_server.call(At("nobody", elixir.name), 1)
    assert error.value.reason == "noproc"
    answer = elixir.run('GenServer.call({:nobody, :"py@127.0.0.1"}, 1)')
    assert answer.startswith("** {:exit, {:noproc, {GenServer, :call,")


def test_bgs_01_multi_call_abcast_and_stop_reach_a_server_of_otpy(elixir, counter):
    code = """
    nodes = [node(), :"py@127.0.0.1"]
    :abcast = GenServer.abcast(nodes, :counter, :more)
    {answers, []} = GenServer.multi_call(nodes, :counter, {:echo, 7})
    {length(answers), answers[:"py@127.0.0.1"], GenServer.stop({:counter, :"py@127.0.0.1"})}
    """
    assert elixir.run(code) == "{2, {:echo, 7}, :ok}"
    assert process.whereis("counter") is None
    answer = elixir.run('GenServer.stop({:counter, :"py@127.0.0.1"})')
    assert answer.startswith("** {:exit, {:noproc, {GenServer, :stop,")


def test_bgs_02_requests_whose_answers_come_as_messages(elixir, node):
    there = At("counter", elixir.name)
    requests = [gen_server.send_request(there, (Atom("echo"), n)) for n in range(3)]
    answers = [gen_server.receive_response(request, STEP_TIMEOUT) for request in requests]
    assert answers == [("reply", 0), ("reply", 1), ("reply", 2)]
    missing = gen_server.send_request(At("nobody", elixir.name), 1)
    assert gen_server.receive_response(missing, STEP_TIMEOUT)[1][0] == "noproc"


def test_a_call_of_an_unknown_node_fails_at_once(node):
    with pytest.raises(CallExit) as error:
        gen_server.call(At("counter", "nobody@127.0.0.1"), 1)
    assert error.value.reason == ("nodedown", "nobody@127.0.0.1")


@pytest.mark.parametrize("overflow", ["refuse", "drop_oldest"])
def test_a_call_of_elixir_that_a_full_mailbox_loses_exits_at_once(elixir, node, overflow):
    gen_server.start(Counter, 0, name="counter", max_queue=1, overflow=overflow)
    code = f"""
    :sys.suspend({HERE})
    requests = for _ <- 1..2, do: :gen_server.send_request({HERE}, :next)
    :sys.resume({HERE})
    for request <- requests, do: :gen_server.receive_response(request, 30_000)
    """
    answers = ["reply: 0", f'error: {{{{"mailbox_full", 1}}, {HERE}}}']
    assert elixir.run(code) == f"[{', '.join(answers[:: 1 if overflow == 'refuse' else -1])}]"


def test_elixir_cannot_wait_for_room_and_loses_nothing(elixir, node):
    gen_server.start(Counter, 0, name="counter", max_queue=1)
    code = f"for _ <- 1..50, do: GenServer.cast({HERE}, :more); GenServer.call({HERE}, :next)"
    assert elixir.run(code) == "50"
