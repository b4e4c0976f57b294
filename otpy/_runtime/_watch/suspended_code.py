"""Keeps Python 3.15 from crashing when a tool begins to watch code that waits in a greenlet.

Python keeps a record for ``sys.monitoring`` with each function's code, and makes it on demand. When
a tool changes the events, Python makes the records of all running frames, and from then on that of
each function that begins. It misses the frames of suspended greenlets. If an exception passes such
a frame while any tool watches exceptions, Python 3.15 reads the missing record and crashes.
``sys.settrace`` and ``sys.setprofile`` are such tools too.

So otpy sees to it that code has its record before it waits. ``restart_events`` counts as a change
of the events, and its only other effect is that tools see again what they had disabled.

- After one call at the import, each function gets its record when it first begins.
- The exception is a function that begins while its thread is inside a tool's callback. That happens
  when a process calls another from a debugger's prompt, and the thread runs others meanwhile. So
  under a debugger, a greenlet calls ``prepare_stack`` before it waits.
"""

import sys
from types import CodeType
from weakref import WeakValueDictionary

from otpy._runtime._watch.interrupt import outwards

# ``tool_name(DEBUGGER) or gettrace()`` is true under a debugger. Each switch tests that itself,
# because a call of a Python function would cost more.
DEBUGGER = sys.monitoring.DEBUGGER_ID
tool_name = sys.monitoring.get_tool

_PREPARED = WeakValueDictionary[int, CodeType]()  # by id, because equal code has separate records


def prepare_stack() -> None:
    """Give all code on the current stack its record."""
    codes = (frame.f_code for frame in outwards(sys._getframe(1)))
    if new := {id(code): code for code in codes if id(code) not in _PREPARED}:
        sys.monitoring.restart_events()
        _PREPARED.update(new)


sys.monitoring.restart_events()
