"""The steps for what belongs to a leader's term."""

from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.steps import shown_by, step

ELSEWHERE = [
    shown_by(
        "global-restarts",
        "tests/election/test_outdated_holders.py::test_a_holder_that_was_frozen_restarts",
        error="may be outdated",
    ),
    shown_by(
        "lingering-limit",
        "tests/election/test_lingering.py"
        "::test_a_supervisor_without_a_limit_gives_up_on_the_code_of_a_dead_child",
    ),
]

LOOP = """
import os, signal
import otpy
from otpy import Leader, Ok, election, process, self_pid

class Poller(Leader, election=election.Memory("poller")):
    terms = 0

    def init(self, arg):
        if {in_init}:
            process.send(self_pid(), "poll")
        return Ok(None)

    def elected(self, state, lease):
        self.terms += 1
        if self.terms == 1:
            if not {in_init}:
                process.send(self_pid(), "poll")
            election.resign()
        else:
            process.send(self_pid(), "end")

    def handle_info(self, message, state):
        print(message, flush=True)
        if message == "end":
            os.kill(os.getpid(), signal.SIGTERM)

otpy.run([Poller])
"""


@step("loop-of-elected", error="dropped a timer or message of the loop that elected began")
def test_a_loop_that_only_the_first_term_begins_ends_with_it(release):
    assert ("poll\n" in release.runs(LOOP.format(in_init=False), "end")) == release.is_old
    assert "poll\n" in release.runs(LOOP.format(in_init=True), "end")


WRITER = """
import os, threading
import sqlalchemy
from otpy import Leader, election, gen_server
from otpy.testing import eventually

URL = os.environ["DATABASE_URL"]
engine = sqlalchemy.create_engine(URL.replace("postgresql", "postgresql+psycopg"))
may_write, leads = threading.Event(), threading.Event()

def write():
    may_write.wait()
    with engine.begin() as db:
        db.exec_driver_sql("SELECT 1")
    print("written", flush=True)

writer = threading.Thread(target=write)

class Billing(Leader, election=election.in_database("billing", URL)):
    def elected(self, state, lease):
        if not writer.is_alive():
            writer.start()
        leads.set()

if {at_start}:
    writer.start()
billing = gen_server.start(Billing, None)
leads.wait()
gen_server.stop(billing)
eventually(lambda: election.leader(Billing) is None, 60)
may_write.set()
writer.join()
"""


@step("threads-of-elected", error="LeaseLost")
def test_a_shared_thread_must_not_be_started_by_elected(release, postgres):
    url = postgres.url()
    output = release.runs(WRITER.format(at_start=False), DATABASE_URL=url)
    assert ("written\n" in output) == release.is_old
    release.runs(WRITER.format(at_start=True), "written", DATABASE_URL=url)
