"""The functions of ``otpy.cron`` that wait, for coroutines."""

from otpy import cron as _sync
from otpy.aio import _wrap

add = _wrap.awaited(_sync.add)
"""Store an entry in the ledger. Nodes that have declared its job run it from then on."""

add_many = _wrap.awaited(_sync.add_many)
"""Store many entries at once. Each entry is a dict of the arguments of ``cron.add``."""

backfill = _wrap.awaited(_sync.backfill)
"""Make up for the slots of a period that have not run, and return their number."""

entries = _wrap.awaited(_sync.entries)
"""Return a dict from the name of each entry in the crontab to that entry's expression."""

explain = _wrap.awaited(_sync.explain)
"""Return a description of an entry's schedule in plain English."""

find = _wrap.awaited(_sync.find)
"""Return the entries from ``cron.add`` whose names contain ``match``, sorted by name."""

get = _wrap.awaited(_sync.get)
"""Return an entry with its health and its last runs, or None if there is no such entry."""

last_run = _wrap.awaited(_sync.last_run)
"""Return the record of an entry's latest slot, on any node, or None if there is none."""

next_runs = _wrap.awaited(_sync.next_runs)
"""Return the next planned runs of an entry, in its time zone."""

pause = _wrap.awaited(_sync.pause)
"""Stop scheduling an entry on all nodes, until you call ``cron.resume``."""

remove = _wrap.awaited(_sync.remove)
"""Remove an entry that ``cron.add`` has stored, and return whether the entry existed."""

reschedule = _wrap.awaited(_sync.reschedule)
"""Change when an entry runs, on every node within a second and without a restart."""

resume = _wrap.awaited(_sync.resume)
"""End the pause of an entry, so that its schedule applies again from now on."""

run_now = _wrap.awaited(_sync.run_now)
"""Request an extra run of an entry, and return the id of the new slot."""

runs = _wrap.awaited(_sync.runs)
"""Return the records of up to ``most`` slots, the latest first."""

_wrap.export(globals())
