"""One copy of the billing program that ``advisory_lock.py`` runs, in each of its variants.

The job reads the last invoice number and writes the next one. The table has no unique index, so
only the lock or the fence keeps a number from being used twice.
"""

import os
import re
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from sqlalchemy import Engine, create_engine, event, text
from sqlalchemy.orm import Session

import otpy
from otpy import Leader, election
from otpy.election.store import TTL
from tests.helpers.paths import DOCS

PAGE = DOCS / "choosing.md"
HOLD = "hold"  # the copy that finds this file waits after its read, until it gets a line of input
TIMEOUTS = "-c idle_session_timeout=5s -c idle_in_transaction_session_timeout=5s"
# With its usual pause of a second, the working copy would run into its own idle timeout.
SHORT_TIMEOUTS = {"'5s'": "'1s'", "sleep(1 if": "sleep(0.2 if"}


def say(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())  # print could mix the lines of two threads


def hold_if_asked(db: Session, number: int) -> None:
    try:
        Path(HOLD).unlink()
    except FileNotFoundError:
        return
    event.listen(db, "after_transaction_end", lambda *_: say("the held transaction is over"))
    say(f"about to write {number}")
    sys.stdin.readline()


def bill(db: Session) -> None:
    number = db.scalar(text("SELECT coalesce(max(number), 0) + 1 FROM invoice"))
    hold_if_asked(db, number)
    db.execute(text("INSERT INTO invoice VALUES (:number)"), {"number": number})
    event.listen(db, "after_commit", lambda _: say(f"billed {number}"))


def bill_through_pool(engine: Engine) -> None:
    with Session(engine) as db, db.begin():
        bill(db)


def lock_of_the_page(changes: dict[str, str]) -> Callable[..., None]:
    """Return the manual's ``run_alone``, with these replacements in its source."""
    (source,) = re.findall(r"```python\n(# lock\.py\n.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    for old, new in changes.items():
        assert old in source, f"the lock in {PAGE.name} no longer contains {old}"
        source = source.replace(old, new)
    names: dict[str, Any] = {}
    exec(source, names)
    return names["run_alone"]


def under_lock(changes: dict[str, str], url: str) -> None:
    run_alone = lock_of_the_page(changes)
    engine = create_engine(url)
    say("started")
    run_alone(engine, bill)


def beside_lock(url: str, options: str = "") -> None:
    run_alone = lock_of_the_page({})
    engine = create_engine(url, connect_args={"options": options})
    say("started")
    run_alone(engine, lambda _: bill_through_pool(engine))


def under_otpy(url: str, ttl: float = TTL) -> None:
    engine = create_engine(url)

    class Billing(Leader, election=election.in_database("billing", url, ttl), every=1):
        def handle_tick(self, state: None) -> None:
            bill_through_pool(engine)

    otpy.run([Billing, (otpy.Task, partial(say, "started"))])


VARIANTS: dict[str, Callable[[str], None]] = {
    "the lock with timeouts of 5 s": partial(under_lock, {}),
    "the lock with timeouts of 1 s": partial(under_lock, SHORT_TIMEOUTS),
    "the lock without timeouts": partial(under_lock, {"'5s'": "0"}),
    "a lock for each transaction": partial(under_lock, {"advisory_": "advisory_xact_"}),
    "the lock beside a pool": beside_lock,
    "the lock beside a pool with timeouts": partial(beside_lock, options=TIMEOUTS),
    "otpy": under_otpy,
    "otpy with `ttl=1`": partial(under_otpy, ttl=1),
}

if __name__ == "__main__":
    variant, url = sys.argv[1:]
    VARIANTS[variant](url)
