"""The implementation of ``horde.registry``, which maps names to processes across a cluster.

The files of this package use these words:

- A *key* is a registered name. Its *record* is the tuple ``(pid, value, epoch)``, kept in memory.
- The *map* is a dictionary that is replicated among the nodes. The *table* is one node's view of
  the map, with the winning record for each key.
- A *conflict* arises when two nodes register the same key concurrently. ``_machines/names.py`` has
  the rules for who wins.
- The registry's *server* is the process that replicates the map on one node.
"""
