"""BGLOB-07: elections between processes of otpy and of Elixir."""

import pytest

from otpy import Ok, Reply, election, gen_server, process
from otpy import node as nodes_
from otpy.beam import Atom
from otpy.election import BeamGlobal, Leader
from otpy.terms.errors import StoreError
from tests.beam.nodes import Elixir, join

# A candidate in Elixir, which tells the process "log" of Python when it leads.
CANDIDATE = """
log = {:log, :"py@127.0.0.1"}
try_it = fn again ->
  case :global.register_name(:warmer, self()) do
    :yes ->
      send(log, {:elected, NAME})
      receive do :stop -> send(log, {:surrendered, NAME}) end
    :no ->
      case :global.whereis_name(:warmer) do
        :undefined -> :ok
        pid ->
          ref = Process.monitor(pid)
          receive do {:DOWN, ^ref, _, _, _} -> :ok end
      end
      again.(again)
  end
end
Process.put(:candidate, spawn(fn -> try_it.(try_it) end))"""


class Warmer(Leader, election=BeamGlobal(Atom("warmer"))):
    def init(self, name):
        return Ok(name)

    def handle_call(self, request, from_, name):
        return Reply(name)

    def elected(self, name, lease):
        assert lease.valid()
        process.send("log", ("elected", name))

    def surrendered(self, name):
        process.send("log", ("surrendered", name))


@pytest.fixture
def beams(epmd, tmp_path, node):
    """Three Elixir nodes in one cluster, which ends with the test, and Python with them."""
    started = [Elixir(epmd, name, tmp_path) for name in ("el1", "el2", "el3")]
    join(started)
    assert nodes_.connect(started[0].name)
    process.register(process.self_pid(), "log")
    yield started
    for one in started:
        one.stop()


def stand(beam, name):
    """Start a candidate in Elixir."""
    beam.run(CANDIDATE.replace("NAME", f'"{name}"'))


def heard(count=1):
    """Return what happens next to the candidates."""
    return [process.receive(tuple, timeout=60) for _ in range(count)]


def test_bglob_07_one_process_leads_of_those_in_python_and_elixir(node, beams):
    one = gen_server.start(Warmer, "one")
    assert heard() == [("elected", "one")]
    assert election.leader(Warmer) == one
    stand(beams[1], "ex")
    gen_server.stop(one)
    assert heard(2) == [("surrendered", "one"), ("elected", "ex")]
    two = gen_server.start(Warmer, "two")
    assert election.leader(Warmer).node == beams[1].name
    beams[1].stop()  # kill -9
    assert heard() == [("elected", "two")]
    assert election.leader(Warmer) == two
    stand(beams[2], "ex")
    process.exit(two, "kill")
    assert heard() == [("elected", "ex")]
    beams[2].run("send(Process.get(:candidate), :stop)")
    assert heard() == [("surrendered", "ex")]


def test_a_call_follows_the_lead_from_python_to_elixir_and_back(node, elixir):
    def served_by(expected):
        request = (Atom("echo"), "ex")
        assert election.call(Warmer, request, 60.0) == expected

    assert nodes_.connect(elixir.name)
    process.register(process.self_pid(), "log")
    one = gen_server.start(Warmer, "one")
    served_by("one")
    gen_server.stop(one)
    elixir.run(
        "Enum.find(Stream.repeatedly(fn -> Process.sleep(10); "
        "GenServer.start(Counter, 0, name: {:global, :warmer}) end), &match?({:ok, _}, &1))"
    )
    two = gen_server.start(Warmer, "two")
    served_by("ex")
    elixir.run("GenServer.stop({:global, :warmer})")
    served_by("two")
    gen_server.stop(two)


def test_bglob_05_and_07_a_leader_surrenders_when_one_connection_of_several_breaks(node, beams):
    leader = gen_server.start(Warmer, "py")
    assert heard() == [("elected", "py")]
    stand(beams[2], "ex")
    for _ in range(5):
        beams[2].run('Node.disconnect(:"py@127.0.0.1")')
        events = heard(2)
        assert ("surrendered", "py") in events
        if ("elected", "ex") in events:
            beams[2].run("send(Process.get(:candidate), :stop)")
            assert heard(2) == [("surrendered", "ex"), ("elected", "py")]
            stand(beams[2], "ex")
        else:
            assert events == [("surrendered", "py"), ("elected", "py")]
    assert process.alive(leader)


def test_bglob_07_without_a_beam_node_nobody_leads(node):
    candidate = gen_server.start(Warmer, "alone")
    with pytest.raises(StoreError, match="connected with no BEAM node"):
        election.leader(Warmer)
    assert process.alive(candidate)
