"""Processes that are spread over the nodes: one for each key, or as in Elixir's Horde.

``call``, ``cast`` and ``stop`` reach the process of a key. The horde that they name is a
``dynamic_supervisor``, which ``child_spec(name=...)`` starts. With ``store=URL`` each key keeps its
state and its alarm in a database.
"""

from otpy.horde import dynamic_supervisor, registry
from otpy.horde._key_alarms import get_alarm, set_alarm
from otpy.horde._keys import call, cast, delete, stop, stored_keys
from otpy.horde.dynamic_supervisor import child_spec, handed_over
from otpy.horde.election import Horde

__all__ = [
    "Horde",
    "call",
    "cast",
    "child_spec",
    "delete",
    "dynamic_supervisor",
    "get_alarm",
    "handed_over",
    "registry",
    "set_alarm",
    "stop",
    "stored_keys",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
