"""Connections, transactions and settings, inside a program that has the app installed."""

import re
from pathlib import Path

import pytest

LONG = pytest.mark.long
APP = "INSTALLED_APPS=['otpy.django']"
PROBE = Path(__file__).with_name("probe")


def run_cases(project, kind, *words, cases="probe_cases.py", **env):
    billing = project(kind, **env)
    return billing.pytest("--ds", "probe_settings", *words, PROBE / cases)


@pytest.mark.parametrize(
    "kind", ["postgres", *(pytest.param(one, marks=LONG) for one in ("mariadb", "mysql", "sqlite"))]
)
def test_the_cases_pass(project, kind):
    output = run_cases(project, kind)
    assert "warning" not in output, output


@pytest.mark.parametrize("kind", ["postgres", "sqlite", pytest.param("mariadb", marks=LONG)])
def test_the_cases_of_the_fence_pass(project, kind):
    run_cases(project, kind, cases="probe_fence.py", IN_MEMORY=1)


def test_copy_is_fenced_with_psycopg2(project):
    run_cases(project, "postgres", "-k", "copy", cases="probe_fence.py", WITH_PSYCOPG2=1)


@pytest.mark.always
@pytest.mark.parametrize("kind", ["sqlite", "postgres", "mariadb"])
def test_a_lease_ends_before_its_key(project, kind):
    run_cases(project, kind, "-k", "however_slow", cases="probe_election.py")


def test_the_other_tests_of_elections_pass_in_sqlite(project):
    run_cases(project, "sqlite", "-k", "not however_slow", cases="probe_election.py")


def test_a_fence_in_the_settings_is_refused_before_it_reads_them(project, tmp_path):
    early = "from billing.settings import *; import otpy; otpy.election.fence('default')"
    (tmp_path / "early.py").write_text(early)
    billing = project("sqlite", PYTHONPATH=tmp_path)
    output = billing.run("manage.py", "check", "--settings", "early", check=False, fresh=True)
    assert "Call it in the module that defines your leader" in output


def check_outcome(project, settings, code, outcome):
    """Run a program that has only these settings. It "ends", or else its error ends as given."""
    program = f"import django.conf\ndjango.conf.settings.configure({settings})\ndjango.setup()\n"
    program += f"{code}\nprint('ends')"
    output = project("sqlite").run("-c", program, check=outcome == "ends", fresh=True)
    assert output.strip().endswith(outcome)


@pytest.mark.parametrize(
    ("settings", "outcome"),
    [("OTPY={}", "is in INSTALLED_APPS"), (f"OTPY={{}}, {APP}", "ends"), ("", "ends")],
)
def test_the_readiness_check_names_a_forgotten_app(project, settings, outcome):
    code = "from otpy import wsgi; assert not wsgi.tree_runs()"
    check_outcome(project, settings, code, outcome)


@pytest.mark.parametrize(
    ("setting", "outcome"), [("{}", '"IN_WORKERS": False}'), ("{'IN_WORKERS': False}", "ends")]
)
def test_a_web_worker_needs_children(project, setting, outcome):
    code = "from django.core.wsgi import get_wsgi_application; get_wsgi_application()"
    check_outcome(project, f"OTPY={setting}, {APP}", code, outcome)


def test_the_cases_of_the_settings_pass(project):
    run_cases(project, "sqlite", cases="probe_guards.py")


def test_keys_are_stored_in_a_test_database_in_memory(project):
    run_cases(project, "sqlite", "-k", "stored_keys", IN_MEMORY=1)


@pytest.mark.parametrize("kind", ["postgres", pytest.param("mariadb", marks=LONG)])
def test_outside_tests_keys_are_stored_in_the_real_database(project, kind):
    billing = project(kind)
    billing.run("manage.py", "shell", "-c", "import probe_tree; probe_tree.count_in_a_new_horde()")
    assert list(billing.sql("SELECT horde, key_text FROM otpy_keys WHERE tag <> 'admitted'")) == [
        ("counters", "ann")
    ]


@pytest.mark.parametrize("kind", ["postgres", "mariadb"])
def test_the_hordes_of_an_alias_share_their_connections(project, kind):
    sessions = {
        "postgres": "pg_stat_activity WHERE datname = current_database() AND query ~ 'otpy_keys'",
        "mariadb": "information_schema.processlist WHERE db = DATABASE()",
    }
    query = f"SELECT count(*) - 1 FROM {sessions[kind]}"
    program = f"import probe_tree; probe_tree.count_connections_of_hordes({query!r})"
    output = project(kind).run("manage.py", "shell", "-c", program)
    assert re.search(r"^connections: [1-4]$", output, re.MULTILINE), output


@pytest.mark.parametrize("kind", ["postgres", pytest.param("mariadb", marks=LONG)])
@pytest.mark.parametrize(("setup", "warnings"), [("", 1), ("setup_test_environment()", 0)])
def test_a_wrong_clock_is_reported_outside_the_tests(project, kind, setup, warnings):
    program = f"""
import time
from otpy._system import clocks
from django.test.utils import setup_test_environment
from probe_tree import count_in_a_new_horde
clocks.unix_time = lambda: time.time() + 300
{setup}
count_in_a_new_horde()
"""
    output = project(kind).run("manage.py", "shell", "-c", program)
    assert output.count("seconds ahead of that of the database") == warnings, output


def test_production_works_with_a_django_that_lacks_the_private_names(project):
    billing = project("postgres")
    program = "import probe_other_django; probe_other_django.use_ledger_and_keys()"
    billing.run("manage.py", "shell", "--settings", "probe_settings", "-c", program)
    entries = billing.sql("SELECT name FROM otpy_cron_entry ORDER BY name")
    assert entries == [("@stored in a transaction",), ("@stored outside",)]
    assert billing.sql("SELECT horde, key_text FROM otpy_keys WHERE tag <> 'admitted'") == [
        ("counters", "ann")
    ]
