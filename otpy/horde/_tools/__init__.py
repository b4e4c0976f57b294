"""The node's side of ``otpy keys``, ``otpy tasks`` and the observer's pages on durable servers.

These tools do not have the user's classes, so a node of the horde reads the database for them. The
files of this package share the following words:

- A *question* is a named function that a tool calls on a node, and its *answer* is a dict of plain
  data. The *asker* identifies the tool's user in the node's log.
- A *stored key* is a durable server that has a *row* in the horde's table, whether or not it is
  running. Its *label* is the key as the tools print and accept it.
- A *prefix* is the beginning of a row's id, which the rows of one class share.
- A *view* describes a row or a saved task as plain data.
- A *cursor* says where the next page of a listing begins, and is None after the last page.
"""
