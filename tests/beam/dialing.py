"""A scenario in which both nodes dial at the same time."""

import threading

from otpy import (
    At,
    NodeDown,
    gen_server,
    process,
)
from otpy import node as nodes
from otpy.beam import Atom
from otpy.testing import eventually
from tests.beam.counter import Counter
from tests.beam.nodes import STEP_TIMEOUT, python


def both_dial_at_once(epmd, elixir, **beam):
    """The names are greater and smaller than that of the Elixir node, so each side wins once."""
    for name in ("aa", "zz"):
        with python(epmd, name=name, beam=beam) as node, node.attached():
            nodes.monitor_nodes(True, node_type="hidden")
            gen_server.start(Counter, 0, name="counter")
            there, here = At("counter", elixir.name), f'{{:counter, :"{name}@127.0.0.1"}}'
            for _ in range(30):
                answers = []
                call = threading.Thread(
                    target=lambda answers=answers, here=here: answers.append(
                        elixir.run(f"GenServer.call({here}, :same, 60000)")
                    )
                )
                call.start()
                assert gen_server.call(there, (Atom("echo"), 1), STEP_TIMEOUT) == 1
                call.join()
                assert answers == [":same"]
                # A handshake of this round that the Elixir node read only in the next one would
                # take the place of its own attempt there, and fail.
                dialed = node.router.beams._dialed
                eventually(
                    lambda dialed=dialed: all(one.over for one in list(dialed.values())),
                    STEP_TIMEOUT,
                )
                elixir.run(f'Node.disconnect(:"{name}@127.0.0.1")')
                process.receive(NodeDown, timeout=STEP_TIMEOUT)
