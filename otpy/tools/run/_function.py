"""``otpy.run``: the command ``otpy run`` as a function, in the OS process of its caller."""

import os
import re
import signal
import sys
import threading
from pathlib import Path
from typing import Any, NoReturn

from otpy._runtime._current import running_loop
from otpy.peer import _loading
from otpy.terms.names import module_of_program
from otpy.tools.run._unguarded import Unguarded
from otpy.tools.run.options import Parser, level_of, parse_keywords
from otpy.tools.run.program import Program


def run(children: Any, **options: Any) -> NoReturn:
    """Run a supervision tree until Ctrl-C or SIGTERM stops it, and then end the program.

    ::

        if __name__ == "__main__":
            otpy.run(children, shutdown=30, ops="127.0.0.1:8080")

    This is the command ``otpy run`` as a function. ``children`` is a list of children, a
    ``Supervisor`` or ``Application`` class, or a function that returns one of these.

    The options are those of ``otpy run --help``: ``--min-nodes 2`` becomes ``min_nodes=2``. An
    option that you leave out comes from its environment variable. ``cluster``, ``discovery`` and
    ``beam`` also accept the same objects as in ``start_node``. If your script has configured
    ``logging``, otpy keeps your configuration, unless you set the log's level or format.

    Call this function on the main thread, outside an event loop. It never returns, but raises
    ``SystemExit`` with the command's exit code. Unlike the command, it cannot run several
    ``--nodes``, or enforce the deadline of a stop while C code holds the interpreter's lock.

    A class that a script defines cannot serve as a name, as in ``Global(Reminders)``, because
    Python calls the script's module ``__main__``. And if the script is inside a package, cron
    chooses a different default ledger than it does under the command. To avoid both problems, start
    the file as a module, as in ``python -m reminders``.
    """
    if _loading.IMPORTING.active:  # an isolated child is importing the script in its own OS process
        raise _loading.Unguarded("it calls otpy.run")
    # If otpy already runs this program, the SIGTERM handler is a method of a ``Program``.
    handler = signal.getsignal(signal.SIGTERM)
    if isinstance(getattr(handler, "__self__", None), Program):
        Parser().error(f"otpy.run is called in a program that otpy runs already; {_loading.GUARD}")
    if threading.current_thread() is not threading.main_thread() or running_loop() is not None:
        Parser().error(
            "otpy.run needs the main thread for itself; in a coroutine use asgi.running, and on "
            "another thread supervisor.start_link"
        )
    script = module_of_program() or re.sub(r"[^\w-]", "_", Path(sys.argv[0]).stem).lstrip("-")
    chosen = parse_keywords(script or "app", options, os.environ)
    if chosen.nodes > 1:
        command = f"otpy run {chosen.target}:NAME --nodes {chosen.nodes}"
        Parser().error(f"otpy.run starts one node; for several use the command `{command}`")
    pipe = Unguarded()
    program = Program(chosen, pipe)
    keys = ("log_level", "log_format")
    is_chosen = any(options.get(key) or os.getenv(f"OTPY_{key.upper()}") for key in keys)
    program.logging.follow_script(level_of(chosen) if is_chosen else None)
    with pipe.returning_to_caller():
        sys.exit(program.run(children))
