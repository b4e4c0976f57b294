"""BGS-12: state machines of either side, called by the other."""

from otpy import At, GenStatem, gen_server, gen_statem
from otpy.beam import Atom
from otpy.gen_statem import Call, Cast, KeepStateAndData, NextState, Ok, Reply

DOOR = """
defmodule Door do
  @behaviour :gen_statem
  def callback_mode, do: :handle_event_function
  def init(_), do: {:ok, :closed, nil}
  def handle_event({:call, from}, :state, state, _),
    do: {:keep_state_and_data, {:reply, from, state}}
  def handle_event(:cast, state, _, data), do: {:next_state, state, data}
end
{:ok, _} = :gen_statem.start({:local, :door}, Door, nil, [])
:ok"""


class Door(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        return Ok("closed", None)

    def handle_event(self, kind, content, state, data):
        match kind, content:
            case Call(from_), "state":
                return KeepStateAndData(Reply(from_, Atom(state)))
            case Cast(), _:
                return NextState(str(content), data)


def test_bgs_12_elixir_calls_a_state_machine_of_otpy(elixir, node):
    gen_statem.start(Door, None, name="door")
    there = '{:door, :"py@127.0.0.1"}'
    assert (
        elixir.run(f":gen_statem.cast({there}, :open); :gen_statem.call({there}, :state)")
        == ":open"
    )
    assert elixir.run(f":gen_statem.call({there}, :state, 5000)") == ":open"


def test_bgs_12_python_calls_a_state_machine_of_elixir(elixir, node):
    assert elixir.run(DOOR) == ":ok"
    there = At("door", elixir.name)
    gen_statem.cast(there, Atom("open"))
    assert gen_statem.call(there, Atom("state")) == "open"
    assert gen_server.call(there, Atom("state")) == "open"
    elixir.run(":gen_statem.stop(:door)")
