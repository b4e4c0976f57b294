"""Running functions that block, each on a daemon thread of its own.

The threads of ``asyncio.to_thread`` would hold up the end of the program while one of them waits
for a node that does not answer.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future


def begin[T](function: Callable[[], T]) -> "Future[T]":
    future: Future[T] = Future()

    def run() -> None:
        if not future.set_running_or_notify_cancel():  # after this, nobody can cancel it
            return
        try:
            result = function()
        except BaseException as error:  # noqa: BLE001 - the one who waits gets it
            future.set_exception(error)
        else:
            future.set_result(result)

    threading.Thread(target=run, name="otpy-observer", daemon=True).start()
    return future
