"""The filter on the page of one-time warnings silences one kind, however the program runs."""

import json
import re

import pytest

from tests.helpers import programs
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, own_home

PAGE = (DOCS / "reference/warnings.md").read_text(encoding="utf-8")
(FILTER,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
# Both of this program's warnings come from the logger otpy.gen_server.
PROGRAM = """
import os
import signal

from otpy import GenServer, asgi, supervisor
from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once

class Last(GenServer):
    def init(self, arg):
        warn_once(current().node, "stray_asyncio_task", "a task is still running")
        warn_once(current().node, "slow_saves", "the saves are slow")
        if __name__ != "__main__":
            os.kill(os.getpid(), signal.SIGTERM)
        return super().init(arg)

async def inner(scope, receive, send):
    pass

children = [Last]
app = asgi.Lifespan(inner, children)

if __name__ == "__main__":
    supervisor.stop(supervisor.start_link(children))
"""
COMMANDS = {
    "script": "shop",
    "run": "otpy run shop:children",
    "uvicorn": "uvicorn shop:app --port 0",
}


def log_of(command, source, folder):
    (folder / "shop.py").write_text(source)
    words = [PYTHON, "-m", *command.split()]
    return programs.run(words, cwd=folder, env=own_home(folder), code=None).stderr


@pytest.mark.parametrize("how", COMMANDS)
def test_the_filter_drops_one_kind_and_keeps_the_others(how, tmp_path):
    if how == "uvicorn":
        pytest.importorskip("uvicorn")
    log = log_of(COMMANDS[how], FILTER + PROGRAM, tmp_path)
    assert "the saves are slow" in log
    assert "a task is still running" not in log


def test_without_the_filter_the_json_log_has_the_name_of_each_warning(tmp_path):
    log = log_of(f"{COMMANDS['run']} --log-format json", PROGRAM, tmp_path)
    records = [json.loads(line) for line in log.splitlines() if line.startswith("{")]
    kinds = [one["kind"] for one in records if one.get("label") == "warning"]
    assert kinds == ["stray_asyncio_task", "slow_saves"]
