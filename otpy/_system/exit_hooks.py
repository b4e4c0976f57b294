"""Hooks that run when the main thread ends, before Python waits for the other threads.

The handlers of ``atexit`` run only after that wait, when no new thread can start.
"""

import threading
from collections.abc import Callable
from importlib import import_module

# Relies on internals of CPython: ``threading._register_atexit``, and the order in which its
# handlers run. If these change, a web worker's tree does not start or does not stop gracefully,
# durable servers do not save at the program's exit, or a thread keeps the program from ending after
# ``otpy.run``. Check with tests/wsgi/test_flask.py, tests/horde/test_script_ends.py and
# tests/host/test_run_function.py.


def call_after_main_thread(hook: Callable[..., object], *args: object) -> None:
    """Have a hook called when the main thread ends. Raises ``RuntimeError`` if it has ended."""
    threading._register_atexit(hook, *args)  # type: ignore[attr-defined]


def call_before_executors_close(hook: Callable[[], object]) -> None:
    """Do as ``call_after_main_thread``, for a hook that needs executors to accept work."""
    # Hooks run in reverse order, and this import registers the hook that closes the executors.
    import_module("concurrent.futures.thread")
    call_after_main_thread(hook)
