"""The steps for cron."""

import re

import pytest

from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.steps import RUN, shown_by, step

DEPLOY = "across/drills/test_cluster_ledger.py::"
ELSEWHERE = [
    shown_by(
        "ledger-moves",
        f"{DEPLOY}test_a_rolling_deploy_from_the_latest_release_and_its_rollback",
        f"{DEPLOY}test_two_hosts_of_the_latest_release_stop_doubling",
    )
]
CRON = """
from otpy import Cron, cron, supervisor

def report(slot):
    pass

options = {{"crontab": [("0 9 * * *", report)], {options}}}
supervisor.start_link([(Cron, options)], strategy="one_for_one")
print("entries:", *cron.entries())
"""
SERVICE = """
from otpy import Cron, formerly

def {job}(slot):
    pass

children = [(Cron, {{"crontab": [("0 9 * * *", {job})], {options}}})]
"""


@step("none-as-ledger", error=("BadArgument", "usually comes from a missing setting"))
def test_none_is_no_ledger(release):
    release.breaks(CRON.format(options='"ledger": None'), prints="entries: ...report")
    release.runs(CRON.format(options=""), prints="entries: ...report")


@step("default-file", error="would lose all stored entries")
def test_stored_jobs_need_a_ledger(release):
    jobs = '"jobs": {"report": report}'
    release.breaks(CRON.format(options=jobs), prints="entries: ...report")
    release.runs(CRON.format(options=f'{jobs}, "ledger": "sqlite:///jobs.db"'), prints="entries:")


@step("ledger-without-cluster", error="each job would run on every host")
def test_hosts_that_cannot_connect_need_a_ledger(release):
    release.variables["OTPY_CLUSTER"] = "none"
    release.write("shop.py", SERVICE.format(job="report", options=""))
    release.serves_only_on_09(RUN, "as process")
    release.write("shop.py", SERVICE.format(job="report", options='"ledger": "sqlite:///jobs.db"'))
    release.serves(RUN, "as process")


@step("renamed-job", error="under another name", warning="under another name")
@pytest.mark.full_run
def test_a_renamed_job_keeps_its_name(release):
    release.write("shop.py", SERVICE.format(job="report", options=""))
    release.start(RUN).prints("as process")
    renamed = SERVICE.format(job="summary", options="")
    release.write("shop.py", renamed)
    named = renamed.replace("summary)]", 'summary, {"name": "shop:report"})]')
    marked = renamed.replace("def ", '@formerly("shop:report")\ndef ')
    release.serves_only_on_09(RUN, "as process")
    for mended in (named, marked):
        release.write("shop.py", mended)
        release.serves(RUN, "as process")


@step("ledger-rights", error="Its owner must run")
@pytest.mark.full_run
def test_the_ledger_needs_its_tables_in_postgres(release, postgres):
    release.write("shop.py", "children = []")
    release.serves(RUN, "as process", **postgres.cluster())
    role = postgres.role()
    postgres.sql(f"GRANT ALL ON otpy_nodes TO {role}")
    release.write("shop.py", SERVICE.format(job="report", options=""))
    said = release.serves_only_on_09(RUN, "as process", **postgres.cluster(role))
    if not release.is_old:
        postgres.follow(said, role)
        release.serves(RUN, "as process", **postgres.cluster(role))


def is_paused(release, variables, options=""):
    """Start the service, and return whether its entry is paused."""
    release.write("shop.py", SERVICE.format(job="report", options=options))
    service = release.start(RUN, **variables).prints("as process")
    asking = "import shop, otpy; print(otpy.cron.get('shop:report', ledger=shop.children[0][1]))"
    said = release.runs(["-c", asking], **variables)
    service.process.terminate()
    service.ends()
    return "paused=True" in said


@step("ledger-moves", error="cron has moved the rows of", warning="the ledger of cron is")
@step("ledger-rollback", warning="a later version of otpy made this ledger")
@pytest.mark.full_run
def test_a_named_cluster_in_postgres_keeps_a_pause_there_and_back(releases, postgres):
    old, new = releases
    cluster = postgres.cluster() | {"OTPY_CLUSTER_NAME": "shop"}
    assert not is_paused(old, cluster)
    pausing = "import shop, otpy; otpy.cron.pause('shop:report', ledger=shop.children[0][1])"
    old.runs(["-c", pausing], **cluster)

    path = re.search(r"the ledger of cron is (\S+\.db)", old.output)[1]
    for release in (new, old):
        assert is_paused(release, cluster, f'"ledger": "sqlite:///{path}"')
    assert postgres.sql("SELECT to_regclass('otpy_cluster_shop.otpy_cron_slot')") == [(None,)]

    assert is_paused(new, cluster)
    old.fails(RUN, **cluster)
    assert is_paused(old, cluster, f'"ledger": "{postgres.url()}", "schema": "otpy_cluster_shop"')
