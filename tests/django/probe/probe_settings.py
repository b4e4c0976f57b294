"""The example's settings with the children of ``probe_tree``, and changes from a variable."""

import json
import os
import sys

from billing.settings import *  # noqa: F403

OTPY = {"CHILDREN": "probe_tree.children", "START_WAIT": 25}  # the machine may be busy
OTPY |= json.loads(os.environ.get("SETTING", "{}"))
if ENGINE == "sqlite3" and "IN_MEMORY" not in os.environ:  # noqa: F405 - memory is never closed
    DATABASES["default"]["TEST"] = {"NAME": f"{os.environ['HOME']}/test.db"}  # noqa: F405
ROOT_URLCONF = "probe_tree"
if "WITH_PSYCOPG2" in os.environ:  # Django prefers psycopg, which otpy itself needs later
    import psycopg

    sys.modules["psycopg"] = None
    import django.db.backends.postgresql.base  # noqa: F401

    sys.modules["psycopg"] = psycopg
    DATABASES["default"]["OPTIONS"].pop("pool")  # noqa: F405
