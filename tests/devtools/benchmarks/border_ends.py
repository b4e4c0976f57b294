"""The otpy end of the rows about BEAM nodes; it runs in an OS process of its own."""

import time

from otpy import At, Pid, gen_server, process, self_pid, start_node
from otpy.beam import Atom, Beam
from tests.devtools.benchmarks.remote_ends import COOKIE, Counter

CALLERS = 50  # at once, as in ``beam.exs``


class End:
    """A node that is connected with BEAM nodes, or with none if ``port`` is 0."""

    def __init__(self, name: str, cookie: str, port: int) -> None:
        beam = Beam(cookie=cookie, epmd_port=port) if port else None
        self.node = start_node(name, cookie=COOKIE, discovery=[], beam=beam)

    def serve(self) -> bool:
        with self.node.attached():
            gen_server.start(Counter, 0, name="bench")
        return True

    def remote_call(self, count: int, there: str) -> float:
        """Return the seconds for one call of a green process."""
        return self._callers(1, count, there)

    def remote_callers(self, count: int, there: str) -> float:
        """Return the seconds for one call while many processes call."""
        return self._callers(CALLERS, count, there)

    def _callers(self, callers: int, count: int, there: str) -> float:
        with self.node.attached():
            me, share = self_pid(), count // callers + 1
            server: Pid = gen_server.call(At("bench", there), Atom("pid"))

            def calls() -> None:
                for _ in range(share):
                    gen_server.call(server, Atom("get"), timeout=60)
                process.send(me, "done")

            start = time.perf_counter()
            for _ in range(callers):
                process.spawn(calls, green=True)
            for _ in range(callers):
                process.receive(str)
            return (time.perf_counter() - start) / (callers * share)

    def close(self) -> None:
        self.node.stop()
