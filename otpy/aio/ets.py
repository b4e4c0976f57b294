"""The functions of ``otpy.ets`` that wait, for coroutines."""

from otpy import ets as _sync
from otpy.aio import _wrap


class Table:
    """The methods of ``otpy.ets.Table`` that wait, for coroutines."""

    start_link = _wrap.on_node(_sync.Table.start_link, links=True)
    """Start a process that owns a public table, linked to the caller; return its pid."""


_wrap.export(globals())
