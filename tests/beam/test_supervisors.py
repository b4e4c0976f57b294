"""BGS-07 and 09: supervisors with children on the other side."""

from otpy import At, ChildSpec, Exit, GenServer, Ok, Reply, Stop, gen_server, process, supervisor
from otpy.beam import Atom
from otpy.testing import eventually
from tests.beam.nodes import STEP_TIMEOUT
from tests.beam.servers import Server

CHILD = """
defmodule PythonChild do
  def child_spec(arg), do: %{id: PythonChild, start: {PythonChild, :start_link, [arg]}}

  def start_link(arg) do
    pid = GenServer.call({:starter, :"py@127.0.0.1"}, {:start, arg})
    Process.link(pid)
    {:ok, pid}
  end
end
"""


class Starter(GenServer, green=True):
    """Starts the children that a supervisor of Elixir asks for."""

    def init(self, arg):
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(gen_server.start(Server, request[1], name="child"), state)


def test_bgs_07_a_supervisor_of_elixir_restarts_and_ends_a_child_in_python(elixir, node):
    gen_server.start(Starter, None, name="starter")
    elixir.run(CHILD)
    code = """
    {:ok, boss} = Supervisor.start_link([{PythonChild, 5}], strategy: :one_for_one)
    Process.register(boss, :boss)
    Process.unlink(boss)
    """
    assert elixir.run(code) == "true"
    first = process.whereis("child")
    process.exit(first, "crash")
    second = eventually(lambda: (pid := process.whereis("child")) != first and pid, STEP_TIMEOUT)
    ref = process.monitor(second)
    assert elixir.run("Supervisor.terminate_child(:boss, PythonChild)") == ":ok"
    down = process.receive(timeout=STEP_TIMEOUT)
    assert (down.ref, down.reason) == (ref, "shutdown")
    assert elixir.run("Supervisor.stop(:boss)") == ":ok"


def test_bgs_07_the_children_of_elixir_can_be_counted_as_the_manual_says(elixir, node):
    gen_server.start(Starter, None, name="starter")
    elixir.run(CHILD)
    code = """
    {:ok, boss} = DynamicSupervisor.start_link(strategy: :one_for_one)
    {:ok, _} = DynamicSupervisor.start_child(boss, {PythonChild, 5})
    active = DynamicSupervisor.count_children(boss).active
    Supervisor.stop(boss)
    {:ok, boss} = Supervisor.start_link([{PythonChild, 5}], strategy: :one_for_one)
    children = length(Supervisor.which_children(boss))
    Supervisor.stop(boss)
    {active, children}
    """
    assert elixir.run(code) == "{1, 1}"


def test_bgs_07_a_child_in_python_that_traps_exits_ends_in_order(elixir, node):
    ended = []

    class Tidy(Server, green=True):
        def init(self, arg):
            process.flag(trap_exit=True)
            return Ok(arg)

        def handle_info(self, message, state):
            match message:
                case Exit(reason=reason):  # of the supervisor, which is not the parent here
                    return Stop(reason, state)

        def terminate(self, reason, state):
            ended.append(reason)

    class StartsTidy(Starter, green=True):
        def handle_call(self, request, from_, state):
            return Reply(gen_server.start(Tidy, request[1]), state)

    gen_server.start(StartsTidy, None, name="starter")
    elixir.run(CHILD)
    code = """
    {:ok, boss} = Supervisor.start_link([{PythonChild, 5}], strategy: :one_for_one)
    Supervisor.stop(boss)
    """
    assert elixir.run(code) == ":ok"
    assert ended == ["shutdown"]


def test_bgs_09_a_supervisor_of_otpy_restarts_and_ends_a_child_in_elixir(elixir, node):
    def elixir_child():
        start = (Atom("start"), Atom("Elixir.Counter"), 7)
        _, pid = gen_server.call(At("counter", elixir.name), start)
        process.link(pid)
        return pid

    boss = supervisor.start_link([ChildSpec("ex", (elixir_child, ()))], strategy="one_for_one")

    def child():
        return supervisor.which_children(boss)[0].pid

    first = child()
    process.exit(first, Atom("crash"))
    second = eventually(lambda: (pid := child()) != first and pid, STEP_TIMEOUT)
    assert gen_server.call(second, Atom("next")) == 7
    ref = process.monitor(second)
    supervisor.stop(boss)
    down = process.receive(where=lambda message: getattr(message, "ref", None) == ref)
    assert down.reason == "shutdown"
