"""``otpy run`` keeps its log and its last line, whatever ``logging.config`` does, and whenever."""

import json
import signal

import pytest

MODULE = """
import logging
from logging.config import dictConfig, fileConfig
from otpy import GenServer, Global, Ok, election
from shop import crashing, one

def alembic():
    fileConfig("alembic.ini")

def once(fn, *args):
    return election.once(Global("migration"), fn, *args)

def failing():
    alembic()
    raise LookupError("no such column")

def own(name, level):
    handlers = {"file": {"class": "logging.FileHandler", "filename": "own.log"}}
    logger = {"level": level, "handlers": ["file"], "propagate": False}
    dictConfig({"version": 1, "handlers": handlers, "loggers": {name: logger}})

class Configuring(GenServer):
    def init(self, arg):
        alembic()
        return Ok(None)
"""


@pytest.fixture
def start(run, tmp_path):
    """Run the module with these last lines, beside the files of ``alembic init``."""
    pytest.importorskip("alembic.config").main(
        ["-c", str(tmp_path / "alembic.ini"), "init", str(tmp_path / "migrations")]
    )

    def start(lines, *options):
        (tmp_path / "app.py").write_text(MODULE + lines)
        return run("app:children", "--max-restarts", "0", *options)

    return start


@pytest.mark.parametrize(
    "lines",
    [
        "alembic(); children = crashing",
        "children = [once(alembic), *crashing]",
        "children = [once(alembic), Configuring, *crashing]",
    ],
    ids=["at the import", "in once", "again in init"],
)
def test_a_crash_is_logged_once_by_the_new_handler(start, lines):
    program = start(lines)
    assert program.end() == 1, program.text
    (report,) = [line for line in program.lines if line.endswith("terminating")]
    assert report.startswith("ERROR [otpy.")
    assert "lost the database" in program.lines[-1]


def test_a_migration_that_fails_is_logged_and_named_in_the_last_line(start):
    program = start("children = [once(failing)]")
    assert program.end() == 3
    assert program.text.count("Function: app.failing") == 1
    assert "no such column" in program.lines[-1]


def test_a_migration_changes_neither_the_level_nor_json(start):
    program = start("children = [once(alembic), *one]", "--log-format", "json")
    program.until("begins one")
    assert program.end(signal.SIGTERM) == 0
    records = [json.loads(line) for line in program.lines if line.startswith("{")]
    assert [one for one in records if one["message"].startswith("stopped after")]
    assert not [one for one in records if one.get("label") == "progress"]


@pytest.mark.parametrize(
    "lines",
    [
        "alembic(); children = one",
        "children = [once(alembic), once(logging.root.setLevel, 'ERROR'), *one]",
        "children = [once(logging.getLogger('otpy').setLevel, 'ERROR'), once(alembic), *one]",
        "logging.getLogger('otpy.run').disabled = True; children = one",
    ],
    ids=["at the import", "later", "for otpy", "disabled"],
)
def test_a_level_that_was_chosen_is_kept(start, lines):
    program = start(lines)
    program.until("begins one")
    assert program.end(signal.SIGTERM) == 0
    assert "stopped after" not in program.text


@pytest.mark.parametrize(("name", "level"), [("otpy", "CRITICAL"), ("otpy.supervisor", "ERROR")])
def test_a_configuration_of_otpys_loggers_is_kept_and_changes_no_exit(start, tmp_path, name, level):
    program = start(f"children = [once(own, {name!r}, {level!r}), *crashing]")
    assert program.end() == 1
    assert "lost the database" in program.lines[-1]
    assert "of Supervisor" not in program.text
    assert ("of Supervisor" in (tmp_path / "own.log").read_text()) == (level == "ERROR")
