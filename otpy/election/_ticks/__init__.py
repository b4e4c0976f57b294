"""The lease under which a server with a ``Global`` name ticks, in a cluster that has a database.

The name still decides where the server runs, so the server keeps its state and answers calls while
the database is down. Only the holder of the name competes for the lease.

| file | job |
|---|---|
| ``store.py`` | the name's row in ``otpy_elections``, which exists only while somebody holds it |
| ``elector.py`` | holding the lease, and letting ticks wait for it |
| ``rights.py`` | the check at a node's start that it may use the table |
| ``yielding.py`` | passing the name on if only its holder has lost the database |
"""
