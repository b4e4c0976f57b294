"""The code that runs inside the process of one key.

Begin with ``loop.py`` for a key in memory, and with ``durable_loop.py`` for a stored key.
``horde.py`` and ``local_key.py`` hold the data that such a process shares with the *horde server*,
which supervises it. That server is in ``_hosting/``, whose ``__init__.py`` explains the words about
placement. The files of this package share the following words.

Processes:

- *Key* is short for the user's server that a class and a key address, such as ``(Order, "A-1")``.
  Its *identity* is that pair, encoded. A *stored key* is a key whose state is saved.
- One key has many processes over time. A process's *successor* is the next process of its key.
- A *loop* is the object that handles the messages of a key's process. A *step* is a function that
  the loop runs between two callbacks, usually by sending it to its own mailbox.

Saving:

- A key's *store* is either the horde's database *table*, in which the key has a *row*, or the
  ``load_state`` and ``save_state`` callbacks of its class. A row is always in a database. The
  *user's row* is the one that ``horde.Row`` writes to a table of the application.
- A row's *tag* changes with each save. A *row check* reads the tag to detect other writers.
- The *books* are what a row holds besides the state and the alarm: saved tasks and receipts. A
  *receipt* records that a request with an id was handled, together with the reply.
- A *snapshot* holds the encoded state, the alarm and the books after one message.
- The *gate* holds back replies and other effects, its *waiters*, until their snapshot is saved.
"""
