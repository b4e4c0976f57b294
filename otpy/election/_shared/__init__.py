"""The connections that a node's elections share, one set for each URL.

A node has at most three connections for requests, and one that listens. These rules keep one
election from costing another its lease:

- Renewals go first, and other requests leave one connection to them.
- Renewals go in batches that skip locked rows. If a batch fails on a connection that still works,
  it is split, until the request at fault is alone.
- A statement waits for a lock only briefly. Its caller tries again after a pause, in which it
  holds no connection.
- A connection that hangs is replaced as soon as another request can wait for it no longer.

Stores and watches wait only for messages here, so an election needs no thread either. An elector
gives its renewals to the pool itself, and the requester wakes only for one that needs further
requests (``jobs.Renewal``).
"""
