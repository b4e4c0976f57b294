"""Processes that are spread over the nodes: one for each key, or as in Elixir's Horde.

``call``, ``cast`` and ``stop`` reach the process of a key. The horde that they name is a
``dynamic_supervisor``, which ``child_spec(name=...)`` starts.
"""

from otpy.horde import dynamic_supervisor, registry
from otpy.horde._keys import call, cast, stop
from otpy.horde.dynamic_supervisor import child_spec, handed_over
from otpy.horde.election import Horde

__all__ = [
    "Horde",
    "call",
    "cast",
    "child_spec",
    "dynamic_supervisor",
    "handed_over",
    "registry",
    "stop",
]


def __dir__() -> list[str]:
    return __all__
