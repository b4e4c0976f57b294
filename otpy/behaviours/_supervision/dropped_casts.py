"""The log line about the casts that a supervisor's children had not handled when it stopped them.

A caller gets an error when its server stops, but nobody else would learn of a lost cast. The line
is not recorded as a loss of the program's stop, so it does not change the exit code.
"""

import logging
from collections import Counter

from otpy.behaviours._supervision.titles import title_of
from otpy.behaviours.child_spec import ChildSpec
from otpy.runtime._test_program import is_test_program
from otpy.runtime.logger import logger
from otpy.runtime.mailbox import dropped_text
from otpy.runtime.reports import with_report

LOG = logger("otpy.supervisor")
MAX_NAMED = 5  # kinds of children that one line lists at most
REMEDY = (
    "A server handles the casts that have arrived before its stop, as far as its shutdown= time "
    "and the deadline allow. It drops later casts, so list their senders after the server. It also "
    "drops them in a restart after a crash, so use calls for requests that must not be lost"
)

# The specification of each stopped child that has left casts unhandled, and the number of those.
DroppedCasts = list[tuple[ChildSpec, int]]


def report_dropped_casts(supervisor: str, dropped: DroppedCasts) -> None:
    """Log one line for all children of a supervisor, which is given as the log should name it."""
    by_title = Counter[str]()
    for spec, count in dropped:
        by_title[title_of(spec)] += count
    total, named = by_title.total(), by_title.most_common(MAX_NAMED)
    if len(by_title) == 1:
        receivers = named[0][0]
    else:
        receivers = ", ".join(f"{title} ({count})" for title, count in named)
        receivers += " and others" if len(by_title) > MAX_NAMED else ""
    children = "a child" if len(dropped) == 1 else f"{len(dropped)} children"
    # Most tests end with casts that nobody needs, and many assert that no warning is logged.
    level = logging.INFO if is_test_program() else logging.WARNING
    LOG.log(
        level,
        f"Supervisor {supervisor} has stopped {children}{dropped_text(total, 'cast')} to "
        f"{receivers}. {REMEDY}",
        extra=with_report({"label": "dropped_casts", "dropped_messages": total}),
    )
