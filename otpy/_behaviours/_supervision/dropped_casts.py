"""The log lines about the casts that are lost when a supervisor stops its children.

A caller gets an error when its server stops, but nobody else would learn of a lost cast. What
they mean for the program's exit code is decided in ``_runtime/_ending/lost_casts.py``.
"""

import logging
from collections import Counter

from otpy._behaviours._loop import BehaviourLoop
from otpy._behaviours._singleton.claims import Claims, name_key
from otpy._behaviours._supervision.titles import title_of
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime._mistakes import check_dropped_cast
from otpy._runtime._test_program import is_test_program
from otpy._runtime.limits import described
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import dropped_text
from otpy._runtime.process_state import Process, behaviour_of
from otpy._runtime.reports import with_report
from otpy.terms.names import Global
from otpy.terms.texts import shown

LOG = logger("otpy.supervisor")
MAX_NAMED = 5  # kinds of children that one line lists at most
REMEDY = (
    "A server handles the casts that have arrived before its stop, as far as its shutdown= time "
    "and the deadline allow. It drops later casts, so list their senders after the server, and let "
    "it take its own next step in handle_continue. It also drops them in a restart after a crash, "
    "so use calls for requests that must not be lost"
)
CAST_TO_NOBODY = (
    "%s is about to stop, and loses its casts to %s, which is not running. Children stop in "
    "reverse order, so list a server before those that cast to it"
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
    LOG.log(
        _level(),
        f"Supervisor {supervisor} has stopped {children}{dropped_text(total, 'cast')} to "
        f"{receivers}. {REMEDY}",
        extra=with_report({"label": "dropped_casts", "dropped_messages": total}),
    )


def note_cast_to_free_name(sender: Process, name: object) -> None:
    """Do as ``note_cast_to_nobody``. Raises ``NotRegistered`` for a name of the wrong kind."""
    if not _has_both_kinds(sender, name):
        check_dropped_cast(sender.node, name)
    note_cast_to_nobody(sender, name)


def _has_both_kinds(sender: Process, name: object) -> bool:
    """Return whether the program is known to use a name both locally and globally.

    A sender that has the name of the other kind cannot mean itself. And a global name that a
    process of this node waits for is free only during a takeover.
    """
    if isinstance(name, Global):
        is_claimed = name_key("global", name.name) in sender.node.own(Claims).oldest
        return is_claimed or sender.name == name.name
    own: object = sender.server.name if isinstance(sender.server, BehaviourLoop) else None
    return isinstance(own, Global) and own.name == name


def note_cast_to_nobody(sender: Process, server: object) -> None:
    """Count a cast that has found no receiver in a stop, and log the first of each server."""
    loop, deadline = sender.server, sender.node.deadline
    if deadline.has_begun and not behaviour_of(sender).is_internal:
        deadline.lost_casts.note_cast_to_nobody(server)
    if not isinstance(loop, BehaviourLoop) or loop.is_internal or loop.has_lost_cast:
        return
    if deadline.is_stopping(sender.pid):
        loop.has_lost_cast = True
        LOG.log(_level(), CAST_TO_NOBODY, described(sender), shown(server))


def _level() -> int:
    # Most tests end with casts that nobody needs, and many assert that no warning is logged.
    return logging.INFO if is_test_program() else logging.WARNING
