"""The fence: once a new leader has begun, the database commits nothing from a former leader.

Two rules make that true:

1. A transaction of a term first takes a shared advisory lock, the *mark* of its election, and only
   then checks the lease. It checks in the database, because the node's clock may have stood still,
   and then on the node, because the transaction's snapshot may be older than the mark.
2. A candidate first takes the election's row, and then ends all connections that hold the mark.
   Its term begins when this *sweep* finds none.

So an old transaction has committed before the new term, or the sweep has rolled it back, or it
fails its check. Marks do not block each other. They are released when their transaction ends, so
they also work through a connection pooler. The claim of a cron job takes the place of a lease, and
``cron/_fence.py`` has its part.
"""
