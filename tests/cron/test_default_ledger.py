"""``Cron`` without a ledger: which programs share a file, and what if there is no place for it."""

import functools
import importlib
import json
import os
import re
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from otpy import StartError, cron
from otpy.cron import Cron
from otpy.cron._default_ledger import DefaultDatabase, application_folder
from otpy.terms.errors import StoreRefused
from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.forking import NODE

JOBS = """
from pathlib import Path

def job(slot):
    with Path(__file__).with_name("effects").open("a") as effects:
        effects.write(slot.id + "\\n")

def good(): pass
"""
PROGRAM = """
import logging
import sys

from otpy import process, start_node, supervisor
from otpy.cron import Cron

children = [(Cron, {"crontab": [("* * * * * *", job, {"name": "job"}), ("0 0 29 2 *", good)]})]

if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    with start_node(sys.argv[1], cookie="of the cluster of this test") as node, node.attached():
        supervisor.start_link(children, strategy="one_for_one")
        process.sleep(600)
"""


@pytest.fixture
def home(tmp_path, monkeypatch):
    """The home directory of a user without a ledger."""
    home = tmp_path / "home"
    home.mkdir()
    for name in ("HOME", "TMPDIR", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(home))
    monkeypatch.setattr("tempfile.tempdir", None)  # or the former TMPDIR stays in use
    return home


def folder(path, **texts):
    """Make a folder with programs; return it."""
    path.mkdir()
    for name, text in texts.items():
        (path / f"{name}.py").write_text(text)
    return path


@contextmanager
def running(program, node, cwd="/"):
    """Run a program; yield its log, in which it has named its ledger."""
    log = program.with_suffix(f".{node}.log")
    with programs.running([sys.executable, program, node], cwd=cwd, log=log, preload=NODE):
        eventually(lambda: ledger_in(log), timeout=60.0)
        yield log


def ledger_in(log):
    return re.findall(r"the ledger of cron is (\S+),", log.read_text())


def effects(path):
    file = path / "effects"
    return file.read_text().split() if file.exists() else []


def test_two_programs_of_one_folder_run_each_slot_once(tmp_path, home):
    shop = folder(
        tmp_path / "shop",
        jobs=JOBS,
        web="from jobs import good, job\n" + PROGRAM,
        worker="from jobs import good, job\n" + PROGRAM.replace('("0 0 29 2 *", good)', ""),
    )
    with (
        running(shop / "web.py", "web@127.0.0.1") as web,
        running(shop / "worker.py", "worker@127.0.0.1", cwd=shop) as worker,
    ):
        both = len(effects(shop))
        eventually(lambda: len(effects(shop)) > both + 3, timeout=60.0)
    (ledger,) = ledger_in(web)
    assert ledger_in(worker) == [ledger]
    assert Path(ledger).parent == home / ".otpy" / "cron"
    assert Path(ledger).name.startswith("shop-")
    assert set(Counter(effects(shop)).values()) == {1}


@pytest.mark.usefixtures("home")
def test_two_applications_with_equal_names_run_their_own_jobs(tmp_path):
    folders = [folder(tmp_path / name, app=JOBS + PROGRAM) for name in ("one", "two")]
    with ExitStack() as both:
        for path in folders:
            both.enter_context(running(path / "app.py", f"{path.name}@127.0.0.1"))
        one, two = folders
        eventually(lambda: {*effects(one)} & {*effects(two)}, timeout=60.0)


@pytest.mark.usefixtures("home")
def test_the_command_finds_the_ledger_of_a_script(tmp_path):
    shop = folder(tmp_path / "shop", app=JOBS + PROGRAM)

    def otpy(*words):
        command = [sys.executable, "-m", "otpy.tools.cli", "cron", *words]
        done = programs.run(command, code=None, cwd=shop, preload=NODE)
        return done.returncode, done.stdout + done.stderr

    assert otpy("list", "app:children")[1].count(" never") == 2
    with running(shop / "app.py", "shop@127.0.0.1"):
        code, text = otpy("run", "app:children", "app:good")
        assert (code, text.split()[-3:]) == (0, ["done", "on", "shop@127.0.0.1"])
    assert re.search(r"app:good .* done$", otpy("list", "app:children")[1], re.MULTILINE)


@pytest.mark.usefixtures("home")
@pytest.mark.parametrize(
    ("way", "name"), [(["-m", "shop.app"], "shop.app:job"), (["shop/app.py"], "app:job")]
)
def test_a_job_of_the_main_program_is_named_as_others_import_it(tmp_path, way, name):
    text = "import json\nfrom otpy.cron._entry import read_crontab\ndef job(): pass\n"
    folder(tmp_path / "shop", app=text + "print(json.dumps([*read_crontab([('* * * * *', job)])]))")
    done = subprocess.run([sys.executable, *way], cwd=tmp_path, stdout=subprocess.PIPE, check=True)
    assert json.loads(done.stdout) == [name]


def test_the_folder_of_an_application(tmp_path, monkeypatch):
    for path in ("own/package/part", "own/spaces", "venv/site-packages"):
        (tmp_path / path).mkdir(parents=True)
    own, installed = tmp_path / "own", tmp_path / "venv" / "site-packages"
    for file in ("package/__init__", "package/part/__init__", "package/part/a", "spaces/b"):
        (own / f"{file}.py").write_text("def job(): pass\n")
    (installed / "library_of_test.py").write_text("def job(): pass\n")
    monkeypatch.syspath_prepend(own)
    monkeypatch.syspath_prepend(installed)
    monkeypatch.chdir(tmp_path)
    names = ("package", "package.part", "package.part.a", "spaces.b", "library_of_test")
    jobs = {name: importlib.import_module(name).job for name in names}
    library = jobs.pop("library_of_test")
    for job in jobs.values():
        assert application_folder([job]) == own
        assert application_folder([cron.Call("x", 1), library, functools.partial(job)]) == own
    environment = Path(sys.prefix).resolve()
    assert application_folder([library]) == application_folder([json.dumps]) == environment
    assert application_folder([cron.Call("x", 1)]) == tmp_path
    for name in names:
        monkeypatch.delitem(sys.modules, name)


CHILD = (Cron, {"crontab": [("0 0 29 2 *", print, {"name": "job"})]})
WHAT_TO_GIVE = r'give Cron another one: {"ledger": "sqlite:////PATH/jobs\.db"}'


def refusal(start_supervised):
    with pytest.raises(StartError) as refused:
        start_supervised(CHILD)
    return str(refused.value)


@pytest.mark.usefixtures("quiet_log")
def test_a_home_that_cannot_be_written_to(start_supervised, home, monkeypatch):
    monkeypatch.setenv("HOME", str(home / "missing"))
    text = refusal(start_supervised)
    assert re.search(rf"missing/\.otpy/cron \(No such file or directory\); {WHAT_TO_GIVE}", text)


def test_a_file_that_is_no_ledger(home):
    with closing(DefaultDatabase([])) as database:
        database.open()
    ledger = Path(database.path)
    assert ledger.parent == home / ".otpy" / "cron"
    assert ledger.parent.stat().st_mode & 0o777 == 0o700
    ledger.write_bytes(b"x" * 4096)
    with pytest.raises(StoreRefused, match=f"file is not a database; {WHAT_TO_GIVE}"):
        database.open()


@pytest.mark.usefixtures("quiet_log")
def test_a_user_without_a_home(start_supervised, monkeypatch):
    monkeypatch.delenv("HOME")
    monkeypatch.setattr("pwd.getpwuid", {}.__getitem__)  # as for the number of a container's user
    assert os.path.expanduser("~") == "~"
    assert re.search(f"there is no home directory .*; {WHAT_TO_GIVE}", refusal(start_supervised))
