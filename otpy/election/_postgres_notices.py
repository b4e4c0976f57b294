"""The connection on which a node hears of the keys that are given back in PostgreSQL."""

import json
from contextlib import closing
from typing import TYPE_CHECKING

from otpy import process
from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once
from otpy._runtime._role import Role
from otpy._stores.address import Url
from otpy._stores.postgres import is_lasting
from otpy._stores.postgres_driver import database_of
from otpy._system import clocks
from otpy.election._machine import DEADLINES_PER_TTL, FOREVER
from otpy.election._reports import LOG
from otpy.election._shared.listener import LONGEST_WAIT, Listener
from otpy.terms.errors import StoreError

if TYPE_CHECKING:
    from otpy._stores.postgres_connection import Database

NO_NOTICES = "a key that is given back is noticed only when its time is up"
POOLER_PROBES = 3  # pairs of requests that show whether a pooler shares its connections


def listen(url: Url, direct: Url | None, timeout: float, listener: Listener) -> None:
    """Pass the server's notices to the listener. Raises ``StoreError`` when the connection ends."""
    with closing(database_of(url if direct is None else direct)) as database:
        hears_notices = _subscribe(database, url if direct is None else None, timeout)
        listener.begin()
        while hears_notices:
            for payload in database.notices(clocks.monotonic() + LONGEST_WAIT):
                try:
                    name, candidate = json.loads(payload)
                    listener.released(name, candidate)
                except ValueError, TypeError:  # somebody has sent it by hand
                    listener.released(None, "")
    process.sleep(FOREVER)


def warn_of_refused_notices(error: StoreError) -> None:
    warn_once(current().node, "refused_election_notices", f"{NO_NOTICES}: {error}", LOG)


def _subscribe(database: "Database", pooler: Url | None, timeout: float) -> bool:
    """Listen, unless the server refuses that, or the notices would go to a pooler's other clients.

    ``pooler`` is the URL of the connection, if that may lead to a pooler.
    """
    try:
        if pooler is not None and _is_shared(database, pooler, timeout):
            advice = (
                "url= leads to a pooler; direct= should lead to the server itself"
                if current().node.own(Role).has_user_code
                else "OTPY_ELECTION leads to a pooler; set it to the URL of the server itself"
            )
            warn_once(current().node, "election_behind_pooler", f"{NO_NOTICES}: {advice}", LOG)
            return False
        database.ask("LISTEN otpy_elections;", {}, timeout)
    except StoreError as error:
        if not is_lasting(error):
            raise
        warn_of_refused_notices(error)
        return False
    return True


def _is_shared(database: "Database", url: Url, timeout: float) -> bool:
    """Return whether other clients get this one's connection to the server, too."""
    own = _backend(database, timeout)
    connection = database.connection
    if connection is None or connection.info.backend_pid == own:
        return False
    with closing(database_of(url)) as other:
        for _ in range(POOLER_PROBES):
            try:
                theirs = _backend(other, timeout / DEADLINES_PER_TTL)
            except StoreError:
                return False  # the pool has no connection left, so it does not share them
            if theirs == own or _backend(database, timeout) != own:
                return True
    return False


def _backend(database: "Database", timeout: float) -> int:
    """Return the process of the server that runs a statement."""
    pid: int = database.ask("SELECT pg_backend_pid();", {}, timeout)[0][0][0]
    return pid
