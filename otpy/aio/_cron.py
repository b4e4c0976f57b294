"""``aio.Cron``."""

from otpy import cron
from otpy.aio import _wrap


class Cron:
    """The methods of ``otpy.Cron`` that wait, for coroutines."""

    start_link = _wrap.on_node(cron.Cron.start_link, links=True)
    """Start the process under its local name. Raises ``BadArgument`` for a bad crontab."""


_wrap.export(globals())
