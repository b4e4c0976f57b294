"""Dates and time zones that are the same on every system."""

import sys
from datetime import UTC, datetime, timedelta

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# Elsewhere ``zoneinfo`` finds the file of a zone in any letter case, and keeps that spelling.
HAS_EXACT_ZONE_NAMES = sys.platform == "linux"


def utc_time(seconds: float) -> datetime:
    """Convert a Unix time. On Windows, ``fromtimestamp`` takes only the years 1970 to 3000."""
    return EPOCH + timedelta(seconds=seconds)
