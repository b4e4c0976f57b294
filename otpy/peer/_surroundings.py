"""What a child takes over from its program as that is now, not as the fork server found it."""

import os
import re
import sys
from itertools import pairwise
from typing import Any


def surroundings() -> dict[str, Any]:
    """Return what a child adopts: the program's present environment, directory and path."""
    apps: Any = sys.modules.get("django.apps")
    try:
        folder = os.getcwdb()
    except FileNotFoundError:
        folder = None  # it has been deleted
    return {
        "environment": dict(os.environb),
        "folder": folder,
        "path": [os.fsencode(one) for one in sys.path],
        "argv": [os.fsencode(one) for one in sys.argv],
        "command": _command(),
        "django": apps is not None and apps.apps.ready and "DJANGO_SETTINGS_MODULE" in os.environ,
    }


def _command() -> bytes | None:
    """Return the program's code if it was started as ``python -c CODE``."""
    if sys.argv[:1] != ["-c"]:
        return None
    words = pairwise(sys.orig_argv)
    return next((os.fsencode(code) for flag, code in words if re.fullmatch(r"-\w*c", flag)), None)


def adopt(plan: dict[str, Any]) -> None:
    """Adopt the ``surroundings`` of the parent."""
    os.environb.clear()
    os.environb.update(plan["environment"])
    if plan["folder"] is not None:
        os.chdir(plan["folder"])
    sys.path[:] = map(os.fsdecode, plan["path"])
    sys.argv[:] = map(os.fsdecode, plan["argv"])
    sys.path_importer_cache.clear()  # files may have been added since the fork server started
