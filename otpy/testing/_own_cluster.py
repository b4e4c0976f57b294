"""Keeps the nodes of a test run from finding those that its user is running.

``_distribution/directory.py`` reads the variable, so it also applies to the tests' programs.
"""

import os
import secrets
import shutil
import tempfile
from collections.abc import Callable
from contextlib import suppress
from glob import glob
from pathlib import Path

from otpy._system.users import session_folder, user_id
from otpy.terms.defaults import NO_CLUSTER_IN_TESTS

VARIABLE = "OTPY_TEST_RUN"  # a suffix for the directories of nodes, and the places where it applies


def keep_apart() -> Callable[[], None]:
    """Give this program its own directories of nodes; return the function that undoes that."""
    if VARIABLE in os.environ:
        return lambda: None
    suffix = f"-test-{secrets.token_hex(4)}"
    places = ["/tmp", str(session_folder()), os.environ.get("XDG_RUNTIME_DIR", "")]
    with suppress(OSError):  # no directory is writable
        places.append(tempfile.gettempdir())
    places = [str(Path(place)) for place in places if place]
    os.environ[VARIABLE] = os.pathsep.join([suffix, *places])

    def undo() -> None:
        os.environ.pop(VARIABLE, None)
        for place in places:
            for name in glob(f"otpy-nodes-{user_id()}{suffix}*", root_dir=place):
                shutil.rmtree(Path(place, name), ignore_errors=True)

    return undo


def forget_cluster() -> Callable[[], None]:
    """Override an inherited ``OTPY_CLUSTER``, and return a function that restores it.

    A developer's shell or ``.env`` file may hold the URL of the production database. The variable
    gets a placeholder, because a ``.env`` loader would fill it in if it were unset. A test can
    still assign its own value.
    """
    names = [name for name in ("OTPY_CLUSTER", "OTPY_CLUSTER_NAME") if name in os.environ]
    inherited = {name: os.environ.pop(name) for name in names}
    os.environ["OTPY_CLUSTER"] = NO_CLUSTER_IN_TESTS

    def undo() -> None:
        os.environ.pop("OTPY_CLUSTER", None)
        os.environ.update(inherited)

    return undo
