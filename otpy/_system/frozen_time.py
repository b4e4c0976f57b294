"""All that otpy knows about freezegun, with which a user's tests may freeze the time.

For the length of a freeze, freezegun replaces the clocks of ``time`` and the classes ``date`` and
``datetime``, both in their own modules and in every module that has imported them. otpy must not
keep such a replacement beyond the freeze, and must not time its own work by one. So it takes the
clocks from ``clocks.py`` and the classes from ``dates.py``, which always have the originals.

freezegun is never imported here. If the program has not imported it, these functions do nothing.
"""

import sys
from collections.abc import Callable, Iterable
from typing import Any

# Relies on internals of freezegun: the names that this file reads from ``freezegun.api``, and that
# it searches a module with ``dir()``. If that changes, frozen dates cannot be sent, or timeouts
# stand still during a freeze. Check with tests/across/other_tools/test_freezegun.py.


_CLASSES = {"FakeDate": "real_date", "FakeDatetime": "real_datetime"}
_CLOCKS = {"fake_monotonic": "real_monotonic", "fake_time": "real_time"}


def may_be_frozen() -> bool:
    """Return whether the program has imported freezegun, so that a freeze can begin at any time."""
    return "freezegun.api" in sys.modules


def _names() -> dict[str, Any]:
    return getattr(sys.modules.get("freezegun.api"), "__dict__", {})


def original[T](value: T) -> T:
    """Return the class or clock that ``value`` replaces, or ``value`` if it is no replacement."""
    if names := _names():
        for fake, real in (_CLASSES | _CLOCKS).items():
            if names.get(fake) is value:
                return names.get(real, value)  # type: ignore[no-any-return]
    return value


def frozen_classes() -> set[type]:
    """Return the classes of the dates that are made during a freeze."""
    names = _names()
    return {names[fake] for fake in _CLASSES if fake in names}


def unfrozen(value: Any) -> Any:
    """Return a date from a freeze as it would be without the freeze, and other values unchanged."""
    kind: Any = type(value)  # pyright: ignore[reportUnknownVariableType]
    if (real := original(kind)) is kind:
        return value
    from datetime import timezone  # ``import otpy`` loads this module, and should stay cheap

    if not hasattr(real, "combine"):
        return real(value.year, value.month, value.day)
    zone = value.tzinfo
    # In a freeze, ``astimezone()`` gives a zone of dateutil instead of a fixed offset.
    if zone is not None and zone.__class__ is _names().get("tzlocal"):
        zone = timezone(value.utcoffset(), value.tzname())
    return real.combine(value, value.time(), zone)


def frozen_now() -> float | None:
    """Return the Unix time that ``datetime.now(UTC)`` shows in a freeze, or None outside of one."""
    names = _names()
    clocks, offsets = names.get("freeze_factories", [])[-1:], names.get("tz_offsets", [])[-1:]
    if not (clocks and offsets):
        return None
    from copy import copy
    from datetime import UTC

    # Read a copy, because with ``auto_tick_seconds`` each reading advances the test's clock.
    seconds: float = (copy(clocks[0])() + offsets[0]).replace(tzinfo=UTC).timestamp()
    return seconds


def dir_hidden_from_freezes(names: Iterable[str]) -> Callable[[], list[str]]:
    """Return a ``__dir__`` for a module, which lists ``names`` to everyone but freezegun.

    freezegun then replaces nothing in the module, and loads none of its lazy attributes.
    """

    def __dir__() -> list[str]:
        asker: str = sys._getframe(1).f_globals.get("__name__") or ""
        return [] if asker.partition(".")[0] == "freezegun" else [*names]

    return __dir__
