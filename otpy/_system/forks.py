"""Whether the system can fork. Windows cannot."""

import os
from collections.abc import Callable

CAN_FORK = hasattr(os, "fork")


def require_fork(feature: str, error: Callable[[str], BaseException]) -> None:
    """Raise ``error`` with a sentence about ``feature``, unless the system can fork."""
    if not CAN_FORK:
        raise error(f"{feature} needs Linux or macOS; on Windows, use WSL")


def register_at_fork(**hooks: Callable[[], object]) -> None:
    """Call ``os.register_at_fork``, if there is one."""
    if CAN_FORK:
        os.register_at_fork(**hooks)
