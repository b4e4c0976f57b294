"""The example's settings with the children of ``probe_tree``, and changes from a variable."""

import json
import os

from billing.settings import *  # noqa: F403

OTPY = {"CHILDREN": "probe_tree.children", "START_WAIT": 25}  # the machine may be busy
OTPY |= json.loads(os.environ.get("SETTING", "{}"))
if ENGINE == "sqlite3" and "IN_MEMORY" not in os.environ:  # noqa: F405 - memory is never closed
    DATABASES["default"]["TEST"] = {"NAME": f"{os.environ['HOME']}/test.db"}  # noqa: F405
ROOT_URLCONF = "probe_tree"
