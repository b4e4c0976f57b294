"""Ledgers that earlier versions wrote. ``tests/formats`` has a file of each format."""

import json
import shutil
from datetime import date
from decimal import Decimal

from otpy import cron
from otpy.cron import Cron
from otpy.cron._raft import Envelopes
from otpy.testing import eventually
from tests.helpers.paths import FORMATS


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


def test_stored_entries_of_format_1(tmp_path, start_supervised):
    shutil.copy(FORMATS / "otpy-cron-stored-1.db", tmp_path / "cron.db")
    got = []
    jobs = {"remind": lambda *args, **kwargs: got.append((args, kwargs))}
    start_supervised((Cron, {"jobs": jobs, "ledger": tmp_path / "cron.db"}))
    values = (7, b"x", date(2026, 1, 5), {1: (Decimal("9.90"),)})
    eventually(lambda: got == [(values, {"text": "ü"})])  # its entry has been due for long
    assert [(one.name, one.expression, one.paused) for one in cron.find()] == [
        ("due", "@every 30d", False),
        ("once", "@at 2100-01-01T00:00:00Z", False),
        ("paused", "0 9 * * *", True),
    ]
    assert cron.next_runs("paused")[0].tzname() == "JST"


def test_a_replaced_slot_of_migration_1(tmp_path, start_supervised):
    shutil.copy(FORMATS / "otpy-cron-migration-1.db", tmp_path / "cron.db")
    got = []
    jobs = {"remind": lambda *args: got.extend(args)}
    start_supervised((Cron, {"jobs": jobs, "ledger": tmp_path / "cron.db"}))
    assert eventually(lambda: got) == ["old"]


def test_an_envelope_of_raft_is_read_emptied_and_used_again():
    ((place, content),) = json.loads((FORMATS / "otpy-cron-row-1.json").read_text())
    envelopes = Envelopes()
    ((key, row),) = envelopes.unwrap({tuple(place): tuple(content)}).items()
    assert (key[:2], row[2]) == (("otpy_cron_definition", "one"), "remind")
    assert envelopes.unwrap(envelopes.wrap({key: None})) == {key: None}
    assert [*envelopes.wrap({(key[0], "two", "slot"): row})] == [tuple(place)]
