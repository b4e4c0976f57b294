"""Dates and time zones that are the same on every system, and in every test.

Import ``date`` and ``datetime`` from here. A module that is first loaded while a test has frozen
the time would otherwise build its constants and tables from classes that work only in the freeze.
"""

import sys
from datetime import UTC, timedelta
from datetime import date as date
from datetime import datetime as datetime
from typing import TYPE_CHECKING

from otpy._system.frozen_time import dir_hidden_from_freezes, original

if not TYPE_CHECKING:
    date = original(date)
    datetime = original(datetime)
__dir__ = dir_hidden_from_freezes(globals())

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# Call this instead of ``datetime.combine``. During a freeze, ``datetime`` in any other module is a
# class that forgets ``fold``, so its times are wrong in the hour that a time zone repeats.
combined = datetime.combine
# Elsewhere ``zoneinfo`` finds the file of a zone in any letter case, and keeps that spelling.
HAS_EXACT_ZONE_NAMES = sys.platform == "linux"


def utc_time(seconds: float) -> datetime:
    """Convert a Unix time. On Windows, ``fromtimestamp`` takes only the years 1970 to 3000."""
    return EPOCH + timedelta(seconds=seconds)
