"""Places, restarts and moves the children of ``horde.dynamic_supervisor``.

The files of this package use these words:

- A *supervisor*, or *member*, is the process that runs the horde on one node. Some names in the
  code call it the ``server``.
- The *map* is a dictionary that is replicated among the supervisors. It has one *entry* for each
  child. In this package a *key* is the id of such an entry.
- The *owner* of a child is the supervisor that must run it. A child without an owner is *free*.
- The *epoch* of an entry grows with each change of owner, and decides between concurrent entries.
- The *distribution* is the rule that chooses a child's node: by hash, by load, or by a function of
  the user.
- A *runner* is a small process that starts and restarts one child for the supervisor.
- A *move* stops a child so that it can start on another node. An *offer* is a move that the child
  may refuse. In a *takeover*, another node restarts the child of a lost node.
- A *hand-off* is the state that a stopping child passes to its successor.
- A node *declines* a child that it cannot decode, for example because it lacks the child's class.
- A child is *given up* when it has failed too often to be restarted automatically.
- A *quorum* is a fixed list of nodes, most of which must be reachable for children to run.
"""
