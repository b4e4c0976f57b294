"""The web observer: live pages about a cluster, on a port of its own or behind your login.

``otpy observer`` serves them on loopback. ``app`` returns an ASGI application to mount::

    from otpy import observer

    web.mount("/observer", observer.app(access=lambda scope: "read" if is_staff(scope) else "none"))

Both need the extra ``otpy-actors[observer]``.

You can leave ``otpy observer`` running. It joins the cluster as a hidden node, which affects no
election, and it polls the nodes only while a page is open.

Each page has its own URL. The URL of a pid never leads to another process, although a restarted
node uses the same numbers again. The lists show only the processes that run your code, so click
*Show otpy's own* if you want to see the others, such as the cron scheduler.

Like ``otpy ls``, the observer warns you when a singleton has been running on two nodes for 5
seconds. Both check up to 1,000 singletons on each node.

The pages refresh every 2 seconds, and all of them share one poll of the cluster. A tab in the
background does not poll. The nodes sort and filter, and send at most 100 rows. The figures of a
node that does not answer are grey, with the time of the last update. The page of a process asks it
for its state, as ``sys.get_status`` does, and the page of cron reads the ledger through one
``Cron`` of each crontab. The page of tasks reads a limited number of rows through one node of each
horde. No other page sends a message to a process.

The actions are "stop" (stop a process gracefully, or kill it), "trace" (show its messages),
"log-level" (set a node's log level), "cron" (run, pause or resume an entry) and "tasks" (retry or
discard saved tasks). The page asks for confirmation, and the node logs each action as a warning
with the visitor's name. You get a warning before a stop that would end a whole supervision tree,
and with it the node. A stop waits in the queue of a busy process, and you cannot take it back.

On the page of tasks, click a count to list its tasks. With the action "tasks", you can retry or
discard a single task, the tasks that you select, or all failed tasks of a function.
"""

from otpy.observer._application import Access as Access
from otpy.observer._application import app as app

__all__ = ["Access", "app"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
