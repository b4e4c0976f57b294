"""Delivers calls and casts to the server of a key, on whichever node that server runs.

The files of this package use these words:

- A *key* is the id of a server in a horde, such as ``"A-1"``. A *child* is the pair
  ``(class, key)``, and an *identity* is that pair encoded as bytes. The type ``Key`` is the horde's
  name together with an identity.
- A *supervisor* is the process that runs a horde on one node. Variables with the name ``server`` or
  ``servers`` usually hold the pids of supervisors.
- Keys are hashed into *shards*. The supervisor that *owns* a shard knows where its servers run.
- A *search* asks one supervisor after another for the pid of a server.
- The *router* is a process on each sending node. It queues casts, and the calls that have to wait.
- A *route* is the router's record for one server, and its *target* is that server's process.
- A *backlog* holds one node's casts to a server until the server acknowledges them.
- The *gateway* is a process on each node that runs a horde. It runs searches and database queries
  for other nodes.
- A node is *barred* from getting requests if its horde has, or may have, a different database.
- A *saved request* is a request that a durable server has sent with ``horde.tell``. A *receipt* is
  the receiver's record that it has handled a request with an id.
"""
