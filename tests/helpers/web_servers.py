"""The commands and the environment of real web servers."""

import os

from tests.helpers.paths import ROOT


def alone(directory, **more):
    """The environment of a user who has no other nodes."""
    own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(directory))
    path = f"{ROOT}{os.pathsep}{os.environ.get('PYTHONPATH', '')}"
    return {**os.environ, **own, "PYTHONPATH": path, "NOTES": str(directory / "notes"), **more}


UVICORN = ("uvicorn", "served:app", "--port", "0")
GUNICORN = ("gunicorn", "served:app", "-k", "uvicorn_worker.UvicornWorker", "-b", "127.0.0.1:0")
