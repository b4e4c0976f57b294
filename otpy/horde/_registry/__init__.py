"""The implementation of ``horde.registry``, which maps names to processes across a cluster.

The files of this package use these words:

- A *key* is a registered name. Its *record* is the tuple ``(pid, value, epoch)``, kept in memory.
- The *map* is a dictionary that is replicated among the nodes. The *table* is one node's view of
  the map, with the winning record for each key.
- A *conflict* arises when two nodes register the same key concurrently. The record with the higher
  *epoch* wins, unless the user has given a ``resolve`` function to choose the winner.
- The registry's *server* is the process that replicates the map on one node.
- A *listener* is a process that is notified when a key is registered or unregistered.
"""
