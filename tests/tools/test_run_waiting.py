"""A start that waits for its turn can be seen from outside, although the tree is not up."""

import signal
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from tests.helpers.ports import free_port
from tests.helpers.waiting import until

MODULE = """
from otpy import Global, election

children = [election.once(Global("migration", quorum=3), print)]
"""


@pytest.mark.long
def test_the_probe_fails_and_ls_names_the_cause(run, alone, tmp_path):
    (tmp_path / "app.py").write_text(MODULE)
    port = free_port()
    program = run("app:children", "--ops", f"127.0.0.1:{port}", **alone.environment)
    program.until("the start waits for its turn")
    with pytest.raises(HTTPError, match="503") as answer:
        urlopen(f"http://127.0.0.1:{port}/problemz", timeout=30)
    assert b"start_waits of migration" in answer.value.read()
    until(lambda: "because there is no quorum" in alone.look("ls", code=1))
    assert program.end(signal.SIGTERM) == 0
