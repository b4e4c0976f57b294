"""``otpy tasks`` works between this version and 0.5, and ``--fail`` never turns into a retry."""

import subprocess
import sys
from contextlib import closing

import pytest

from otpy.testing import eventually
from tests.released.released import FIFTH, unpack_for_tests
from tests.tools.mailing import Mailing

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return str(unpack_for_tests(tmp_path_factory.mktemp("release"), "otpy", commit=FIFTH))


@pytest.fixture
def shop(tmp_path):
    with closing(Mailing(tmp_path)) as shop:
        yield shop


def test_our_command_with_a_node_of_05(shop, release):
    shop.start("a", fresh=True, PYTHONPATH=release)
    (planned,) = shop.do("mail(['ann'], 1, 9000)")
    shop.do("mail(['ann'], 2)")
    shop.do("until(failed=2, pending=1)")
    (row,) = shop.json("tasks", "--counts", code=1)["items"]
    assert (row["failed"], row["scheduled"]) == (2, 1)
    assert "arguments: unknown" in shop.look("tasks", "--show", planned)
    assert "its node runs otpy 0.5" in shop.look("tasks", "--fail", planned, code=1)
    shop.do("repair()")
    shop.look("tasks", "--retry", "--function", "send_mail")
    shop.do("until(pending=1)")

    shop.start("b")
    assert "token=***" in eventually(lambda: shop.look("tasks", "--show", planned), 30)
    assert "its key runs on a node of otpy 0.5" in shop.look("tasks", "--fail", planned, code=1)
    assert shop.do("statuses()") == {"pending": 1}


def test_the_command_of_05_with_our_node(shop, release):
    shop.start("a")
    ids = shop.do("mail(['ann'], 2, 9000)")
    shop.do("repair()")
    for words in zip(("--retry", "--discard"), ids, strict=True):
        command = [sys.executable, "-m", "otpy", "tasks", *words]
        environment = shop.environment | {"PYTHONPATH": release}
        subprocess.run(command, cwd=release, env=environment, check=True)
    shop.do("until()")
    assert shop.do("SENT.total()") == 1
