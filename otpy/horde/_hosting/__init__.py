"""The horde server's work for the keys on its node: it starts, moves, wakes and stops them.

Begin with ``server.py``. The code that runs inside a key's own process is in ``_key/``, whose
``__init__.py`` explains the words about keys and saving. This package adds the following.

Processes:

- The *horde server* is the supervisor that a horde runs on each node. The horde servers that can
  reach each other are the *members*.
- A *runner* is a helper process that starts and restarts one child.
- A node's *router* delivers the casts of ``horde.cast``, each as a numbered *post*. An *asker* is a
  process that has asked a horde server where a key runs.
- The *waker* polls the database, and starts the keys whose alarms or saved tasks are due.

Placement:

- The members share a *replicated map*. An *entry* describes a child fully in that map. Entries are
  costly, so most keys have none; ``host.py`` lists the exceptions. The map holds at most a few
  small *records* for such a key, which ``_key/_machines/key_records.py`` describes.
- Each key belongs to a *shard*, and only the member that *owns* the shard may start the key. The
  *directory* tracks the owners. A shard is *ready* once the other members have accepted its owner.
- In a *move*, a key stops on one node and starts on another. Its *hand-off* is the encoded state
  that it takes along. A *parcel* carries several moving keys through the replicated map.
- A *resting* key has arrived on this node, but has no process yet.
- A *contested* key runs on two nodes after a network split. The losing process is *dismissed*,
  which means that it is stopped and not restarted.
"""
