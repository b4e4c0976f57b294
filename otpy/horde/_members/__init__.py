"""Decides which nodes belong to a horde, and when a node's children may be taken over.

The files of this package share the following words:

- A *server*, or *supervisor*, is the process that runs a horde on one node. The servers that work
  together are the horde's *members*.
- A *replica* is a server's copy of the map that the members share. Two replicas begin to exchange
  changes after one has *greeted* the other.
- A server is *out of reach* while it cannot be contacted, and *lost* once that has lasted for a
  timeout. It is *gone* when its children may start elsewhere. With a quorum, a lost server is gone
  only if a majority has lost it.
- A *proof* tests whether two servers use the same database, and its result is a *verdict*. A server
  with a different database is *foreign*, and is not *admitted* as a member.
"""
