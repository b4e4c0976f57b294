"""Loading and saving the states of durable servers.

A *durable server* is a GenServer whose state a horde saves, and its *key* is its id, such as
``"A-1"``. The files of this package use these words:

- The *store* is where a state is saved: the table ``otpy_keys``, which has one row for each server,
  or the callbacks ``load_state`` and ``save_state`` of the server's class.
- A *child* is the pair ``(class, key)``, and an *identity* is that pair encoded as bytes.
- A *tag* is the version of a row. Every save replaces the tag, and succeeds only if the row still
  has the tag that the writer expects. A *row check* reads the tag, to find out whether another
  process has saved the same server.
- A *saved task* is a function to run, a timer, or a *saved request* to another server
  (``horde.tell``). A task is *troubled* if it has failed for good or makes no progress.
- A *receipt* records that a request with an id was handled, so that a retry is not handled again.
  Older receipts move from the server's row to the *archive*, where each has a row of its own.
- The *books* of a server are the saved tasks and the receipts in its row.
- A *snapshot* is a server's state, alarm and books after one message.
- A *hand-off* is the data that a stopping process passes to its successor.
- The *user's table* is a table of the application, which ``horde.Row`` keeps up to date.
- A *worker* is a thread with a database connection, which the hordes with that database share. A
  *job* is one operation, such as a load or a save, for which a process waits. A *lane* holds one
  horde's waiting jobs of one kind.
- A *mark* is a short digest that identifies a script's file (``scripts.py``).
- A class is *admitted* once its servers may start without a row (``admission.py``).
- The horde's *supervisor* is the process that runs the horde on one node. Arguments and attributes
  with the name ``server`` refer to that process.
"""
