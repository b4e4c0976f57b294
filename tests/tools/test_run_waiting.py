"""A start that waits for its turn can be seen from outside, although the tree is not up."""

import signal

import pytest

from otpy.testing import eventually
from tests.ports import free_port
from tests.tools.test_run import get

MODULE = """
from otpy import Global, election

election._once.LONG_WAIT = election._once.CAUSE_INTERVAL = 0.05
children = [election.once(Global("migration", quorum=3), print)]
"""


@pytest.mark.second_tier
def test_the_probe_fails_and_ls_names_the_cause(run, alone, tmp_path):
    (tmp_path / "app.py").write_text(MODULE)
    port = free_port()
    program = run("app:children", "--ops", f"127.0.0.1:{port}", **alone.environment)
    eventually(lambda: "start_waits of migration" in get(port, "problemz")[1])
    assert get(port, "problemz")[0] == 503
    eventually(lambda: "because there is no quorum" in alone.look("ls", code=1))
    assert program.end(signal.SIGTERM) == 0
