"""Time zones by their names, and the names that people mistake for another zone."""

import re
import zoneinfo
from datetime import UTC, tzinfo
from difflib import get_close_matches
from functools import cache

from otpy._runtime.marks import may_use_files
from otpy._system.dates import HAS_EXACT_ZONE_NAMES
from otpy.terms.errors import BadArgument
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown

EXAMPLE = "Europe/Berlin"
OFFSET = r"(?i)(?:GMT|UTC)? ?(?P<sign>[+\N{MINUS SIGN}-])(?P<hours>\d\d?)(?::?(?P<minutes>\d\d))?"
# Zones without summer time whose names are mostly used for a place that has it.
WITHOUT_SUMMER_TIME = {"EST": "America/New_York", "MST": "America/Denver"}


@may_use_files  # zone data is like code
def read_zone(zone: object) -> tzinfo:
    """Return a time zone by its name, in either letter case. Its ``str`` is the exact name.

    Raises ``BadArgument`` with the cause, or with the nearest names.
    """
    name = trimmed(zone) if isinstance(zone, str) else str(zone)
    if name.upper() == "UTC":
        return UTC
    spelled = name if HAS_EXACT_ZONE_NAMES else _exact_names().get(name.lower(), name)
    try:
        return zoneinfo.ZoneInfo(spelled)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:  # OSError: it is a folder
        pass
    known = {one.lower(): one for one in zoneinfo.available_timezones()}
    if not known:
        raise BadArgument(
            f"zone={shown(zone)}: this machine has no time zones; install the package tzdata"
        )
    if exact := known.get(name.lower().replace(" ", "_")):
        return zoneinfo.ZoneInfo(exact)
    raise BadArgument(f"zone={shown(zone)}{_why_unknown(name, known)}")


@cache
def _exact_names() -> dict[str, str]:
    return {one.lower(): one for one in zoneinfo.available_timezones()}


def _why_unknown(name: str, known: dict[str, str]) -> str:
    if offset := re.fullmatch(OFFSET, name):
        text = (
            " is an offset, whose sign is ambiguous, and which has no summer time; expected the "
            f"IANA name of a place, such as {EXAMPLE}"
        )
        is_ahead, hours = offset["sign"] == "+", int(offset["hours"])
        fixed = known.get(f"etc/gmt{'-' if is_ahead else '+'}{hours}")
        if fixed is not None and not int(offset["minutes"] or 0):
            side = "ahead of" if is_ahead else "behind"
            text += f". The zone that is always {hours} h {side} UTC is {fixed}"
        return text
    if re.fullmatch(r"[A-Za-z]{1,3}T", name):
        return (
            " is an abbreviation, which may stand for several zones or for half of the year; "
            f"expected the IANA name of a place, such as {EXAMPLE}"
        )
    places = {lower: one for lower, one in known.items() if not lower.startswith("etc/")}
    near = [one for lower, one in places.items() if lower.endswith(f"/{name.lower()}")]
    near = near or [places[one] for one in get_close_matches(name.lower(), places, 3, 0.4)]
    return f"; expected an IANA name such as {', '.join(sorted(near)) or EXAMPLE}"


def doubt_about_zone(name: str) -> str | None:
    """Return why a zone may not be the one that its name suggests, or None."""
    if found := re.fullmatch(r"Etc/GMT([+-])([1-9]\d?)", name):
        side = "behind" if found[1] == "+" else "ahead of"
        return (
            f"the zone {name} is {found[2]} h {side} UTC, because such names have the opposite "
            f"sign; the name of a place, such as {EXAMPLE}, is unambiguous"
        )
    if name in WITHOUT_SUMMER_TIME:
        return f"the zone {name} has no summer time, unlike {WITHOUT_SUMMER_TIME[name]}"
    return None
