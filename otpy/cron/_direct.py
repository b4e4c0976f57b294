"""Requests under gevent or eventlet, where no process can run. The callers share a connection."""

import threading
from typing import Any

from otpy.cron.client import Connection, _database, _key
from otpy.cron.options import check_options
from otpy.cron.requests import Requests
from otpy.terms.errors import StoreError
from otpy.terms.values import is_mapping


class Line:
    """The callers of one ledger. Greenlets switch only where they wait, so counts need no lock."""

    def __init__(self, requests: Requests) -> None:
        self.requests, self.lock, self.callers = requests, threading.Lock(), 0
        self.failure: StoreError | None = None  # the latest one


_lines: dict[object, Line] = {}  # only while somebody asks; there is no node that could own them


def ask(ledger: Any, request: tuple[Any, ...], timeout: float) -> Any:
    """Do what ``client.ask`` does, on the caller's greenlet."""
    options = check_options(ledger if is_mapping(ledger) else {"crontab": [], "ledger": ledger})
    key = _key(options)
    line = _lines.setdefault(key, Line(Requests(Connection(_database(options)), None)))
    database, failure_before = line.requests.ledger.database, line.failure
    line.callers += 1
    try:
        if not line.lock.acquire(timeout=timeout):
            return StoreError("the ledger of cron was busy, so the request was not carried out")
        try:
            if line.failure is not None and line.failure is not failure_before:
                return type(line.failure)(*line.failure.args)  # or each would wait for it again
            answer = line.requests.carry_out(request)
            if isinstance(answer, StoreError):
                line.failure = answer
            return answer
        except BaseException:
            database.close()  # the greenlet may have been killed in the middle of a statement
            raise
        finally:
            line.lock.release()
    finally:
        line.callers -= 1
        if not line.callers:
            del _lines[key]
            database.close()
