"""A program that prints the seconds of statements. Usage: fence_ends.py URL WHERE

WHERE is "alone" without an election, "beside" in a web request beside a leader, or "term".
"""

import json
import sys
import time
from collections.abc import Callable
from typing import Any

import django
from django.conf import settings
from sqlalchemy import create_engine, make_url, text

from otpy import Leader, Reply, election, gen_server, start_node

URL, WHERE = sys.argv[1:]
QUERY = text("SELECT 1")


def cost(send: Callable[[], object], clock: Callable[[], float]) -> float:
    """Return the best of many short runs, because other work on the machine only adds time."""
    times = []
    for _ in range(40):
        began = clock()
        for _ in range(50):
            send()
        times.append((clock() - began) / 50)
    return min(times)


def measure() -> dict[str, float]:
    from django.db import connection

    engine = create_engine(make_url(URL).set(drivername="postgresql+psycopg"))

    def transaction() -> None:
        with engine.begin() as db:
            db.execute(QUERY)

    with engine.connect() as db, connection.cursor() as cursor:
        return {
            "SQLAlchemy, CPU": cost(lambda: db.execute(QUERY), time.thread_time),
            "Django, CPU": cost(lambda: cursor.execute("SELECT 1"), time.thread_time),
            "a transaction": cost(transaction, time.perf_counter),
            "with autocommit": cost(lambda: cursor.execute("SELECT 1"), time.perf_counter),
        }


class Job(Leader, election=election.in_database("job", URL, ttl=60)):
    def handle_call(self, function: Any, from_: Any, state: Any) -> Any:
        return Reply(function())


url = make_url(URL)
alias = {"ENGINE": "django.db.backends.postgresql", "NAME": url.database, "USER": url.username}
settings.configure(DATABASES={"default": alias | {"HOST": url.host, "PORT": url.port}})
django.setup()
with start_node("cost@127.0.0.1") as node:
    with node.attached():
        if WHERE != "alone":
            gen_server.start(Job, None)
            found = election.call(Job, measure if WHERE == "term" else dict, 60)
    print(json.dumps(found if WHERE == "term" else measure()))
