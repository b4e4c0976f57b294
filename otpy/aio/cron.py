"""The functions of ``otpy.cron`` that wait, for coroutines."""

from otpy import cron as _sync
from otpy.aio import _wrappers

_wrap = _wrappers.Wrappers("cron")

add = _wrap.awaited(_sync.add)
"""Store an entry in the ledger. Nodes that have declared its job run it from then on."""

add_many = _wrap.awaited(_sync.add_many)
"""Store entries, hundreds in each transaction. Each is a dict of the arguments of ``add``."""

backfill = _wrap.awaited(_sync.backfill)
"""Run the slots after ``since`` and not after ``until`` that have not run; return their number."""

entries = _wrap.awaited(_sync.entries)
"""Return the expression of each entry of the crontab, by name. See also ``find``."""

explain = _wrap.awaited(_sync.explain)
"""Return in words when an entry runs."""

find = _wrap.awaited(_sync.find)
"""Return up to ``most`` stored entries whose names contain ``match``, in their order."""

get = _wrap.awaited(_sync.get)
"""Return an entry of either kind with its health and its last runs, or None."""

last_run = _wrap.awaited(_sync.last_run)
"""Return the latest row of an entry in the ledger, whichever node dealt with it."""

next_runs = _wrap.awaited(_sync.next_runs)
"""Return the next planned runs of an entry, in its time zone."""

pause = _wrap.awaited(_sync.pause)
"""Plan no further slots of an entry on any node, until ``resume``. Raises as ``run_now``."""

remove = _wrap.awaited(_sync.remove)
"""Remove a stored entry; return whether there was one."""

reschedule = _wrap.awaited(_sync.reschedule)
"""Change when an entry runs, on every node within a second and without a restart."""

resume = _wrap.awaited(_sync.resume)
"""Plan slots again from now on. What passed meanwhile is left out; see ``backfill``."""

run_now = _wrap.awaited(_sync.run_now)
"""Run an entry as soon as possible, also if it is paused; return the id of the slot."""

runs = _wrap.awaited(_sync.runs)
"""Return the latest rows of the ledger, of one entry or of all."""

__all__ = [
    "add",
    "add_many",
    "backfill",
    "entries",
    "explain",
    "find",
    "get",
    "last_run",
    "next_runs",
    "pause",
    "remove",
    "reschedule",
    "resume",
    "run_now",
    "runs",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
