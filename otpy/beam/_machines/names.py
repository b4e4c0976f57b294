"""Names in ``global`` of BEAM nodes that processes of this node hold.

Rules:

1. A process holds a name through a *face*: a process of its own, which passes on what it gets. The
   end of the face gives the name up on every BEAM node. No later holder can suffer from that,
   whereas ``global:unregister_name`` would remove whoever has the name by then.
2. When the connection with one BEAM node breaks, that node frees the name, and can give it to
   another process, while the others keep it. So this node gives the name up everywhere at that
   moment. It does the same when a node has been silent for a while, as that node may have dropped
   the connection already. Such a node has known the name if it has monitored the face, because
   ``global`` monitors the process of each name. A node can learn a name from the others at any
   time, so nothing else tells which ones know it.
3. After that it applies again, with a new face. If another process has the name by then, the old
   holder is killed, as ``global`` does with the loser of a conflict.
4. A leader's claim lasts for one *term*. When its name is given up, its elector is notified, and
   applies again if it wants to.
5. A BEAM node that does not know a held name could give it away. A name is given up if there has
   been such a node in ``MAX_FAILED_CHECKS`` checks in a row. Two checks are enough if another
   process has it. One is not, because that is also so while two clusters meet and ``global``
   decides who wins.
6. The claims outlive the server that carries out the effects. A server that starts again cannot
   know which connections have ended meanwhile, so it gives up all names.
"""

from collections.abc import Container
from typing import Any, Final

import msgspec

from otpy.beam._machines.pg import GroupName
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL, KILLED, NOCONNECTION, NORMAL, is_word

MAX_FAILED_CHECKS: Final = 5  # checks in a row that find a node without the name
# A check that finds another process with the name counts as this many doubts.
DOUBTS_PER_RIVAL: Final = 3


class Name(GroupName):
    """A name in ``global``: any term. ``:shop`` and ``"shop"`` are two names."""

    __slots__ = ()


class ToGlobal(msgspec.Struct, frozen=True):
    """A request for ``global`` on a BEAM node. Other code cannot call that server."""

    term: tuple[Any, ...]


class Claim(msgspec.Struct, eq=False):
    """The wish of a process to have a name."""

    name: Name
    holder: Pid
    elector: Pid | None  # see rule 4
    new: bool = True  # until the name was held for the first time
    face: Pid | None = None
    held: bool = False  # true while the face has the name
    doubts: int = 0


class Apply(msgspec.Struct, frozen=True):
    """Start a face and register it. Then call ``began``, and later ``applied``."""

    claim: Claim


class End(msgspec.Struct, frozen=True):
    """End a face with this reason."""

    face: Pid
    reason: Any


class Answer(msgspec.Struct, frozen=True):
    """Answer the process that has asked for the name.

    The result is the face, or False if another process has the name, or a string that says why it
    cannot be registered.
    """

    claim: Claim
    result: Pid | bool | str


class ExitLoser(msgspec.Struct, frozen=True):
    """Send an exit signal to a process that has lost its name to another one."""

    claim: Claim
    reason: Any


class TermOver(msgspec.Struct, frozen=True):
    """Notify the elector of a leader that has lost its name."""

    elector: Pid
    name: Name


Effect = Apply | End | Answer | ExitLoser | TermOver
Effects = list[Effect]


class BeamNames:
    def __init__(self) -> None:
        self.claims: dict[Name, Claim] = {}
        self.faces: dict[Pid, Claim] = {}
        self.held: dict[Pid, dict[Name, None]] = {}  # names by their holders, for other threads

    # Requests.

    def claim(self, name: Name, holder: Pid, elector: Pid | None = None) -> Effects | None:
        """Ask for a name. Returns None if a process of this node has asked for it already."""
        if name in self.claims:
            return None
        claim = self.claims[name] = Claim(name, holder, elector)
        return [Apply(claim)]

    def release(self, name: Name, holder: Pid | None = None) -> Effects:
        """Give up a name permanently, if this process has it; by default whoever has it."""
        claim = self.claims.get(name)
        if claim is None or holder not in (None, claim.holder):
            return []
        return self._remove(claim, NORMAL, False)

    def holder_ended(self, holder: Pid, reason: Any) -> Effects:
        mine = [claim for claim in self.claims.values() if claim.holder == holder]
        return [effect for claim in mine for effect in self._remove(claim, reason, False)]

    # Applications.

    def began(self, claim: Claim, face: Pid) -> None:
        claim.face, claim.held, claim.doubts = face, False, 0
        self.faces[face] = claim

    def applied(self, face: Pid, result: bool | str) -> Effects:
        """Handle the end of an application.

        The result is True if all BEAM nodes know the name; False if another process has it;
        otherwise a string that says why the name cannot be registered now.
        """
        claim = self.faces.get(face)
        if claim is None:
            return []  # it was given up in the meantime
        if result is True:
            claim.held = True
            self.held.setdefault(claim.holder, {})[claim.name] = None
            first, claim.new = claim.new, False
            return [Answer(claim, face)] if first else []
        if claim.new:
            return self._remove(claim, NORMAL, result)
        if result is False:
            return [*self._remove(claim, NORMAL, False), ExitLoser(claim, KILL)]
        return self._give_up(claim)  # ``tick`` applies again

    def tick(self) -> Effects:
        return [Apply(claim) for claim in self.claims.values() if claim.face is None]

    # Connections.

    def lost(self, monitored: Container[Pid]) -> Effects:
        """Give up the names that a BEAM node may have freed, because it is gone or silent.

        ``monitored`` has the faces that the BEAM node has monitored. An application begins again in
        any case, because it may have counted on that node.
        """
        effects: Effects = []
        for claim in list(self.claims.values()):
            if claim.face is not None and (not claim.held or claim.face in monitored):
                effects += self._lose(claim)
        return effects

    def checked(self, face: Pid, result: bool | None) -> Effects:
        """Handle a check.

        The result is True if all BEAM nodes know the name, False if another process has it on one
        of them, and None if a node does not know it or cannot be asked.
        """
        claim = self.faces.get(face)
        if claim is None or not claim.held:
            return []
        claim.doubts = 0 if result else claim.doubts + (DOUBTS_PER_RIVAL if result is False else 1)
        return self._lose(claim) if claim.doubts >= MAX_FAILED_CHECKS else []

    def face_ended(self, face: Pid, reason: Any) -> Effects:
        """Handle the end of a face that this node has not ended.

        Its reason is meant for the holder, except the end of a link with ``global`` itself.
        """
        claim = self.faces.get(face)
        if claim is None:
            return []
        if claim.new or claim.elector is not None or is_word(reason, NOCONNECTION):
            return self._lose(claim)
        self._give_up(claim)  # if the holder lives on, ``tick`` applies again
        return [ExitLoser(claim, KILL if is_word(reason, KILLED) else reason)]

    def restarted(self) -> Effects:
        """Give up all names, because the server has ended and begins again.

        Processes that were waiting for an answer have been notified of its end.
        """
        effects: Effects = []
        for claim in list(self.claims.values()):
            if claim.new:
                claim.new = False  # there is nobody to answer
                effects += self._remove(claim, NORMAL, False)
            else:
                effects += self._lose(claim)
        return effects

    # Parts.

    def _lose(self, claim: Claim) -> Effects:
        """Give a name up everywhere, and apply again unless a term is over."""
        if claim.elector is not None and not claim.new:
            over = TermOver(claim.elector, claim.name)
            return [*self._remove(claim, NOCONNECTION, False), over]
        return [*self._give_up(claim), Apply(claim)]

    def _give_up(self, claim: Claim, reason: Any = NOCONNECTION) -> Effects:
        face, claim.face, claim.held = claim.face, None, False
        if face is None:
            return []
        del self.faces[face]
        return [End(face, reason)]

    def _remove(self, claim: Claim, reason: Any, answer: bool | str) -> Effects:
        """Forget a claim, and answer if its process still waits."""
        del self.claims[claim.name]
        names = self.held.get(claim.holder)
        if names is not None:
            names.pop(claim.name, None)
            if not names:
                del self.held[claim.holder]
        effects = self._give_up(claim, reason)
        return [*effects, Answer(claim, answer)] if claim.new else effects
