"""Each command of ``docs/operations.md`` runs."""

import shlex
import signal

import pytest

from otpy.tools.look import LOOKS
from tests.tools.manual_commands import COMMANDS, PAGE, TASKS

NAMES = [f"otpy {name}" for name in ("top", "trace", "events -f", "inspect", "eval")]  # no lines
NAMES += [line for line in COMMANDS if line.startswith(("otpy observer", "otpy run"))]


@pytest.mark.parametrize("line", [line for line in COMMANDS if line not in NAMES + TASKS])
def test_each_command_of_the_page_answers(shop, line):
    _, name, *words = shlex.split(line)
    hosts = {"app@10.0.0.5:9100": f"b@127.0.0.1:{shop.eval('b', 'node.router.port')}"}
    words = [hosts.get(word, word) for word in words]
    if name == "trace":
        with shop.begin(name, *words) as command:
            shop.until_traced()
            command.send_signal(signal.SIGINT)
            assert "0 events" in command.communicate()[1]
    else:
        assert shop.look(name, *words)


def test_the_page_has_each_command():
    assert {name for name in LOOKS if f"`otpy {name}" in PAGE} == LOOKS.keys()
