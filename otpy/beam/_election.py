"""Elections between processes of this node and of BEAM nodes, by a name in ``global``."""

from dataclasses import dataclass
from typing import Any, ClassVar

from otpy import gen_server, process
from otpy._runtime._current import current
from otpy.beam import global_ as beam_global
from otpy.beam._global_server import HeldNames, Register, Release, server_of
from otpy.election._elector import Elections
from otpy.election.store import (
    Acquired,
    Holder,
    Lost,
    Now,
    Store,
    StoreElection,
    Taken,
    Watch,
    pid_of,
)
from otpy.terms.errors import BadArgument, NodeError, NotSendable, ReceiveTimeout, StoreError
from otpy.terms.errors import StoreRefused as Refused
from otpy.terms.messages import Down
from otpy.terms.names import pid_to_stored
from otpy.terms.pid import Pid

RETRY_PAUSE = 1.0  # seconds until a follower tries again although nothing has changed


@dataclass(frozen=True)
class BeamGlobal(StoreElection):
    """An election in which Python processes compete with Erlang or Elixir processes.

    With ``BeamGlobal(Atom("warmer"))``, the leader is the process that holds the name ``:warmer``
    in Erlang's ``global``. Your node must be connected with an Erlang or Elixir node.

    There is no fencing token, and two leaders can overlap. If the connection with one of several
    such nodes breaks, that node can elect another leader at once, while your ``surrendered`` is
    still running.

    ``election.call`` reaches the leader in either language. If an Elixir leader ends during your
    call, you get ``MaybeHandled``, which means that the leader may or may not have handled the
    request.
    """

    # A process of a BEAM node would not refuse a call that was meant for its successor.
    remembers_leader: ClassVar[bool] = False

    name: Any

    def __post_init__(self) -> None:
        """Accept any name; the store checks it."""

    def store(self, candidate: str, now: Now) -> Store[Any]:
        return BeamStore(self.name, candidate, now)

    def watch(self, candidate: str, now: Now) -> Watch:
        return BeamWatch(self.name)


class BeamStore(Store[Pid]):
    """The registrations of one candidate; its session is the face that has the name."""

    def __init__(self, name: Any, candidate: str, now: Now) -> None:
        self.node = current().node
        try:
            self.name = beam_global._key_of(name)
            self.server = server_of(self.node)
        except (BadArgument, NotSendable) as error:
            raise Refused(str(error)) from None
        self.pid = pid_of(candidate)
        self.now = now

    def acquire(self, session: Pid | None, timeout: float) -> Acquired[Pid] | Taken[Pid]:
        sent = self.now()
        if located(self.name.value) not in (None, self.pid):
            return Taken(RETRY_PAUSE)
        elector = self.node.own(Elections).electors.get(self.pid)
        request: Any = Register(self.name, self.pid, None if elector is None else elector.pid)
        result: Any = gen_server.call(self.server, request, timeout=None)
        if isinstance(result, str):
            raise StoreError(result)
        return Acquired(sent, None, result) if isinstance(result, Pid) else Taken(RETRY_PAUSE)

    def renew(self, session: Pid, timeout: float) -> float | Lost:
        sent = self.now()
        return sent if session in self.node.own(HeldNames).machine.faces else Lost("key_gone")

    def release(self, session: Pid, timeout: float) -> None:
        request: Any = Release(self.name, self.pid)
        gen_server.call(self.server, request, timeout=None)

    def holder(self, timeout: float) -> Holder | None:
        pid = located(self.name.value)
        return None if pid is None else Holder(pid_to_stored(pid), None)


class BeamWatch(Watch):
    """The wait for the end of the process that has the name."""

    def __init__(self, name: Any) -> None:
        self.name = name

    def wait(self, seconds: float) -> bool:
        pid = located(self.name)
        if pid is None:
            return True
        ref = process.monitor(pid)
        try:
            process.receive(Down, where=lambda down: down.ref == ref, timeout=seconds)
        except ReceiveTimeout:
            return False
        finally:
            process.demonitor(ref, flush=True)
        return True


def located(name: Any) -> Pid | None:
    """Return the process that has the name. Raises ``StoreError`` without a BEAM node to ask."""
    try:
        return beam_global.whereis_name(name)
    except NodeError as error:
        raise StoreError(str(error)) from None
