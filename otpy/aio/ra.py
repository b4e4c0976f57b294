"""The functions of ``otpy.ra`` that wait, for coroutines."""

from otpy import ra as _sync
from otpy.aio import _wrap

accept_replay = _wrap.awaited(_sync.accept_replay)
"""Let a cluster go on with the state that its present code builds from the old commands."""

add_member = _wrap.awaited(_sync.add_member)
"""Start a member on ``node``, and add it to the cluster."""

aux_command = _wrap.awaited(_sync.aux_command)
"""Give a command to ``handle_aux`` of one member, and return its reply."""

backup = _wrap.awaited(_sync.backup)
"""Copy a running member into a new, private file on the caller's machine; return its node."""

consistent_query = _wrap.awaited(_sync.consistent_query)
"""Call ``function(state)`` with an up-to-date state, and return the result in an ``Answer``."""

delete_cluster = _wrap.awaited(_sync.delete_cluster)
"""Delete a cluster on all nodes; return the nodes that did not answer, or could not do it."""

fail_command = _wrap.awaited(_sync.fail_command)
"""Give up the command at ``index``, so that a cluster that is stuck there can go on."""

force_delete_server = _wrap.awaited(_sync.force_delete_server)
"""Stop a member and delete its data, without asking the others."""

force_shrink_to = _wrap.awaited(_sync.force_shrink_to)
"""Continue with a single member, after you have lost a majority of the cluster for good."""

key_metrics = _wrap.awaited(_sync.key_metrics)
"""Return role, term, leader and indexes of a member, also while it is busy."""

leader_query = _wrap.awaited(_sync.leader_query)
"""Call ``function(state)`` on the leader, and return the result in an ``Answer``."""

leave_and_delete_server = _wrap.awaited(_sync.leave_and_delete_server)
"""Remove a member as ``remove_member`` does, and delete its data if its node answers."""

local_query = _wrap.awaited(_sync.local_query)
"""Call ``function(state)`` on one member, and return the result in an ``Answer``."""

members = _wrap.awaited(_sync.members)
"""Return the list of nodes that have a member, and the node of the leader."""

members_info = _wrap.awaited(_sync.members_info)
"""Return the members by their node, with their ``key_metrics`` and a "status"."""

process_command = _wrap.awaited(_sync.process_command, links=True)
"""Apply a command on all members; return the machine's reply when it is applied."""

remove_member = _wrap.awaited(_sync.remove_member)
"""Remove the member on ``node`` from the cluster, but leave its data in place."""

replace_member = _wrap.awaited(_sync.replace_member)
"""Replace a member whose data is damaged or lost by one that copies the others' state."""

restart_server = _wrap.awaited(_sync.restart_server)
"""Start a stopped member with its data. Raises ``NotDone``: "already_started", or no data."""

restore = _wrap.awaited(_sync.restore)
"""Put a backup into the folder with which ``node`` will start; return the cluster's name."""

start = _wrap.awaited(_sync.start)
"""Start the Raft members of this node as ``start_link`` does, but without a link."""

start_cluster = _wrap.awaited(_sync.start_cluster)
"""Start a member on each node and have one elected."""

start_link = _wrap.awaited(_sync.start_link, links=True)
"""Start the Raft members of this node, linked to the caller."""

stop_server = _wrap.awaited(_sync.stop_server)
"""Stop a member; its data stays. A second call does nothing."""

transfer_leadership = _wrap.awaited(_sync.transfer_leadership)
"""Make the member on a node the leader; return when it leads."""

trigger_election = _wrap.awaited(_sync.trigger_election)
"""Make a member stand for election now. Raises ``NotDone`` if it does not run."""

_wrap.export(globals())
