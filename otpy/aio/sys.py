"""The functions of ``otpy.sys`` that wait, for coroutines."""

from otpy import sys as _sync
from otpy.aio import _wrap

change_code = _wrap.awaited(_sync.change_code)
"""Let a class take over the state of a suspended server, through its ``code_change``."""

get_state = _wrap.awaited(_sync.get_state)
"""Return the state of a process, even if it is suspended."""

get_status = _wrap.awaited(_sync.get_status)
"""Return a dict with pid, module, status, parent, dictionary, state and log."""

install = _wrap.awaited(_sync.install)
"""Call a function with every event: ``(fn, state)`` or ``(id, fn, state)``."""

log = _wrap.awaited(_sync.log)
"""Keep the last ``keep`` events (True: 10); 0 or False stops that."""

log_to_file = _wrap.awaited(_sync.log_to_file)
"""Empty a file on the server's node and write every event to it; False ends that."""

no_debug = _wrap.awaited(_sync.no_debug)
"""End trace, log, log file, statistics and debug functions."""

remove = _wrap.awaited(_sync.remove)
"""Remove a debug function, given itself or its id; it is no error if it is not installed."""

replace_state = _wrap.awaited(_sync.replace_state)
"""Replace the state with ``change(state)``; return the new state."""

resume = _wrap.awaited(_sync.resume)
"""Let a suspended process continue."""

statistics = _wrap.awaited(_sync.statistics)
"""Switch counting on (True) or off (False); "get" returns the counts, or "no_statistics"."""

suspend = _wrap.awaited(_sync.suspend)
"""Let a process handle only system messages until ``resume``; others wait in order."""

terminate = _wrap.awaited(_sync.terminate)
"""Stop a process with ``reason``."""

trace = _wrap.awaited(_sync.trace)
"""Print every event on the server's node, as ``log(server, "print")`` does; False ends it."""

_wrap.export(globals())
