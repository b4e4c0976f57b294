"""The web observer: live pages about a cluster, on a port of its own or behind your login.

``otpy observer`` serves them on loopback. ``app`` returns an ASGI application to mount::

    from otpy import observer

    web.mount("/observer", observer.app(access=lambda scope: "read" if is_staff(scope) else "none"))

Both need the extra ``otpy-actors[observer]``.

You can leave ``otpy observer`` running. It joins the cluster as a hidden node, which affects no
election, and it polls the nodes only while a page is open.

The pages refresh every 2 seconds, and show at most 100 rows. They list only the processes that run
your code, unless you click *Show otpy's own*. Only the pages of a process, of cron and of tasks
send messages to your processes or read your database.

The actions are "stop" (stop a process gracefully, or kill it), "trace" (show its messages),
"log-level" (set a node's log level), "cron" (run, pause or resume an entry) and "tasks" (retry or
discard saved tasks). The node logs each action as a warning with the visitor's name. A stop waits
in the queue of a busy process, and you cannot take it back.
"""

from otpy.observer._application import Access as Access
from otpy.observer._application import app as app

__all__ = ["Access", "app"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
