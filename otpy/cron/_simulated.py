"""The ledgers in memory that replace real ones in a simulation.

They belong to the simulation, so all its nodes share them, and a node finds them after a restart.
Two databases stay two ledgers. A function that returns a URL is never called, because it may read a
file or ask a server. It stands for the first database that the simulation comes to know.
"""

import os
import re
from typing import Any

from otpy._stores.address import is_function, plain_url, sqlite_path, unquoted
from otpy.cron._database import Database
from otpy.cron._sqlite import MemoryDatabase

# The scheme and login of a URL. URLs that differ only in the driver or the login share a ledger.
LOGIN = re.compile(r"(?i)^(postgres|mysql|redis)[\w+]*://([^/?]*@)?")


class Twins:
    def __init__(self) -> None:
        self._numbers: dict[str, int] = {}  # for each database, in the order of their first use
        self._ledgers: dict[tuple[int, str], MemoryDatabase] = {}

    def connect(self, ledger: object, schema: object) -> MemoryDatabase:
        numbers = self._numbers
        number = 0 if is_function(ledger) else numbers.setdefault(_place(ledger), len(numbers))
        key = number, str(schema or "public")
        if key not in self._ledgers:
            self._ledgers[key] = MemoryDatabase()
        return self._ledgers[key].again()


def twins_of(scheduler: Any) -> Twins:
    twins: dict[type, Twins] = scheduler.twins
    return twins.setdefault(Twins, Twins())


def _place(ledger: object) -> str:
    """Return a text that is the same for the usual spellings of one database."""
    if ledger is None or isinstance(ledger, Database):
        return repr(ledger)
    url = plain_url(ledger)
    if path := sqlite_path(url):
        return os.path.abspath(path)
    return LOGIN.sub(r"\1:", unquoted(url)).removesuffix("?")
