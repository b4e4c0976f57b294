"""Learning which release of Erlang/OTP another node runs, because some answers depend on it.

The question is a call of ``rex``, the server that every BEAM has for ``rpc``. It comes right after
the handshake, and nothing else is read before its answer.
"""

from typing import Any, Final

from otpy.beam._machines import link
from otpy.beam._machines.etf import ImproperList
from otpy.beam._machines.link import CALL, DEMONITOR, Frame, call_frames
from otpy.terms.atom import Atom
from otpy.terms.names import At
from otpy.terms.pid import Creation, Pid, Ref

NEWEST_RELEASE: Final = 1000  # stands for the release of a node that does not report it
REX: Final = Atom("rex")


class Question:
    """The question of the node ``local`` to the node ``peer``."""

    def __init__(self, local: Creation, peer: str) -> None:
        self._me = Pid(local.started, local.node, local.bits, 0)  # no process has this number
        self._ref = Ref(local.started, local.node, local.bits, 0)
        self._to = At("rex", peer)

    def frames(self) -> list[Frame]:
        function = (Atom("call"), Atom("erlang"), Atom("system_info"), [Atom("otp_release")])
        return call_frames(self._me, self._to, self._ref, CALL, (*function, Atom("user")))

    def end(self) -> list[Frame]:
        return [((DEMONITOR, self._me, REX, self._ref),)]

    def answered(self, control: Any, body: Any) -> int | None:
        """Return the release that a frame reports; None if the frame is about something else."""
        match control, body:
            case (link.MONITOR_EXIT | link.PAYLOAD_MONITOR_EXIT, _, _, Ref() as ref, *_), _:
                return NEWEST_RELEASE if ref == self._ref else None
            case _, (ImproperList(_, Ref() as ref) | (Ref() as ref), value) if ref == self._ref:
                return _number(value)
            case _:
                return None


def _number(value: Any) -> int:
    """Return the release from a list of characters such as ``'28'``."""
    try:
        return int(bytes(value))
    except TypeError, ValueError:
        return NEWEST_RELEASE
