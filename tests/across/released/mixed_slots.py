"""What ``test_replaced_entries.py`` has its nodes do."""

from datetime import UTC, datetime

from otpy import StoreError, cron, ra, supervisor
from otpy.testing import eventually

RAN = []


def start(folder, ledger, nodes):
    if ledger == "raft":
        clusters = [ra.ClusterSpec("cron", cron.RaftLedger, nodes)]
        ra.start(folder, timings=ra.Timings(election=1.5), clusters=clusters)


def serve(ledger):
    jobs = {"remind": lambda *args: RAN.extend(args)}
    supervisor.start_link([(cron.Cron, {"jobs": jobs, "ledger": ledger, "poll": 0.1})])


def patiently(function, *args, **options):
    def attempt():
        try:
            return [function(*args, **options)]
        except StoreError as error:
            raise AssertionError(error) from None

    return eventually(attempt, 60.0)[0]


def replace_with_an_open_slot(ledger, name):
    patiently(cron.add, name, "remind", "0 0 29 2 *", args=["old"], ledger=ledger)
    times = [datetime(year, 1, 1, tzinfo=UTC) for year in (2024, 2025)]
    patiently(cron.backfill, name, *times, ledger=ledger)
    patiently(cron.add, name, "remind", "0 0 29 2 *", args=["new"], ledger=ledger)


def await_state(ledger, name, state):
    eventually(lambda: patiently(cron.last_run, name, ledger=ledger).state == state, 60.0)
    return RAN
