"""``otpy tasks`` works between the versions, and ``--fail`` never turns into a retry."""

import subprocess
import sys
from contextlib import closing

import pytest

from otpy.testing import eventually
from tests.helpers.releases import FIFTH, SIXTH, each_release_since, home_of
from tests.tools.mailing import Mailing


@pytest.fixture
def home(release, tmp_path_factory):
    return str(home_of(release, tmp_path_factory))


@pytest.fixture
def shop(tmp_path):
    with closing(Mailing(tmp_path)) as shop:
        yield shop


@each_release_since(SIXTH)
def test_our_command_shows_and_fails_the_task_of_a_released_node(shop, home):
    shop.start("a", fresh=True, PYTHONPATH=home)
    (planned,) = shop.do("mail(['ann'], 1, 9000)")
    assert "token=***" in shop.look("tasks", "--show", planned)
    shop.look("tasks", "--fail", planned)
    shop.do("await_statuses(failed=1)")


@pytest.mark.long
@pytest.mark.parametrize("release", [FIFTH])
def test_our_command_with_a_node_of_05(shop, home):
    shop.start("a", fresh=True, PYTHONPATH=home)
    (planned,) = shop.do("mail(['ann'], 1, 9000)")
    shop.do("mail(['ann'], 2)")
    shop.do("await_statuses(failed=2, pending=1)")
    (row,) = shop.json("tasks", "--counts", code=1)["items"]
    assert (row["failed"], row["scheduled"]) == (2, 1)
    assert "arguments: unknown" in shop.look("tasks", "--show", planned)
    assert "its node runs otpy 0.5" in shop.look("tasks", "--fail", planned, code=1)
    shop.do("repair()")
    shop.look("tasks", "--retry", "--function", "send_mail")
    shop.do("await_statuses(pending=1)")

    shop.start("b")
    assert "token=***" in eventually(lambda: shop.look("tasks", "--show", planned), 30)
    assert "its key runs on a node of otpy 0.5" in shop.look("tasks", "--fail", planned, code=1)
    assert shop.do("statuses()") == {"pending": 1}


@each_release_since(FIFTH)
def test_the_released_command_with_our_node(shop, home):
    shop.start("a")
    ids = shop.do("mail(['ann'], 2, 9000)")
    shop.do("repair()")
    for words in zip(("--retry", "--discard"), ids, strict=True):
        command = [sys.executable, "-m", "otpy", "tasks", *words]
        environment = shop.environment | {"PYTHONPATH": home}
        subprocess.run(command, cwd=home, env=environment, check=True)
    shop.do("await_statuses()")
    assert shop.do("SENT.total()") == 1
