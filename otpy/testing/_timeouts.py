"""The default timeouts of the assertions. The plugin sets them without loading the runtime."""

from typing import Any


class Timeouts:
    """The seconds for which assertions wait; the pytest plugin sets them from its ini options."""

    assert_receive = 0.1  # as ExUnit's
    refute_receive = 0.1
    eventually = 5.0
    none_is_default = False  # whether ``timeout=None`` means these times

    def chosen(self, timeout: Any, default: float) -> float | None:
        is_default = timeout is CONFIGURED or (timeout is None and self.none_is_default)
        return default if is_default else timeout


TIMEOUTS = Timeouts()
CONFIGURED: Any = ...  # as a timeout: the one of ``TIMEOUTS``, because None means no limit
