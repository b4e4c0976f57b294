"""Processes that are spread over the nodes: one for each key, or as in Elixir's Horde.

``call``, ``cast`` and ``stop`` reach the process of a key. The horde that they name is a
``dynamic_supervisor``, which ``child_spec(name=...)`` starts. With ``store=URL`` each key keeps its
state and its alarm in a database, with the work that it has begun by ``start_task`` and ``tell``.

The keys are divided into 1,024 *shards*. The node that owns a shard starts its new keys, and knows
where the running ones are. Shards change owners when a node joins or leaves, which needs an answer
from every node. A hidden node must connect to a member before it sends requests.

The running keys of a node that stops or is lost start again on other nodes, without a request. With
``recover_keys=False``, those of a lost node wait for a request or their alarm, and those of a
stopped node start in the background, at about 1,000 a second. After all nodes were down, only a
request or an alarm starts a key, even one with ``every=``.

If ``init`` fails in such a start, the key is tried again after pauses, and its requests wait. Once
it has kept failing for five seconds, each call ends the pause, even that of the class's own
``backoff=``, and raises ``StartError`` if the start fails again. The attempts end with the first
failure after the key has had no request for its ``idle_timeout``, unless a timer of its own kept it
running. Neither rule applies to a key that has a handed-over state to lose.

If a node stops while the database is down, its unsaved changes move to another node, and their
callers get ``MaybeHandled``. The last node keeps trying to save until its deadline, and then logs
the loss.

A process that ends with unsaved changes is restarted to save them. A request that arrives just as
an idle process stops goes to the next one.

In a long split each side runs all keys, unless the horde has a quorum. When the split heals:

- A saved key goes on with the saved state. A process with an older state is restarted.
- An unsaved key keeps its old state if its second process has had no request. That does not hold if
  the key has moved meanwhile, or has a cluster-wide name.
- A key that only one side has stopped lives on.

A program that ends without stopping its node waits up to 8 s until stored keys have handled its
casts, and those that they send on, and have saved their changes. It logs what is left. It does not
wait for their tasks or timers, nor for other processes. The last node of a horde also finishes such
casts before the horde stops: for 8 s if the starter of its tree has ended, and otherwise for 1 s.

Limits of ``store=``:

- A key whose row has changed takes the new state, and keeps the attributes of ``self``. It restarts
  instead if the row is gone, if it owes a reply, or if it has ``hand_off`` or an ``init`` with
  ``handed_over`` or ``continue_=``. A changed row also restarts a key that has run through a freeze
  or the loss of a member, so that requests stay in order. A restart loses messages to the old pid.
- The request and the reply of a local call are copied, unless they cannot be sent. Plain messages
  and casts to the pid are not copied, and neither are immutable values.
- A constant is not copied if it is the whole reply, or if its class has ``eq=False``. An instance
  is a constant if its class, that class's module or the server's module has it as an attribute.
- Queued requests are handled as a batch and saved together, so a reply may wait for later requests.
  A reply with ``continue_=`` ends the batch.
- ``gen_server.reply`` waits for the save too, unless a process on another node calls it.
- A task's reply may confirm a message that the task has sent to its key. If the key stops without
  handling that message, the reply is dropped. otpy does not know the senders of the messages that
  were queued before the stop, so any unhandled one of those drops the replies of all tasks.
- A task that must reach a stopping key should use ``horde.cast``, which goes to the successor. A
  call would deadlock with a ``terminate`` that waits for the task.
- A task's reply leaves even if a full mailbox has dropped the task's earlier message.
- A key that is deleted while its node is cut off may restart on the other side, if it is fully
  replicated or was first saved less than a second before.
- A reply from ``terminate``, or from an asyncio task during ``terminate``, is dropped if the state
  has changed since the last save. otpy does not notice if another process changes the state then.

Limits of ``load_state`` and ``save_state``:

- After an error other than ``StoreRefused``, the save is repeated. Without a ``save_interval``, the
  key's further requests wait meanwhile.
- otpy gives such a change up only if ``load_state`` works, because otherwise the database may just
  be down. It gives up a call when the caller has timed out. It gives up a cast or an answered
  change after five minutes in which the node has saved other keys.
- Without a ``save_interval``, it also gives a change up when ``save_state`` has kept raising an
  ``IntegrityError`` or ``DataError`` for a second, and a caller waits for that save or behind it.
  These are any classes with such a name, and their subclasses. With ``share_saves=True``, the later
  changes of the same batch are lost with it.
- Callbacks that wait for other keys can deadlock if you have given a ``store_concurrency``, or if
  they reach a key through its pid or through another process.
- Unsaved changes can move to another node only if the state can be sent.
- A callback that hangs is the problem ``horde_store_slow``.
- The wait for a turn to load counts towards the ``timeout`` of the class's own ``start_link``.
- In an outage a key keeps up to 200 unsaved changes, fewer if they are large, and one if its state
  cannot be sent. Further requests wait. Ticks and messages to the pid cannot wait, so beyond twice
  that number, or with a state that cannot be sent, their changes share a save.
- If a save raises but has written its row, the caller gets the reply only if all nodes were
  reachable, and otherwise ``MaybeHandled``.
- Without a quorum, a node that starts during a split runs keys although the two sides do not know
  of each other. After a failed save, either side may then mistake the other's write for its own,
  and lose answered changes. ``store=`` has no such limit.
"""

from otpy.horde import _program_end, dynamic_supervisor, registry
from otpy.horde._key_alarms import get_alarm, set_alarm
from otpy.horde._key_tasks import after_save, cancel_task, start_task, task_id, tell
from otpy.horde._keys import call, cast, delete, stop
from otpy.horde._refresh_rows import RefreshedRows, refresh_rows
from otpy.horde._rows.row import Row
from otpy.horde._storage.stored_key import StoredKey, StoredTask
from otpy.horde._stored_keys import stored_keys, stored_states
from otpy.horde._tasks.options import task_options
from otpy.horde._watching import watch
from otpy.horde.dynamic_supervisor import DynamicSupervisor, child_spec, handed_over
from otpy.horde.election import Horde
from otpy.horde.registry import Registry
from otpy.terms.errors import KeyDeleted, RequestIdReused, TaskFailed, TooManyTasks

_program_end.register()  # this early, so that the program's own exit functions run first

__all__ = [
    "DynamicSupervisor",
    "Horde",
    "KeyDeleted",
    "RefreshedRows",
    "Registry",
    "RequestIdReused",
    "Row",
    "StoredKey",
    "StoredTask",
    "TaskFailed",
    "TooManyTasks",
    "after_save",
    "call",
    "cancel_task",
    "cast",
    "child_spec",
    "delete",
    "dynamic_supervisor",
    "get_alarm",
    "handed_over",
    "refresh_rows",
    "registry",
    "set_alarm",
    "start_task",
    "stop",
    "stored_keys",
    "stored_states",
    "task_id",
    "task_options",
    "tell",
    "watch",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
