"""Scripts with a horde, which would spend most of their time on importing it."""

import os

from tests.helpers import forking, programs
from tests.helpers.logs import without_watchdog

PRELOAD = (*forking.NODE, "otpy.horde")
HEAD = "from otpy import GenServer, Ok, formerly, gen_server\n"
SERVER = """
{line}
class {name}(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, items, item=None):
        items.extend([item] if item else [])
        return items
"""


def options_in(folder, *, forked=True):
    """Return the options for ``programs``. Tests rewrite their modules, so no bytecode is kept."""
    env = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    return {"cwd": folder, "env": env, "preload": PRELOAD if forked else None}


def run_script(folder, *words, forked=True):
    """Run Python with these arguments in a folder. Return a ``CompletedProcess``."""
    done = programs.run([programs.PYTHON, *words], **options_in(folder, forked=forked))
    done.stderr = without_watchdog(done.stderr)
    return done


def server(name, line=""):
    """Return the source of a server class, with ``line`` above it."""
    return SERVER.format(name=name, line=line)
