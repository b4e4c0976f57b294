"""Programs under ``otpy run`` that read lines, and answer each with a line of JSON."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager


@contextmanager
def otpy_run(target, log, **variables):
    """Run a program with its warnings in the file ``log``; give it and its first answer."""
    env = os.environ | {name: str(value) for name, value in variables.items()}
    env |= {"OTPY_DIRECTORY": str(log.parent / "nodes"), "OTPY_LOG_LEVEL": "warning"}
    command = [sys.executable, "-m", "otpy", "run", target]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with log.open("w") as file, subprocess.Popen(command, env=env, stderr=file, **pipes) as program:
        try:
            yield program, answer(program)
        finally:
            program.kill()
            print(log.read_text()[-4000:], file=sys.stderr)


def answer(program):
    return json.loads(program.stdout.readline())
