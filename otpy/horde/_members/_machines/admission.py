"""The rules for which servers may be members of a horde that has a database.

When two servers meet, each tries to prove that both use the same database, and sends its verdict to
the other.

1. A server is admitted when the first attempt is over. If the attempt was inconclusive, as in an
   outage, the server is admitted anyway, because unsaved changes may have to move there.
2. If either side finds that the databases differ, the two do not join, or they separate. One
   verdict is enough, so this works even if the other side cannot write.
3. Only a later proof by the same side revokes that verdict. An outage or a network split does not.
"""

from dataclasses import dataclass
from typing import Literal

from otpy.terms.pid import Pid

Verdict = Literal["pending", "unproven", "same", "other"]
Status = Literal["waiting", "admitted", "foreign"]
MAX_ABSENT = 1_000  # the most unreachable servers to remember; their nodes may never return


@dataclass(slots=True)
class Candidate:
    """A horde server on another node, and what is known about its database."""

    pid: Pid
    found: Verdict = "pending"  # this server's verdict on whether both use the same database
    told: Verdict = "pending"  # the verdict that the other server has sent
    is_present: bool = False

    @property
    def status(self) -> Status:
        if "other" in (self.found, self.told):
            return "foreign"
        return "waiting" if self.found == "pending" else "admitted"


class Admission:
    """One horde server's record of which other servers use the same database."""

    def __init__(self) -> None:
        self.candidates: dict[str, Candidate] = {}

    def candidate(self, pid: Pid) -> Candidate | None:
        """Return the record of a server, unless it is unknown or has been replaced."""
        one = self.candidates.get(pid.node)
        return one if one is not None and one.pid == pid else None

    def status(self, pid: Pid) -> Status | None:
        one = self.candidate(pid)
        return None if one is None else one.status

    def present(self, *statuses: Status) -> list[Pid]:
        return [x.pid for x in self.candidates.values() if x.is_present and x.status in statuses]

    def met(self, pid: Pid) -> Candidate | None:
        """Note that a server is reachable; return its record, unless it was reachable already."""
        one = self.candidates.get(pid.node)
        if one is None or (one.pid != pid and (one.pid < pid or not one.is_present)):
            one = self.candidates[pid.node] = Candidate(pid)
        if one.is_present:
            return None
        one.is_present = True
        return one

    def found(self, pid: Pid, verdict: Verdict) -> bool:
        """Record whether ``pid`` was found to use this database; return True for a new verdict."""
        one = self.candidate(pid)
        if one is None or verdict == one.found:
            return False
        if verdict == "unproven" and one.found != "pending":
            return False
        one.found = verdict
        return True

    def told(self, pid: Pid, verdict: Verdict) -> None:
        if (one := self.candidate(pid)) is not None:
            one.told = verdict

    def lost(self, pid: Pid) -> None:
        if (one := self.candidate(pid)) is not None:
            one.is_present = False
        absent = [node for node, one in self.candidates.items() if not one.is_present]
        for node in absent[:-MAX_ABSENT]:
            del self.candidates[node]
