"""Processes that are spread over the nodes: one for each key, or as in Elixir's Horde.

``call``, ``cast`` and ``stop`` reach the process of a key. The horde that they name is a
``dynamic_supervisor``, which ``child_spec(name=...)`` starts. With ``store=URL`` each key keeps its
state and its alarm in a database.

The keys are divided into 1,024 *shards*. The node that owns a shard starts its new keys, and knows
where the running ones are. Shards change owners when a node joins or leaves, which needs an answer
from every node. A hidden node must connect to a member before it sends requests.

When a node is lost, its keys restart without a request if their class has ``restart="transient"``,
``backoff``, ``every`` or ``handle_info``. So do keys whose ``init`` returns ``continue_=``, takes a
name, makes a link, starts an interval or sends itself a message. After a graceful move, the other
keys start at their next request, or else in the background, at about 1,000 a second.

When a split heals, an unsaved key keeps its old state if its second process has had no request,
unless the key has moved or has a cluster-wide name. A key that only one side has stopped lives on.

Queued requests share a save if the state is sendable; a reply with ``continue_=`` ends the batch.
A ``load_state`` or ``save_state`` that hangs is the problem ``horde_store_slow``. Waiting for a
turn to load counts towards the ``timeout`` of the class's own ``start_link``. If ``save_state``
keeps raising, otpy saves the last good state under a new version, to tell a refusal from an outage.
If a save raised but its row exists, the caller gets the reply only if all nodes were reachable, and
otherwise ``MaybeHandled``.
"""

from otpy.horde import dynamic_supervisor, registry
from otpy.horde._key_alarms import get_alarm, set_alarm
from otpy.horde._keys import call, cast, delete, stop, stored_keys
from otpy.horde.dynamic_supervisor import DynamicSupervisor, child_spec, handed_over
from otpy.horde.election import Horde
from otpy.horde.registry import Registry

__all__ = [
    "DynamicSupervisor",
    "Horde",
    "Registry",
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
