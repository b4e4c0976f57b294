"""The steps for code that the fence now covers."""

import pytest

from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.steps import code_of, shown_by, step

pytest.importorskip("sqlalchemy")

ELSEWHERE = [
    shown_by(
        "fence-rights",
        "election/fence/test_mistakes.py::test_the_remedy_for_a_missing_right_works",
        "election/fence/test_sweep.py::"
        "test_a_candidate_without_the_right_waits_until_it_gets_the_remedy",
    ),
    shown_by(
        "many-statements", "election/fence/test_round_trips.py::test_the_round_trips_of_an_engine"
    ),
]
HEAD = """
import os, queue, sys, threading, traceback
from otpy import *
from sqlalchemy import create_engine, exc, text

URL = os.environ["URL"]
engine = create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))
INSERT = text("INSERT INTO invoice VALUES (1)")
outcomes = queue.Queue()

def write():
    with engine.begin() as db:
        db.execute(INSERT)

def attempt(function):
    try:
        function()
        outcomes.put(0)
    except Exception:
        outcomes.put(traceback.format_exc())
"""
LEADER = """
class Billing(Leader, election={election}):
    def init(self, arg):
        return Ok(None)

{methods}
supervisor.start_link([Billing])
sys.exit(outcomes.get())
"""
IN_POSTGRES = 'Postgres("billing", URL)'
IN_SQLITE = 'election.in_database("billing", "sqlite:///shop.db")'
WORKS = """
    def elected(self, state, lease):
        attempt(work)
"""


@pytest.fixture(autouse=True)
def invoices(release, postgres):
    postgres.sql("CREATE TABLE invoice (number int)")
    release.variables["URL"] = postgres.url()


def leader(code, methods=WORKS, election=IN_POSTGRES):
    """A program that ends with the outcome of its first ``attempt``."""
    return HEAD + code + LEADER.format(election=election, methods=methods)


@step("writing-follower", error=("LeaseLost", "no longer leads"))
@pytest.mark.full_run
def test_a_former_leader_in_postgres_writes_only_in_a_cast(release):
    methods = """
    def elected(self, state, lease):
        election.resign()

    def surrendered(self, state):
        {}(self_pid(), "write")

    def handle_info(self, message, state):
        attempt(write)

    handle_cast = handle_info
    """
    release.breaks(leader("", methods.format("process.send")))
    release.runs(leader("", methods.format("gen_server.cast")))


@step(
    "unfenced-leader",
    error=("StoreRefused", "cannot be fenced"),
    warning="is not elected in that database",
)
@pytest.mark.full_run
def test_a_fenced_engine_needs_a_leader_in_its_postgres(release):
    fenced = "work = write\nelection.fence(engine)"
    release.breaks(leader(fenced, election=IN_SQLITE))
    release.runs(leader(fenced))
    release.runs(leader("work = write", election=IN_SQLITE))


@step("inherited-fence", error=("LeaseLost", "the fence refuses its transactions"))
@pytest.mark.full_run
def test_a_helper_of_a_leader_in_postgres_ends_with_its_term(release):
    code = """
import multiprocessing

forks = multiprocessing.get_context("fork")
may_write, results = forks.Event(), forks.SimpleQueue()

def serve():
    may_write.wait()
    attempt(write)
    results.put(outcomes.get())

helper, terms = forks.Process(target=serve), []
"""
    methods = """
    def elected(self, state, lease):
        terms.append(lease)
        if len(terms) == 1:
            if helper.pid is None:
                helper.start()
            election.resign()
        else:
            may_write.set()
            outcomes.put(results.get())
    """
    release.breaks(leader(code, methods))
    release.runs(leader(code + "helper.start()", methods))


@step("tick-catches", error="LeaseLost")
@pytest.mark.full_run
def test_a_tick_that_loses_its_lease_in_postgres_gets_another_error(release, postgres):
    program = """
import psycopg

def bill():
    with psycopg.connect(URL, autocommit=True) as successor:
        if successor.execute("SELECT to_regclass('otpy_elections')").fetchone()[0]:
            successor.execute("UPDATE otpy_elections SET token = token + 1")
    try:
        write()
    except {}:
        pass

class Billing(GenServer, name=Global("billing"), every=60):
    def handle_tick(self, state):
        attempt(bill)

options = {{"cluster": URL, "cookie": os.environ["OTPY_COOKIE"], "host": "127.0.0.1"}}
with start_node("shop", **options) as node, node.attached():
    supervisor.start_link([Billing])
    sys.exit(outcomes.get())
"""
    release.variables |= postgres.cluster()
    release.runs(HEAD + program.format("(exc.DBAPIError, election.LeaseLost)"))
    postgres.sql("DROP TABLE IF EXISTS otpy_elections")  # or the next tick would wait for the lease
    release.breaks(HEAD + program.format("exc.DBAPIError"))


@step("two-phase", error="cannot cover a two-phase transaction")
@pytest.mark.full_run
def test_two_phases_need_an_election_outside_their_postgres(release):
    code = """
def work():
    with engine.connect() as db, db.begin_twophase():
        db.execute(INSERT)
"""
    release.breaks(leader(code))
    release.runs(leader(code, election=IN_SQLITE))


@step("set-transaction", error="must be called before any query")
@pytest.mark.full_run
def test_the_isolation_level_of_postgres_is_sent_by_itself(release):
    code = """
def work():
    with engine.begin() as db:
        for statement in {}:
            db.exec_driver_sql(statement)
"""
    statements = ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SELECT 1"]
    release.breaks(leader(code.format(["; ".join(statements)])))
    release.runs(leader(code.format(statements)))


@step("pipeline", error="cannot cover a pipeline with autocommit")
@pytest.mark.full_run
def test_a_pipeline_to_postgres_needs_a_transaction(release):
    code = """
def work():
    with engine.execution_options({}).begin() as db:
        with db.connection.driver_connection.pipeline():
            db.execute(INSERT)
"""
    release.breaks(leader(code.format('isolation_level="AUTOCOMMIT"')))
    release.runs(leader(code.format("")))


@step("fence-rights", error="lacks a right that the fence needs")
@pytest.mark.full_run
def test_two_roles_of_postgres_need_two_grants(release, postgres):
    application, electing = postgres.role(), postgres.role()
    postgres.sql(f"GRANT ALL ON invoice TO {application}")
    postgres.sql(f"GRANT CREATE ON SCHEMA public TO {electing}")
    postgres.sql("CREATE TABLE otpy_cron_slot ()")
    program = leader("work = write", election=f'Postgres("billing", "{postgres.url(electing)}")')
    assert ("GRANT" in release.runs(program, URL=postgres.url(application))) != release.is_old
    grants = code_of("fence-rights").replace("application_role", application)
    postgres.sql(grants.replace("otpy_role", electing))
    assert "GRANT" not in release.runs(program, URL=postgres.url(application))
