"""The rules for which servers may be members of a horde that has a database.

Of two servers, each tries to prove that the other one has its database, and tells it the verdict.

1. A server is admitted when the first attempt is over. If that could not decide, as in an outage,
   it is admitted all the same, because unsaved changes may have to move there.
2. If either side has found another database, the two stay apart, or part. So one side is enough,
   and the other may run otpy 0.4 or be unable to write.
3. Only a later proof of the same side revokes that verdict. Neither an outage nor a split does.
"""

from dataclasses import dataclass
from typing import Literal

from otpy.terms.pid import Pid

Verdict = Literal["pending", "unproven", "same", "other"]
Status = Literal["waiting", "admitted", "foreign"]
MAX_ABSENT = 1_000  # servers out of reach whose verdicts are kept; names may never return


@dataclass(slots=True)
class Candidate:
    """The server on another node."""

    pid: Pid
    found: Verdict = "pending"  # by this server
    told: Verdict = "pending"  # by that one
    is_present: bool = False

    @property
    def status(self) -> Status:
        """Whether it may be a member."""
        if "other" in (self.found, self.told):
            return "foreign"
        return "waiting" if self.found == "pending" else "admitted"


class Admission:
    """The machine of one server."""

    def __init__(self) -> None:
        self.candidates: dict[str, Candidate] = {}

    def candidate(self, pid: Pid) -> Candidate | None:
        """Return the record of a server, unless it is unknown or has been replaced."""
        one = self.candidates.get(pid.node)
        return one if one is not None and one.pid == pid else None

    def status(self, pid: Pid) -> Status | None:
        """Return whether a server may be a member; None if there is no record of it."""
        one = self.candidate(pid)
        return None if one is None else one.status

    def present(self, *statuses: Status) -> list[Pid]:
        """Return the servers within reach that have one of these statuses."""
        return [x.pid for x in self.candidates.values() if x.is_present and x.status in statuses]

    def met(self, pid: Pid) -> Candidate | None:
        """Note that a server is within reach; return its record if that is news."""
        one = self.candidates.get(pid.node)
        if one is None or (one.pid != pid and (one.pid < pid or not one.is_present)):
            one = self.candidates[pid.node] = Candidate(pid)
        if one.is_present:
            return None
        one.is_present = True
        return one

    def found(self, pid: Pid, verdict: Verdict) -> bool:
        """Handle the outcome of an attempt; return whether it changes this server's verdict."""
        one = self.candidate(pid)
        if one is None or verdict == one.found:
            return False
        if verdict == "unproven" and one.found != "pending":
            return False
        one.found = verdict
        return True

    def told(self, pid: Pid, verdict: Verdict) -> None:
        """Handle the verdict of another server about this one."""
        if (one := self.candidate(pid)) is not None:
            one.told = verdict

    def lost(self, pid: Pid) -> None:
        """Handle the end of a server, or the loss of its node."""
        if (one := self.candidate(pid)) is not None:
            one.is_present = False
        absent = [node for node, one in self.candidates.items() if not one.is_present]
        for node in absent[:-MAX_ABSENT]:
            del self.candidates[node]
