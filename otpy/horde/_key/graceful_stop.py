"""The time that the functions of saved tasks get in a graceful stop.

A stop begins when the program's deadline is set, or when a supervisor above the horde is asked to
stop. Other children may be stopped before the horde. Rules:

1. Running functions get the stop's time less what must follow them, so several hordes share one
   wait. ``_runtime/_ending/deadline.py`` has the numbers.
2. No further function begins. The exception is a key that is still in use while other children
   stop, because one of them, such as a web server, may wait for the key's task. Such a function
   gets some time from its own beginning, as far as the remaining time allows.
3. A tree that ends without being asked to, as with the task of ``asyncio.run`` that has started it,
   waits for no function.
4. Functions whose time is over are interrupted before the first horde stops its keys, because they
   may keep casting to those keys. A horde that stops later spares the functions of a key that has
   an unanswered call, because the caller may be a child that stops in between.
5. A function with the option ``shutdown`` gets that time instead, until the deadline's time for
   work is over. It gains no time for the other functions.
"""

from otpy._behaviours._internal_server import own_server
from otpy._behaviours._singleton.holders import above
from otpy._runtime._ending.deadline import TreeTime
from otpy._runtime.node import Node
from otpy.horde._key.horde import Hordes, LocalHorde
from otpy.horde._key.loop import KeyLoop


def graceful_stop(horde: LocalHorde) -> TreeTime | None:
    """Return the limits of a horde's graceful stop, if one has begun. Any thread may call this."""
    proc = horde.node.procs.get(horde.pid)
    if proc is None:
        return None
    deadline = horde.node.deadline
    ancestry = [proc, *above(proc)]
    servers = [server for server in map(own_server, ancestry) if server is not None]
    ends_unasked = any(one.is_stopping and one.stop_request is None for one in servers)
    if ends_unasked and deadline.time_of(one.pid for one in ancestry) is None:
        return None
    return deadline.time_for_tree(ancestry)


def is_in_ending_tree(horde: LocalHorde) -> bool:
    proc = horde.node.procs.get(horde.pid)
    servers = () if proc is None else map(own_server, above(proc))
    return any(server is not None and server.is_stopping for server in servers)


def is_in_use(loop: KeyLoop, stop: TreeTime) -> bool:
    has_had_request = loop.life.has_had_request and loop.last_request >= stop.began
    return has_had_request or bool(loop.proc.deferred)


def may_begin_function(loop: KeyLoop) -> bool:
    """Return whether a key may start a task function now; see rule 2 at the top of this file."""
    stop = graceful_stop(loop.horde)
    if stop is None:
        return True
    hordes = running_hordes(loop.proc.node)
    return is_in_use(loop, stop) and not any(one.task_runner.is_stopping for one in hordes)


def running_hordes(node: Node) -> list[LocalHorde]:
    """Return the hordes that are still running on a node. Any thread may call this."""
    hordes = [ref() for ref in node.own(Hordes).by_name.valuerefs()]
    return [horde for horde in hordes if horde is not None and horde.pid in node.procs]
