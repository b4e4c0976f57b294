"""Runs the servers of a horde's keys on this node: starts, saves, moves and stops them.

Begin with ``server.py`` for the supervisor's side, and with ``loop.py`` for the side of one key.
The files of this package share the following words.

Processes:

- *Key* is short for the user's server that a class and a key address, such as ``(Order, "A-1")``.
  Its *identity* is that pair, encoded. A *stored key* is a key whose state is saved.
- One key has many processes over time. A process's *successor* is the next process of its key.
- The *horde server* is the supervisor that a horde runs on each node. The horde servers that can
  reach each other are the *members*.
- A *loop* is the object that handles the messages of a key's process. A *step* is a function that
  the loop runs between two callbacks, usually by sending it to its own mailbox.
- A *runner* is a helper process that starts and restarts one child. (``Horde.runner`` is something
  else: it runs saved tasks, whose words ``_tasks/__init__.py`` explains.)
- A node's *router* delivers the casts of ``horde.cast``, each as a numbered *post*. An *asker* is a
  process that has asked a horde server where a key runs.
- The *waker* polls the database, and starts the keys whose alarms or saved tasks are due.

Placement:

- The members share a *replicated map*. An *entry* is a child's full record in that map. Entries are
  costly, so most keys have none; ``host.py`` lists the exceptions.
- Each key belongs to a *shard*, and only the member that *owns* the shard may start the key. The
  *directory* tracks the owners. A shard is *ready* once the other members have accepted its owner.
- In a *move*, a key stops on one node and starts on another. Its *hand-off* is the encoded state
  that it takes along. A *parcel* carries several moving keys through the replicated map.
- A *resting* key has arrived on this node, but has no process yet.
- A *contested* key runs on two nodes after a network split. The losing process is *dismissed*,
  which means that it is stopped and not restarted.

Saving:

- A key's *store* is either the horde's database *table*, in which the key has a *row*, or the
  ``load_state`` and ``save_state`` callbacks of its class.
- A row's *tag* changes with each save. A *row check* reads the tag to detect other writers.
- The *books* are what a row holds besides the state and the alarm: saved tasks and receipts. A
  *receipt* records that a request with an id was handled, together with the reply.
- A *snapshot* holds the encoded state, the alarm and the books after one message.
- The *gate* holds back replies and other effects, its *waiters*, until their snapshot is saved.
"""
