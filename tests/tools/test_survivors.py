"""The log names the OS processes that otpy may not kill.

Here otpy runs as root without the right to signal other users, and the program becomes "nobody".
"""

import os
import re
import signal
from contextlib import ExitStack

import pytest

from otpy.testing import eventually
from tests.helpers import needs, programs
from tests.helpers.os_processes import children_of
from tests.helpers.programs import PYTHON
from tests.helpers.stopping import stop

pytestmark = [pytest.mark.linux, pytest.mark.every_case]
WITHOUT_KILL = ["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"]
AS_NOBODY = ["setpriv", "--reuid=65534"]
WORKERS = [*AS_NOBODY, "sh", "-c", 'sleep 120 & echo "workers" $$ $!; exec sleep 120']
LEAD = ["lead", "job", "--shutdown", "1", "--", *WORKERS]
TREE = f"""
from otpy import Command, supervisor
children = [supervisor.child_spec((Command, {WORKERS}), shutdown=0.2)]
"""


@pytest.fixture
def start(tmp_path):
    needs.program("setpriv")
    if programs.run([*WITHOUT_KILL, *AS_NOBODY, "true"], code=None).returncode:
        pytest.skip("it needs root")
    (tmp_path / "tree.py").write_text(TREE)
    env = programs.own_home(tmp_path, OTPY_ELECTION=f"sqlite:///{tmp_path}/elections.db")
    log = tmp_path / "log"

    def start(words):
        command = [*WITHOUT_KILL, PYTHON, "-m", "otpy", *words]
        otpy = stack.enter_context(programs.running(command, env=env, cwd=tmp_path, log=log))
        pids = eventually(lambda: re.search(r"workers (\d+) (\d+)", log.read_text()), 60).groups()
        for pid in pids:
            stack.callback(os.kill, int(pid), signal.SIGKILL)
        eventually(lambda: " as process " in log.read_text())
        return otpy, log, "could not end OS processes {} (sleep), {} (sleep)".format(*pids)

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize("words", [LEAD, ["run", "tree:children"]], ids=["lead", "tree"])
def test_a_deploy_names_them_and_does_not_call_them_killed(start, words):
    otpy, log, report = start(words)
    otpy.terminate()
    assert otpy.wait(60) == 4
    eventually(lambda: report in log.read_text())
    assert "names []" not in log.read_text()
    assert "killed" not in log.read_text().replace("(exit) 'killed'", "")  # the exit reason


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_they_are_named_although_the_node_cannot_log(start, fault):
    otpy, log, report = start(LEAD)
    if fault == "kill":
        otpy.kill()
    else:
        stop(*children_of(otpy.pid))
    eventually(lambda: report in log.read_text(), 30)
    assert "killed" not in log.read_text()
