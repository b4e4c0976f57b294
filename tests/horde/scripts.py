"""Scripts with a horde, which would spend most of their time on importing it."""

import os

from tests.helpers import forking, programs
from tests.helpers.logs import without_watchdog

PRELOAD = (*forking.NODE, "otpy.horde")


def options_in(folder, *, forked=True):
    """Return the options for ``programs``. Tests rewrite their modules, so no bytecode is kept."""
    env = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    return {"cwd": folder, "env": env, "preload": PRELOAD if forked else None}


def run_script(folder, *words, forked=True):
    """Run Python with these arguments in a folder. Return a ``CompletedProcess``."""
    done = programs.run([programs.PYTHON, *words], **options_in(folder, forked=forked))
    done.stderr = without_watchdog(done.stderr)
    return done
