"""The faults that ``testing.simulate`` chooses from, and that you can cause in a simulation."""

from otpy._simulation.faults import (
    KINDS,
    SKEW,
    Break,
    Busy,
    ClockSkew,
    Crash,
    Fault,
    OneWay,
    Partition,
    Pause,
    Schedule,
    draw_fault,
    draw_schedule,
    lasts,
)

__all__ = [
    "KINDS",
    "SKEW",
    "Break",
    "Busy",
    "ClockSkew",
    "Crash",
    "Fault",
    "OneWay",
    "Partition",
    "Pause",
    "Schedule",
    "draw_fault",
    "draw_schedule",
    "lasts",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
