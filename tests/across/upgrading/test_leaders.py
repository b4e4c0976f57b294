"""The steps for singletons, leaders and commands, and for the stop of a program."""

import os
import signal
import subprocess
from contextlib import closing, suppress

import pytest

from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.steps import RUN, shown_by, step
from tests.helpers.programs import PYTHON
from tests.helpers.servers.postgres import Pooler

ELSEWHERE = [
    shown_by(
        "interrupted",
        "election/test_listeners.py::test_an_elected_child_is_interrupted_when_its_term_is_lost",
    )
]
JOB = """
from otpy import *

{above}
class {name}({bases}):
    def init(self, arg):
        return Ok(None)

    def handle_tick(self, state):
        print("{name} ticks", flush=True)

children = [{name}]
"""
GLOBAL = 'GenServer, name=Global("report"), every=60'


def job(bases=GLOBAL, name="Report", above=""):
    return JOB.format(bases=bases, name=name, above=above)


@step("long-interval", error="interval is at most an hour")
def test_a_singleton_ticks_at_least_once_an_hour(release):
    release.write("shop.py", job('GenServer, name=Global("report"), every=86400'))
    release.serves_only_on_09(RUN, "Report ticks")
    release.write("shop.py", job('GenServer, name=Global("report"), every=3600'))
    release.serves(RUN, "Report ticks")


@step("ticks-without-cluster", error="so each would run it", warning="runs on every host")
@pytest.mark.full_run
def test_hosts_that_cannot_connect_need_a_leader(release):
    release.variables["OTPY_CLUSTER"] = "none"
    release.write("shop.py", job())
    release.serves_only_on_09(RUN, "Report ticks")
    for election in ('election.in_database("report", "sqlite:///shop.db")', 'Global("report")'):
        release.write("shop.py", job(f"Leader, election={election}, every=60"))
        release.serves(RUN, "Report ticks")


@step(
    "ticks-without-mesh",
    error="is connected to no other program",
    warning="is connected to no other program",
)
def test_a_ticking_global_server_needs_a_mesh(release):
    script = job() + "with {} as node, node.attached():\n    {}supervisor.start_link(children)"
    release.breaks(script.format('Node("shop@127.0.0.1").start()', "global_.start(node); "))
    release.runs(script.format('start_node("shop@127.0.0.1")', ""))


@step("ticks-beside-cluster", error="was started without the value of OTPY_CLUSTER")
def test_a_ticking_global_server_does_not_ignore_the_clusters_database(release, postgres):
    start = 'start_node("shop@127.0.0.1", cookie=os.environ["OTPY_COOKIE"]{})'
    block = (
        f"import os\nwith {start} as node, node.attached():\n    supervisor.start_link(children)"
    )
    release.variables |= postgres.cluster()
    release.breaks(job() + block.format(""))
    release.runs(job() + block.format(', cluster=os.environ["OTPY_CLUSTER"]'))
    release.runs(job() + block.format(", discovery=[]"))
    release.runs(job() + block.format(""), OTPY_CLUSTER="sqlite:///shop.db")


@step("name-of-another-class", error="would never run")
@pytest.mark.full_run
def test_a_renamed_class_stands_by_only_with_its_former_name(release):
    release.write("shop.py", job())
    first = release.start(RUN).prints("Report ticks")
    release.write("shop.py", job(name="Summary"))
    release.serves_only_on_09(RUN, "waits for the name")
    release.serves(RUN, "Summary ticks", OTPY_COOKIE="the cookie of another application")
    release.write("shop.py", job(name="Summary", above='@formerly("shop:Report")'))
    second = release.start(RUN).prints("waits for the name")
    first.process.terminate()
    second.prints("Summary ticks")


@step("shared-name", error="have the same name", warning="have the same name")
def test_two_classes_need_two_names(release):
    both = "children = [Report, Summary]"
    release.write("shop.py", job() + job(name="Summary") + both)
    release.serves_only_on_09(RUN, "Report ticks")
    release.write("shop.py", job() + job(GLOBAL.replace("report", "summary"), "Summary") + both)
    release.serves(RUN, "Summary ticks")


SLOW_STOP = """
import sys
from otpy import GenServer, Ok, process

class Job(GenServer, shutdown=60):
    def init(self, arg):
        process.flag(trap_exit=True)
        print("started", flush=True)
        return Ok(None)

    def terminate(self, reason, state):
        print("cleans up", flush=True)
        sys.stdin.readline()
        print("finished", flush=True)

children = [Job]
"""


@step("second-sigterm")
@pytest.mark.parametrize("second", ["SIGTERM", "SIGINT", "SIGQUIT"])
def test_a_second_signal_ends_the_program_unless_it_is_sigterm(release, second):
    release.write("shop.py", SLOW_STOP)
    service = release.start([*RUN, "--shutdown", "100"]).prints("started")
    service.process.terminate()
    service.prints("cleans up")
    for _ in range(2):  # 0.9 takes a repeat within a quarter of a second for the same request
        service.process.send_signal(getattr(signal, second))
        with suppress(subprocess.TimeoutExpired):
            service.process.wait(0.4)
    if second == "SIGTERM" and not release.is_old:
        service.press("\n").prints("finished").ends()
    else:
        assert service.wait() != 0
        assert "finished" not in service.text


LISTENER = """
import time
from otpy import Task, election, supervisor

def listen():
    try:
        print("listens", flush=True)
        while True:
            time.sleep(0.01)
    finally:
        print("cleans up", flush=True)

chosen = election.in_database("feed", "sqlite:///shop.db")
children = [supervisor.child_spec((Task, listen), election=chosen, shutdown=1)]
"""


@step("interrupted", error="was interrupted in its loop")
def test_a_stop_interrupts_the_loop_of_an_elected_child(release):
    release.write("shop.py", LISTENER)
    service = release.start([*RUN, "--shutdown", "2"]).prints("listens")
    service.process.terminate()
    assert (service.wait() == 0) != release.is_old
    assert release.is_old or "cleans up" in service.text


@step("hanging-thread", error="still runs after the end of its term")
def test_a_node_leads_again_only_when_its_blocking_call_has_returned(release):
    program = """
        import queue, threading
        from otpy import Node, Task, election, process, supervisor

        terms, may_return = queue.Queue(), threading.Event()

        def listen():
            terms.put("leads")
            if not has_begun:
                has_begun.append(True)
                election.resign()
                may_return.wait({timeout})
            process.receive()

        has_begun = []
        store = election.Memory("feed", election.MemoryServer(), ttl=0.5)
        with Node().start() as node, node.attached():
            node.orphan_grace = 0.05
            child = supervisor.child_spec((Task, listen), election=store, shutdown=0.05)
            supervisor.start_link([child])
            terms.get()
            try:
                print(terms.get(timeout={patience}), "again")
            finally:
                may_return.set()
    """
    patience = 60 if release.is_old else 1.5
    release.breaks(program.format(timeout=None, patience=patience), "leads again")
    release.runs(program.format(timeout=0.2, patience=60), "leads again")


@step("stop-signal")
@pytest.mark.linux
@pytest.mark.parametrize("name", ["INT", "TERM"])
def test_the_foreground_job_of_a_script_gets_sigint_but_not_sigterm(release, name):
    job = "print('works', flush=True); open('go').read(); print('finished')"
    release.write("job.py", job)
    release.write("job.sh", f"trap 'echo trapped' {name}\n{PYTHON} job.py")
    os.mkfifo(release.folder / "go")
    options = ["--stop-signal", name, "--shutdown", "60"]
    command = ["-m", "otpy", "lead", "job", *options, "--", "sh", "job.sh"]
    lead = release.start(command, OTPY_ELECTION="sqlite:///shop.db")
    lead.prints("works").process.terminate()
    if name == "INT" and not release.is_old:
        lead.prints("KeyboardInterrupt")
    else:
        with pytest.raises(subprocess.TimeoutExpired):
            lead.process.wait(1)
        (release.folder / "go").write_text("")
        lead.prints("finished", "trapped")
    lead.wait()


ONCE = """
import os, psycopg
from otpy import MySQL, Postgres, election, supervisor

def migrate():
    {}
    print("has migrated")

supervisor.start_link([election.once({}, migrate)])
"""


@step("once-behind-proxy", error="leads to a proxy", warning="runs without a lock")
def test_once_needs_its_own_session_of_mariadb(release, database_servers):
    server = database_servers("mariadb")
    url = server.url_of("root", server.new_database())
    program = ONCE.format("pass", f'MySQL("migration", "{url}")')
    # A proxy greets with the number of its own session, and not with that of the server's.
    proxy = "import pymysql\npymysql.Connection.thread_id = lambda _: 10**9"
    release.breaks(proxy + program, "has migrated")
    release.runs(program, "has migrated")


@step("once-without-lock", error="its lock cannot be taken", warning="runs without a lock")
def test_once_needs_the_right_to_take_its_lock(release, postgres):
    role, function = postgres.role(), "FUNCTION pg_try_advisory_lock(bigint)"
    postgres.sql(f"GRANT CREATE ON SCHEMA public TO {role}")
    postgres.sql(f"REVOKE EXECUTE ON {function} FROM PUBLIC")
    program = ONCE.format("pass", f'Postgres("migration", "{postgres.url(role)}")')
    release.breaks(program, "has migrated")
    postgres.sql(f"GRANT EXECUTE ON {function} TO {role}")
    assert "without a lock" not in release.runs(program, "has migrated")


STORED_TOKEN = """
import os, psycopg
from otpy import Leader, Ok, Postgres, election, process, supervisor

URL, script = os.environ["URL"], process.self_pid()

class Job(Leader, election=Postgres("job", URL), every=60):
    def init(self, arg):
        return Ok(None)

    def handle_tick(self, state):
        process.send(script, election.lease().token)

supervisor.start_link([Job])
with psycopg.connect(URL) as db:
    db.execute("SELECT %s::{}", [process.receive(int, timeout=30)])
"""


@step("large-tokens")
def test_a_token_needs_a_bigint_where_the_timeline_is_hidden(release, postgres):
    role = postgres.role()
    postgres.sql(f"GRANT CREATE ON SCHEMA public TO {role}")
    postgres.sql("REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC")
    release.variables["URL"] = postgres.url(role)
    release.breaks(STORED_TOKEN.format("integer"))
    assert ("integer out of range" in release.output) != release.is_old
    postgres.sql("UPDATE otpy_elections SET until = 'epoch'")
    release.runs(STORED_TOKEN.format("bigint"))


@step("once-behind-pooler")
def test_once_holds_a_connection_of_the_pool_for_postgres(release, postgres):
    held = "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND datname"
    query = f"{held} = current_database()"
    count = f'print("held:", *psycopg.connect(os.environ["URL"]).execute("{query}"))'
    with closing(Pooler(postgres.server)) as pooler:
        release.variables["URL"] = postgres.url()
        pooled = f'"migration", "{pooler.url(database=postgres.name)}"'
        taken = 0 if release.is_old else 1
        release.runs(ONCE.format(count, f"Postgres({pooled})"), f"held: ({taken},)")
        direct = f'Postgres({pooled}, direct=os.environ["URL"])'
        release.runs(ONCE.format(count, direct), "held: (0,)")


@step("command-id")
def test_the_id_of_a_command_hides_more_secrets(release):
    program = """
        from otpy import Command, supervisor

        child = (Command, ["backup", "--password-file", "x"])
        print("id:", supervisor.child_spec(child, {}).id)
    """
    old_id = "backup --password-file x"
    release.runs(program.format(""), old_id if release.is_old else "backup --password-file ***")
    release.runs(program.format(f"id={old_id!r}"), f"id: {old_id}")


@step("application-name")
def test_a_command_that_is_elected_in_postgres_has_a_prefix(release, postgres):
    lead = ["-m", "otpy", "lead", "report", "--once", "--", "sh", "-c", 'echo "name=$PGAPPNAME."']
    said = release.runs(lead, OTPY_ELECTION=postgres.url(), PGAPPNAME="report")
    assert ("name=report." if release.is_old else "name=otpy-") in said
