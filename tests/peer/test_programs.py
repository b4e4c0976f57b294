"""Whole programs: classes of ``__main__``, and children that end with a killed parent."""

import os
import signal
import subprocess
import sys

import pytest

from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.os_processes import runs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON

SCRIPT = """
import logging
from dataclasses import dataclass
from otpy import CallExit, GenServer, Ok, Reply, gen_server

logging.basicConfig(level=logging.INFO, format="%(name)s: %(message)s")

@dataclass
class Page:
    number: int

class Torn(Exception):
    pass

class Ocr(GenServer, isolated=True):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, page, from_, state):
        if page is None:
            raise Torn("torn")
        logging.getLogger(__name__).info("reads")
        print("in the child")
        return Reply(Page(page.number + 1))

def main():
    print("starts")
    pid = gen_server.start(Ocr, None)
    print(gen_server.call(pid, Page(1)) == Page(2))
    try:
        gen_server.call(pid, None)
    except CallExit as error:
        print(error.reason.type)
"""
GUARDED = SCRIPT + 'if __name__ == "__main__":\n    main()\n'
HOLDS = """
import os, signal, sys
from otpy import gen_server, process, self_pid
from tests.peer.servers import Server, ask, hang, start_programs
pid = gen_server.start(Server, None)
others = [ask(pid, os.getppid), *ask(pid, start_programs)]
gen_server.cast(pid, (hang, self_pid()))
child = process.receive()[1]
heir = os.fork()  # it inherits every socket to the child and to the fork server
if heir == 0:
    signal.pause()
print(heir, child, *others, flush=True)
sys.stdin.read()
"""


def python(*args, cwd, input=None):
    command = [sys.executable, *args]
    return subprocess.run(
        command, cwd=cwd, input=input, capture_output=True, text=True, timeout=120
    )


@pytest.mark.parametrize(
    "args", [["ocr.py"], ["-m", "shop"], ["-c", GUARDED]], ids=["script", "package", "command"]
)
def test_a_program_without_any_set_up_isolates_a_class_of_main(tmp_path, args):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "__init__.py").touch()
    for file in ("ocr.py", "shop/__main__.py"):
        (tmp_path / file).write_text(GUARDED)
    done = python(*args, cwd=tmp_path)
    assert done.stdout == "starts\nin the child\nTrue\n__main__.Torn\n", done.stderr
    assert done.stderr.count("__main__: reads") == 1
    assert done.returncode == 0


def test_a_script_without_a_guard_is_told_so_and_does_not_run_twice(tmp_path):
    (tmp_path / "ocr.py").write_text(SCRIPT + "main()\n")
    done = python("ocr.py", cwd=tmp_path)
    assert done.stdout == "starts\n"
    assert "StartError" in done.stderr
    assert 'under `if __name__ == "__main__":`' in done.stderr


def test_a_class_without_a_file_is_told_to_move(tmp_path):
    assert (
        "move the class or function to a module" in python("-", cwd=tmp_path, input=GUARDED).stderr
    )


@pytest.mark.linux
def test_a_hanging_child_and_its_programs_end_after_kill_9_of_the_parent():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with programs.running([PYTHON, "-c", HOLDS], cwd=ROOT, **pipes) as parent:
        heir, *others = map(int, parent.stdout.readline().split())
        try:
            assert len(others) == 4
            assert all(map(runs, others))
            parent.kill()
            eventually(lambda: not any(map(runs, others)))
        finally:
            os.kill(heir, signal.SIGKILL)


IMPORTS = """
import sys

INHERITED = "otpy.cron" in sys.modules

from otpy import cron, task

def loaded():
    return INHERITED, "otpy.beam" in sys.modules

if __name__ == "__main__":
    print(task.await_(task.async_(loaded, isolated=True), 60))
"""


def test_a_child_inherits_the_large_subjects_of_its_program_and_loads_no_others(tmp_path):
    (script := tmp_path / "imports.py").write_text(IMPORTS)
    assert subprocess.check_output([sys.executable, script], text=True) == "(True, False)\n"
