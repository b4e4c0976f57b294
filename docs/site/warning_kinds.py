"""The kinds of one-time warnings, from which ``docs/reference/warnings.md`` is generated.

Users filter their logs by these names, so a name that has been released must not change.
"""

from typing import NamedTuple


class Kind(NamedTuple):
    """The entry of a warning in the reference. ``cause`` and ``remedy`` are Markdown."""

    loggers: tuple[str, ...]
    quote: str  # a part of the message, in which " … " stands for text that varies
    cause: str
    remedy: str


WARNINGS: dict[str, Kind] = {
    # Servers, supervisors and tasks.
    "returned_starter": Kind(
        loggers=("otpy.supervisor",),
        quote="which started it with start_link, has returned",
        cause=(
            "A supervisor has stopped, because the code that started it with `start_link` has "
            "returned."
        ),
        remedy=(
            "Start it from code that lasts as long as the program, or call `process.unlink(pid)` "
            "after the start. If it is meant to end there, stop it before you return."
        ),
    ),
    "stray_asyncio_task": Kind(
        loggers=("otpy.gen_server",),
        quote="which it created with asyncio, is still running",
        cause=(
            "A server has crashed or was killed, but an asyncio task that it created is still "
            "running, and the restarted server may create another."
        ),
        remedy=(
            "Start such work with `task.start_link`, so that it ends with the server. If the task "
            "belongs to a shared client, such as a connection pool, it is harmless and you can "
            "silence the warning."
        ),
    ),
    "uncopied_context_variable": Kind(
        loggers=("otpy.peer",),
        quote="cannot be copied, so an isolated task lacks it",
        cause=(
            "An isolated task runs in another OS process, and a context variable of its caller "
            "cannot be copied there."
        ),
        remedy=(
            "If the task needs the value, pass it as an argument in a form that can be copied. "
            "Otherwise you can silence the warning."
        ),
    ),
    # Hordes and durable servers.
    "changed_read_only_state": Kind(
        loggers=("otpy.gen_server",),
        quote="has read_only=True, but the state has changed while it ran",
        cause=(
            "A request method with `read_only=True` has changed the state. The node ignores that "
            "option for this method from now on."
        ),
        remedy="Remove `read_only=True`, or make the change in another request.",
    ),
    "never_idle_server": Kind(
        loggers=("otpy.gen_server",),
        quote="Timers keep a server of the class",
        cause="A server's timers keep it running long after the horde's `idle_timeout` has passed.",
        remedy=(
            "For periodic work, use `every=` and `handle_tick`, which let an idle server stop. For "
            "a deadline, use `horde.set_alarm`. A server that stops loses its state, unless that "
            "state is saved."
        ),
    ),
    "no_rows_in_test_case": Kind(
        loggers=("otpy.gen_server",),
        quote="writes no rows in a TestCase",
        cause=(
            "A `horde.Row` writes nothing in Django's `TestCase`, because the test's rollback "
            "could not undo those writes."
        ),
        remedy=(
            "If the test queries the table, use `TransactionTestCase` or "
            "`django_db(transaction=True)`."
        ),
    ),
    "replaced_saved_state": Kind(
        loggers=("otpy.gen_server",),
        quote="has called horde.handed_over() and returned another state",
        cause=(
            "`init` has read the saved or moved state with `horde.handed_over`, but has returned a "
            "different state, which replaces it."
        ),
        remedy=(
            "Unless this is a migration, return the state that you were given, as in "
            "`Ok(horde.handed_over(default=[]))`."
        ),
    ),
    "slow_saves": Kind(
        loggers=("otpy.gen_server",),
        quote="gets calls faster than it can save their changes",
        cause=(
            "A durable server gets calls faster than it can save their changes, so it drops the "
            "calls that have timed out."
        ),
        remedy=(
            "If `save_state` writes the whole state, give the horde `share_saves=True`. Do not use "
            "that option if `save_state` writes only the latest change, because the other changes "
            "would be lost."
        ),
    ),
    "state_saved_without_row": Kind(
        loggers=("otpy.gen_server",),
        quote="is saved twice, because your table refuses its row",
        cause=(
            "The horde has saved a state that no request has changed, for example before a new "
            "server handles a request with an id. Your table has refused the `horde.Row` of that "
            "state, so the horde has repeated the save without the row."
        ),
        remedy="Let the function of the `horde.Row` return `None` for that state.",
    ),
    "unsafe_horde_database": Kind(
        loggers=("otpy.horde",),
        quote="the database of the horde … is unsafe",
        cause=(
            "The horde's database has a setting with which it can lose or refuse a save, such as "
            "`fsync = off` in PostgreSQL."
        ),
        remedy=(
            "Change the setting as the message says. If the data is disposable, as in tests, you "
            "can silence the warning."
        ),
    ),
    "unsaved_task_result": Kind(
        loggers=("otpy.gen_server",),
        quote="cannot be saved, so its function runs again",
        cause=(
            "A saved task has returned a value that cannot be saved. Its function therefore runs "
            "again if the server crashes or restarts before it has handled the result."
        ),
        remedy="Return plain data, such as `response.json()` instead of the response.",
    ),
    "unverified_horde_database": Kind(
        loggers=("otpy.gen_server",),
        quote="because this node may not add and delete rows",
        cause=(
            "Two nodes of a horde check that they use the same database by writing a row, and the "
            "database keeps refusing that write."
        ),
        remedy=(
            "Give this node's database role the right to insert and delete rows in the table "
            "`otpy_keys`."
        ),
    ),
    # Singletons, elections and fences.
    "election_behind_pooler": Kind(
        loggers=("otpy.election",),
        quote="leads to a pooler",
        cause=(
            "The election's URL leads to a connection pooler, which does not pass on PostgreSQL's "
            "notifications. When a leader steps down, its successor therefore waits until the "
            "lease has expired."
        ),
        remedy=(
            "Give the election the URL of the server itself in `direct=`. Under `otpy lead`, put "
            "that URL into `OTPY_ELECTION`."
        ),
    ),
    "missing_fence_right": Kind(
        loggers=("otpy.election",),
        quote="lacks a right that the fence needs",
        cause=(
            "Your application logs in to the database with another role than otpy does. The fence "
            "still holds, but it is slower, or a successor must wait for a frozen transaction."
        ),
        remedy="Run the `GRANT` that the message names.",
    ),
    "refused_election_notices": Kind(
        loggers=("otpy.election",),
        quote="a key that is given back is noticed only when its time is up",
        cause=(
            "The election's database refuses to send or deliver notifications. When a leader steps "
            "down, its successor therefore waits until the lease has expired."
        ),
        remedy=(
            "Allow `LISTEN` and `NOTIFY` in PostgreSQL. If the slower takeover is acceptable, you "
            "can silence the warning."
        ),
    ),
    "unsafe_election_database": Kind(
        loggers=("otpy.election",),
        quote="an election may have two leaders, because of",
        cause=(
            "The election's MySQL or Redis server has a setting with which it can forget a lease, "
            "so two processes may lead at once."
        ),
        remedy="Change the setting as the message says.",
    ),
    "loop_ended_with_term": Kind(
        loggers=("otpy.election",),
        quote="so otpy has dropped a timer or message of the loop that elected began",
        cause=(
            "A `Leader`'s term is over, and with it the timers and messages to itself that began "
            "in `elected`."
        ),
        remedy=(
            "Nothing, if each call of `elected` begins the loop again. Begin a loop in `init` if "
            "it should also run on a follower."
        ),
    ),
    "work_outlives_term": Kind(
        loggers=("otpy.process",),
        quote="but otpy cannot stop what has begun during it",
        cause=(
            "A thread, or a task or timer of asyncio, began during a leader's term and has "
            "outlived it, so it may now work beside the successor."
        ),
        remedy=(
            "Keep the leader's function waiting and stop that work in a `finally` block, or run "
            "the function in a task with `isolated=True`. If the term has lost a lease, otpy logs "
            "the message every time, and this name does not apply to it."
        ),
    ),
    # Cron.
    "unsafe_cron_database": Kind(
        loggers=("otpy.cron",),
        quote="cron may repeat or lose slots, because of",
        cause=(
            "The MySQL or Redis server of cron's ledger has a setting with which it can lose "
            "writes, so cron may repeat or miss a run."
        ),
        remedy="Change the setting as the message says.",
    ),
    # Databases, web servers and metrics.
    "recycled_worker": Kind(
        loggers=("otpy.wsgi",),
        quote="this worker serves nothing while its tree stops",
        cause=(
            "gunicorn replaces its workers after a number of requests, and these workers also run "
            "your children. Each replacement restarts those children, and the worker serves no "
            "requests while they stop."
        ),
        remedy=(
            'Run the children in a separate program with `otpy run`. In Django, set `"IN_WORKERS": '
            "False` and use `manage.py otpy run`."
        ),
    ),
    "worker_port_taken": Kind(
        loggers=("otpy.asgi",),
        quote="other hosts may not find these workers",
        cause=(
            "No web worker could listen on the node's port, usually because another program has "
            "it. The workers use other ports instead, where other hosts may not find them."
        ),
        remedy="Free the port, or give this application a port of its own.",
    ),
}
