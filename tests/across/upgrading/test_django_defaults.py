"""The steps for cron and elections in a Django project."""

import pytest

from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.steps import step

pytest.importorskip("django")

SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
INSTALLED_APPS = ["otpy.django"]
"""
CRON = """
import django
from otpy import Cron, cron, supervisor

django.setup()

def report(slot):
    pass

supervisor.start_link([(Cron, {{"crontab": [("0 9 * * *", report, {entry})], {options}}})])
print("hour:", cron.get("shop:report").next_run.hour)
"""


@pytest.fixture(autouse=True)
def project(release):
    release.variables["DJANGO_SETTINGS_MODULE"] = "settings"


@step("django-zone", error=("BadArgument", "it has no zone"))
def test_a_schedule_needs_a_zone(release):
    release.write("settings.py", SETTINGS + 'TIME_ZONE = "Asia/Tokyo"')
    release.breaks(CRON.format(entry={}, options=""), "hour: 9")
    release.runs(CRON.format(entry={"zone": "UTC"}, options=""), "hour: 9")


@step("django-earlier-ledger", error="would begin anew in Django's database")
def test_a_new_database_does_not_replace_the_default_file_unasked(release):
    program = CRON.format(entry={"zone": "UTC"}, options="")
    release.write("settings.py", SETTINGS + "INSTALLED_APPS = []")
    release.runs(program, "hour: 9")
    release.write("settings.py", SETTINGS)
    release.breaks(program, "hour: 9")
    mended = CRON.format(entry={"zone": "UTC"}, options='"ledger": DatabaseLedger()')
    release.runs(f"from otpy.django import DatabaseLedger{mended}", "hour: 9")


@step("ledger-in-cache", error="cache.clear() would delete it")
@pytest.mark.full_run
def test_a_cache_needs_another_database_of_redis(release, own_server):
    url = f"redis://127.0.0.1:{own_server('redis').port}"
    program = CRON.format(entry={"zone": "UTC"}, options=f'"ledger": "{url}/1"')
    for number, check in ((1, release.breaks), (2, release.runs)):
        backend = "django.core.cache.backends.redis.RedisCache"
        caches = {"default": {"BACKEND": backend, "LOCATION": f"{url}/{number}"}}
        release.write("settings.py", f"{SETTINGS}CACHES = {caches}")
        check(program, "hour: 9")


@step("django-test-elections")
def test_a_test_takes_no_part_in_the_real_election_in_postgres(release, postgres):
    release.write("settings.py", SETTINGS)
    release.write(
        "tests.py",
        f"""
        from django.test import TransactionTestCase
        from otpy import Postgres, election, supervisor
        from otpy.django import DatabaseElection

        class Elections(TransactionTestCase):
            def lead(self, chosen):
                supervisor.stop(supervisor.start_link([election.once(chosen, print, "has led")]))

            def test_outside(self):
                self.lead(Postgres("job", "{postgres.url()}"))

            def test_in_the_test_database(self):
                self.lead(DatabaseElection("job"))
        """,
    )
    assert release.runs(["-m", "django", "test", "tests"]).count("has led") == 2
    has_table = postgres.sql("SELECT to_regclass('otpy_elections')") != [(None,)]
    assert has_table == release.is_old
