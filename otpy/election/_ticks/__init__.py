"""The lease under which a server with a ``Global`` name ticks, in a cluster that has a database.

The name still decides where the server runs, so the server keeps its state and answers calls while
the database is down. Only the holder of the name competes for the lease.
"""
