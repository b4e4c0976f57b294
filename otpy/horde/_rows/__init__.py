"""``horde.Row``: turns a durable server's state into SQL for one of the application's tables.

The files of this package use these words:

- The *user's table* is the application's table. It has at most one row for each durable server,
  which is written in the same transaction as the server's state.
- The *user's function* is the function given to ``horde.Row``. It maps a state to the row's values.
- The *key columns* hold the server's *key*, which is its id, such as ``"A-1"``.
- A *model* describes the table: a Django model, an SQLAlchemy table or class, or only a name.
- A *vendor* is a kind of database: PostgreSQL, MySQL or SQLite.
- A *change* is one insert, update or deletion of a row.
"""
