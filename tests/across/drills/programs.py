"""Programs of drills that run without the test kit."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager

from tests.helpers import programs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON, own_home


def alone(folder, **variables):
    """Return the environment of a program that has its own home, and none of otpy's settings."""
    unset = {name: None for name in os.environ if name.startswith("OTPY_")}
    return own_home(folder, **unset, PYTHONPATH=ROOT, **variables)


@contextmanager
def otpy_run(target, log, **variables):
    """Run a program with its warnings in the file ``log``; give it and its first answer.

    The program reads lines, and answers each with a line of JSON.
    """
    env = os.environ | {name: str(value) for name, value in variables.items()}
    env |= {"OTPY_DIRECTORY": str(log.parent / "nodes"), "OTPY_LOG_LEVEL": "warning"}
    command = [PYTHON, "-m", "otpy", "run", target]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with programs.running(command, env=env, log=log, **pipes) as program:
        try:
            yield program, answer(program)
        finally:
            print(log.read_text()[-4000:], file=sys.stderr)


def answer(program):
    return json.loads(program.stdout.readline())
