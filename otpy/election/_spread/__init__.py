"""``spread=True``: the nodes share a database's elections evenly.

A node that leads too few elections *bids* for more. A bid is a further row in the elections' table,
so it needs neither notifications nor a connection between the nodes. Only a node that has just
reached the database and has a candidate ready can bid, and its bids expire if it falls silent.

A bid is first only *planned*. Other nodes count it as the bidder's, so that nodes that arrive
together divide the work before anything moves. The bidder then makes it *firm*, and the leader
makes way. A bid never elects anybody: one that is late or lost costs a takeover at most.
"""
