"""Ledgers that earlier versions wrote. ``tests/formats`` has a file of each format."""

import shutil
from pathlib import Path

from otpy import cron
from otpy.cron import Cron

FORMATS = Path(__file__).parents[1] / "formats"


def test_a_ledger_of_format_1(tmp_path, start_supervised):
    shutil.copy(FORMATS / "otpy-cron-1.db", tmp_path)
    entries = [("0 9 * * 1-5", print, {"name": "report", "zone": "Europe/Berlin"})]
    entries.append(("* * * * *", print, {"name": "paused"}))
    start_supervised((Cron, {"crontab": entries, "ledger": f"sqlite:///{tmp_path}/otpy-cron-1.db"}))
    rows = cron.runs("report")  # a slot of today may be among them
    assert ("done", 1) in [(row.state, row.attempt) for row in rows]
    assert cron.last_run("paused") is None


def test_a_ledger_of_format_1_with_the_crontabs_of_its_nodes(tmp_path, start_supervised, caplog):
    shutil.copy(FORMATS / "otpy-cron-1-crontabs.db", tmp_path / "cron.db")
    entries = [("0 9 * * *", print, {"name": "renamed"}), ("0 0 29 2 *", print, {"name": "kept"})]
    start_supervised((Cron, {"crontab": entries, "ledger": f"sqlite:///{tmp_path}/cron.db"}))
    assert "'renamed' is new, but looks like 'report'" in caplog.text
    assert cron.last_run("kept").state == "done"
