"""Jobs return their connections to the pool of a Django program that does not have the app."""

import subprocess
import sys

import pytest

HOOK = """
from asgiref.sync import sync_to_async
from django.db import connections

class ClosingConnections:
    def __enter__(self):
        pass

    def __exit__(self, *error):
        connections.close_all()

    async def __aenter__(self):
        pass

    async def __aexit__(self, *error):
        await sync_to_async(connections.close_all)()
"""
PROGRAM = """
import sys

import django
from django.conf import settings
from psycopg.conninfo import conninfo_to_dict

from otpy import cron, supervisor
from otpy.testing import eventually

given = conninfo_to_dict(sys.argv[1])
options = {"pool": {"min_size": 1, "max_size": 1, "timeout": 10.0}}
database = {"ENGINE": "django.db.backends.postgresql", "NAME": given.pop("dbname")}
settings.configure(DATABASES={"default": {**database, "OPTIONS": {**given, **options}}})
django.setup()

HOOK

def query():
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT 1")

def fails():
    query()
    raise LookupError

async def async_query():
    await sync_to_async(query)()

jobs = {"plain": query, "fails": fails, "async": async_query, "lambda": lambda: async_query()}
if not ClosingConnections:
    del jobs["async"], jobs["lambda"]
crontab = [("0 0 29 2 *", job, {"name": name}) for name, job in jobs.items()]
options = {"crontab": crontab, "around": ClosingConnections, "ledger": cron.MemoryLedger()}
supervisor.start_link([(cron.Cron, options)], strategy="one_for_one")
for name in [*jobs, *jobs]:
    cron.run_now(name)
    print(eventually(lambda: (row := cron.last_run(name)).finished and row.state, 60.0))
"""


def outcomes(hook, postgres):
    pytest.importorskip("django")
    pytest.importorskip("psycopg_pool")
    command = [sys.executable, "-c", PROGRAM.replace("HOOK", hook), postgres.url()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def test_jobs_of_each_kind_share_a_pool_of_one_connection(postgres):
    assert outcomes(HOOK, postgres) == ["done", "failed", "done", "done"] * 2


def test_plain_jobs_need_no_hook(postgres):
    hook = "from django.db import connections\nClosingConnections = None"
    assert outcomes(hook, postgres) == ["done", "failed"] * 2


WITHOUT_DJANGO = """
import sys

from otpy import cron, supervisor
from otpy.testing import eventually

crontab = [("0 0 29 2 *", lambda: None, {"name": "job"})]
supervisor.start_link([(cron.Cron, {"crontab": crontab, "ledger": cron.MemoryLedger()})])
cron.run_now("job")
eventually(lambda: cron.last_run("job").state == "done", 60.0)
assert "django" not in sys.modules
"""


def test_a_job_does_not_import_django():
    subprocess.run([sys.executable, "-c", WITHOUT_DJANGO], check=True)
