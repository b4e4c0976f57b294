"""systemd and Docker Compose accept the manual's files. These checks start no service."""

import json
import re

import pytest

from tests.across.recipes.manual import COMPOSE, UNIT
from tests.helpers import needs, programs
from tests.helpers.programs import PYTHON, own_home

pytestmark = pytest.mark.linux


@pytest.fixture
def unit(tmp_path):
    (folder := tmp_path / "etc/systemd/system").mkdir(parents=True)
    # systemd checks that the program exists.
    (folder / "app.service").write_text(UNIT.replace("/srv/app/bin/otpy", PYTHON))
    return folder / "app.service"


def test_systemd_knows_every_line_of_the_unit(unit):
    done = programs.run([needs.program("systemd-analyze"), "verify", unit])
    assert "app.service" not in done.stdout + done.stderr


def test_the_unit_is_rated_below_3(unit):
    done = programs.run([needs.program("systemd-analyze"), "security", "--offline=true", unit])
    assert float(re.search(r"exposure level for app.service: ([\d.]+)", done.stdout)[1]) < 3


def test_the_unit_can_be_enabled_for_the_next_boot(unit, tmp_path):
    programs.run([needs.program("systemctl"), f"--root={tmp_path}", "enable", "app"])
    assert (unit.parent / "multi-user.target.wants" / unit.name).is_symlink()


def test_compose_accepts_the_file_and_restarts_every_service(tmp_path):
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    (tmp_path / ".env").write_text("DB_PASSWORD=secret\nOTPY_COOKIE=cookie\n")
    command = [needs.program("docker-compose"), "--project-name=shop", "config", "--format=json"]
    done = programs.run(command, cwd=tmp_path, env=own_home(tmp_path))
    assert done.stderr == ""
    services = json.loads(done.stdout)["services"]
    assert {name: one["restart"] for name, one in services.items()} == {
        "db": "always",
        "worker": "always",
    }
    (tmp_path / ".env").write_text("DB_PASSWORD=secret\n")
    refused = programs.run(command, cwd=tmp_path, env=own_home(tmp_path, OTPY_COOKIE=None), code=1)
    assert "OTPY_COOKIE is missing" in refused.stderr
