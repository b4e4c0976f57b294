"""The steps for cron."""

from tests.across.upgrading.steps import step

CRON = """
from otpy import Cron, cron, supervisor

def report(slot):
    pass

options = {{"crontab": [("0 9 * * *", report)], {options}}}
supervisor.start_link([(Cron, options)], strategy="one_for_one")
print("entries:", *cron.entries())
"""


@step("none-as-ledger", error=("BadArgument", "usually comes from a missing setting"))
def test_none_is_no_ledger(release):
    release.breaks(CRON.format(options='"ledger": None'), prints="entries: ...report")
    release.runs(CRON.format(options=""), prints="entries: ...report")


@step("default-file", error="Its default file belongs to the folder of your code")
def test_stored_jobs_need_a_ledger(release):
    jobs = '"jobs": {"report": report}'
    release.breaks(CRON.format(options=jobs), prints="entries: ...report")
    release.runs(CRON.format(options=f'{jobs}, "ledger": "sqlite:///jobs.db"'), prints="entries:")
