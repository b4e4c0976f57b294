"""The decision about a full mailbox, for processes and for the casts that wait for a key."""

from typing import Literal


def admission(used: int, size: float, overflow: str) -> Literal["enter", "wait", "evict", "refuse"]:
    """Return what becomes of a new message. With "evict" it enters, and the oldest one leaves."""
    if used < size:
        return "enter"
    if overflow == "wait":
        return "wait"
    return "evict" if overflow == "drop_oldest" else "refuse"
