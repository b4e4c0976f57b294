"""Erlang and Elixir nodes beside otpy's own, for ``start_node(..., beam=Beam(...))``.

The node speaks Erlang's own distribution protocol, as a hidden node. You reach a process of a BEAM
node by its pid or by ``At(name, node)``, with the same functions as any other process.

**Values.** ``:undefined`` is ``Atom("undefined")``, not None. A member of an enum is sent as its
value. A map with keys that are equal only in Python, such as 1 and 1.0, arrives as a tuple of
pairs. Funs, ports, bit strings and the native records of OTP 29 arrive as objects that you can send
back.

**Exit reasons.** "normal", "shutdown", "kill", "killed", "noproc", "noconnection" and "timeout" are
atoms on the other side, and any other ``str`` is a binary. A Python exception arrives there as a
``RuntimeError`` with Python's frames, and an Elixir exception here as
``Crash("Elixir.ArgumentError", message)``.

**Connections.** ``node.list_("hidden")`` lists the BEAM nodes, and
``node.monitor_nodes(True, node_type="hidden")`` reports when they come and go. ``start_node``
raises ``NodeError`` if EPMD, Erlang's directory of nodes, is not running. A message that cannot be
read is dropped and logged. The Python node can also belong to an otpy cluster, whose other nodes
need their own ``beam=`` to reach BEAM processes.

## Children on the other side

A supervisor can have a child in the other language. Write a start function that asks the other node
to start a process, and then links to the new process. Here Elixir supervises a Python ``Worker``,
which the server ``Starter`` starts on request:

```python
from otpy import GenServer, Reply, gen_server


class Worker(GenServer):
    pass


class Starter(GenServer, name="starter"):
    def handle_call(self, arg, from_, state):
        return Reply(gen_server.start(Worker, arg))


gen_server.start(Starter, None)
```

```elixir
defmodule PythonWorker do
  def child_spec(arg), do: %{id: __MODULE__, start: {__MODULE__, :start_link, [arg]}}

  def start_link(arg) do
    pid = GenServer.call({:starter, :"py@127.0.0.1"}, arg)
    Process.link(pid)
    {:ok, pid}
  end
end

{:ok, sup} = Supervisor.start_link([{PythonWorker, 5}], strategy: :one_for_one)
length(Supervisor.which_children(sup))  # => 1
```

And here Python supervises an Elixir process:

```python
from otpy import ChildSpec, erpc, process, supervisor
from otpy.beam import Atom


def elixir_worker():
    _, pid = erpc.call("ex@127.0.0.1", "Agent.start", Atom("maps"), Atom("new"), [])
    process.link(pid)
    return pid


supervisor.start_link([ChildSpec("worker", (elixir_worker, ()))])
```

When the connection breaks, the supervisor starts a new child. If the old child traps exits, it must
stop itself on its ``Exit`` message, or you will have two children.

Do not call ``Supervisor.count_children/1`` on an Elixir supervisor that has a child on another
node, because the supervisor crashes.

## Names and groups

Connect to a BEAM node before you use the names of ``otpy.beam.global_`` or the groups of
``otpy.beam.pg``:

```python
from otpy import GenServer, gen_server, node
from otpy.beam import Atom, global_, pg


class Cart(GenServer):
    pass


node.connect("ex@127.0.0.1")
cart = gen_server.start(Cart, {"apples": 2})
assert global_.register_name(Atom("cart"), cart)
pg.start_link()
pg.join(Atom("carts"), cart)
```

```elixir
:sys.get_state({:global, :cart})  # => %{"apples" => 2}
```

**otpy does not repeat a ``node.connect`` that has failed.** If the Elixir node may start later,
call it again until it returns ``True``.

## A send timeout

If your Python program is suspended and accepts no more data, a BEAM node that sends to the program
waits forever. The process groups of the BEAM node hang too. With this setting, the BEAM node
disconnects after five seconds instead:

```sh
timeout="[{send_timeout,5000},{send_timeout_close,true}]"
kernel="inet_dist_listen_options $timeout inet_dist_connect_options $timeout"
iex --name ex@127.0.0.1 --cookie secret --erl "-kernel $kernel"
```
"""

from otpy.beam import _typed_requests as _typed_requests  # lets servers use ``tagged``
from otpy.beam import global_ as global_
from otpy.beam import pg as pg
from otpy.beam._machines.classes import struct, tagged
from otpy.beam._options import Beam
from otpy.beam._tls import Tls
from otpy.terms.atom import Atom, charlist, elixir, to_bytes

__all__ = [
    "Atom",
    "Beam",
    "Tls",
    "charlist",
    "elixir",
    "global_",
    "pg",
    "struct",
    "tagged",
    "to_bytes",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
