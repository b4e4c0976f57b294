"""The decision about a full mailbox, for processes and for the casts that wait for a key."""

from typing import Literal

Verdict = Literal["enter", "wait", "displace", "refuse"]


def admission(length: int, size: float, overflow: str) -> Verdict:
    """Return what becomes of a message that finds ``length`` others in a queue of ``size``.

    With "displace" it enters, and the oldest one leaves. The overflow "exit" refuses it, too.
    """
    if length < size:
        return "enter"
    if overflow == "wait":
        return "wait"
    return "displace" if overflow == "drop_oldest" else "refuse"
