"""``otpy lead --forward``: the node's part in passing signals on to the program.

The guardian starts the node with these signals blocked, so none of the node's usual handlers sees
them. The node's helper processes inherit that mask, and the program does not.

A signal arrives by one of two routes: directly, or as a message from the guardian. A signal from a
terminal, or to the process group, takes both routes, and must still be passed on only once.
"""

import signal
import threading
from collections.abc import Callable
from functools import partial
from typing import Literal, NamedTuple

from otpy._system import clocks
from otpy._system.terminal import discard_failing_output
from otpy.tools.run.pipe import Pipe, ignore

DUPLICATE_TIME = 1.0  # seconds within which one signal arrives by both routes

Route = Literal["direct", "guardian"]


class Arrival(NamedTuple):
    number: int
    route: Route
    time: float


class Duplicates:
    def __init__(self) -> None:
        self._unpaired: list[Arrival] = []

    def is_first(self, new: Arrival) -> bool:
        """Record an arrival; return False if its signal has just come by the other route."""
        self._unpaired = [one for one in self._unpaired if new.time - one.time < DUPLICATE_TIME]
        for earlier in self._unpaired:
            if earlier.number == new.number and earlier.route != new.route:
                self._unpaired.remove(earlier)
                return False
        self._unpaired.append(new)
        return True


def start_relay(numbers: frozenset[int], pipe: Pipe, forward: Callable[[int], None]) -> None:
    """Call ``forward`` on another thread whenever otpy gets one of these signals."""
    duplicates = Duplicates()
    lock = threading.Lock()

    def relay(route: Route, receive: Callable[[], int]) -> None:
        while True:
            number = receive()
            with lock:
                if duplicates.is_first(Arrival(number, route, clocks.monotonic())):
                    forward(number)

    for number in numbers:
        signal.signal(number, ignore)  # macOS discards an ignored signal even if it is blocked
    if signal.SIGHUP in numbers:
        discard_failing_output(has_hung_up=True)  # the node outlives its terminal
    for args in (("direct", partial(signal.sigwait, numbers)), ("guardian", pipe.receive_signal)):
        threading.Thread(target=relay, args=args, name="otpy-relay", daemon=True).start()
