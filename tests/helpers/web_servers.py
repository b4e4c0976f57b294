"""The commands and the environment of real web servers."""

import os
from contextlib import contextmanager

from tests.helpers import programs
from tests.helpers.paths import ROOT

UVICORN = ("uvicorn", "served:app", "--port", "0")
GUNICORN = ("gunicorn", "served:app", "-k", "uvicorn_worker.UvicornWorker", "-b", "127.0.0.1:0")
# By default uvicorn kills a worker that is silent for five seconds, as on a busy machine. Do not
# use this if a worker ends by itself, because uvicorn may wait that long before it replaces it.
PATIENT_UVICORN = (*UVICORN, f"--timeout-worker-healthcheck={programs.TIMEOUT}")


def alone(directory, **more):
    """The environment of a user who has no other nodes."""
    path = f"{ROOT}{os.pathsep}{os.environ.get('PYTHONPATH', '')}"
    return programs.own_home(directory, **{"PYTHONPATH": path, "NOTES": directory / "notes"} | more)


@contextmanager
def serving(command, home, log="log", **variables):
    """Run ``python -m COMMAND`` in its home, which also gets its log, and stop it gracefully."""
    with programs.running(
        [programs.PYTHON, "-m", *command],
        cwd=home,
        env=alone(home, **variables),
        log=home / log,
        start_new_session=True,
    ) as server:
        yield server
        server.terminate()
        server.wait(programs.TIMEOUT)
