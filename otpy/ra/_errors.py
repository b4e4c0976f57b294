"""The errors of the store of Raft members."""

from otpy.terms.errors import OtpyError


class RaftStoreError(OtpyError):
    """The store cannot be used; the text names the file and what helps."""


class DamagedData(RaftStoreError):
    """Data that was acknowledged is missing or changed, so this member must be replaced."""


class LostWrites(DamagedData):
    """The store lacks its latest writes. What it has before them can still be read."""


class DiskFull(RaftStoreError):
    """A write was refused and has changed nothing; it can be repeated when there is space."""


class RaftError(OtpyError):
    """A request to a cluster failed. The class says what became of it."""


class CommandFailed(RaftError):
    """``apply`` or a query raised. A command has changed nothing, on any member."""


class NotDone(RaftError):
    """The request was not carried out. ``reason`` says why, or has each member's answer."""

    def __init__(self, reason: object, advice: str = "") -> None:
        super().__init__(f"not done: {reason}; {advice}" if advice else f"not done: {reason}")
        self.reason = reason


class MaybeDone(RaftError, TimeoutError):
    """It is unknown whether the command was, or will be, applied.

    Send it again with the same ``once=`` to be sure that it counts once.
    """

    def __init__(self, reason: object) -> None:
        super().__init__(f"it may or may not be done: {reason}")
        self.reason = reason
