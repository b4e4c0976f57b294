"""Loading and saving the states of durable servers.

``_key/__init__.py`` explains the words about saving, such as *store*, *tag* and *books*. This
package adds the following:

- A *child* is the pair ``(class, key)``.
- A saved task is *troubled* if it has failed for good or makes no progress.
- Older receipts move from the server's row to the *archive*, where each has a row of its own.
- A *hand-off* is the data that a stopping process passes to its successor.
- A *worker* is a thread with a database connection, which the hordes with that database share. A
  *job* is one operation, such as a load or a save, for which a process waits. A *lane* holds one
  horde's waiting jobs of one kind.
- A *mark* is a short digest that identifies a script's file (``scripts.py``).
- A class is *admitted* once its servers may start without a row (``admission.py``).
- The horde's *supervisor* is the process that runs the horde on one node. Arguments and attributes
  with the name ``server`` refer to that process.
"""
