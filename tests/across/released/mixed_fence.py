"""A fenced leader that numbers invoices."""

import threading

from sqlalchemy import create_engine, text

from otpy import Leader, election, supervisor

WAIT = 30  # seconds
LAST = text("SELECT coalesce(max(number), 0) FROM invoice")
INSERT = text("INSERT INTO invoice VALUES (:number, :token, :host)")

moments = []  # where the leader is to hold its next transaction open
is_held = threading.Event()
may_go_on = threading.Event()


def reach(moment):
    if moment in moments:
        is_held.set()
        may_go_on.wait()


def start(url, host, ttl):
    """Start a candidate."""
    engine = create_engine(url.replace("postgresql", "postgresql+psycopg"))
    election.fence(engine)
    billing = election.in_database("billing", url, ttl=ttl)

    class Billing(Leader, election=billing, every=0.02):
        def handle_tick(self, state):
            row = {"token": election.lease().token, "host": host}
            with engine.begin() as connection:
                number = connection.scalar(LAST) + 1
                reach("before the write")
                connection.execute(INSERT, {"number": number, **row})
                reach("before the commit")

    supervisor.start_link([Billing], strategy="one_for_one", name="billing")


def hold(moment):
    moments.append(moment)
    assert is_held.wait(WAIT)


def let_go():
    may_go_on.set()
