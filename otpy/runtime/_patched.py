"""Programs in which gevent or eventlet has replaced threads by greenlets. They can run no node."""

import sys


def why_no_threads() -> str | None:
    """Return the refusal of a node, with the remedy; None if the program has real threads."""
    gevent, eventlet = map(sys.modules.get, ("gevent.monkey", "eventlet.patcher"))
    by_gevent = gevent is not None and gevent.is_module_patched("threading")
    if not by_gevent and not (eventlet is not None and eventlet.is_monkey_patched("thread")):
        return None
    return (
        f"otpy cannot run processes, because {'gevent' if by_gevent else 'eventlet'} has replaced "
        "the threads of this program. Use real threads (gunicorn --threads), or run the children "
        'with `otpy run` (in Django set "IN_WORKERS": False and use `manage.py otpy run`). The '
        "functions of cron work here; outside Django give them ledger="
    )
