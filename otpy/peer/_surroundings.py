"""What a child takes over from its program as that is now, not as the fork server found it."""

import os
import re
import sys
import time
from contextlib import suppress
from importlib import import_module
from itertools import pairwise
from typing import Any

from otpy._behaviours.isolation import pinned
from otpy._runtime._django_tests import has_test_environment, overridden_names, present_settings
from otpy._runtime.logger import logger
from otpy._system import inherited
from otpy._system.kernel import granted_cpus
from otpy._system.processes import rights
from otpy.peer._conversation import Conversation, Result
from otpy.peer._wire import Packed, pack
from otpy.terms.errors import NotSendable

BLAS = b"OMP_NUM_THREADS OPENBLAS_NUM_THREADS MKL_NUM_THREADS VECLIB_MAXIMUM_THREADS".split()


def surroundings(workers: int | None) -> dict[str, Any]:
    """Return what a child adopts. It may be one of several ``workers``, which share the cores."""
    environment = dict(os.environb)
    if workers and environment.keys().isdisjoint(BLAS):
        environment |= dict.fromkeys(BLAS, b"%d" % max(1, granted_cpus() // workers))
    return {
        "environment": environment,
        "folder": _folder(),
        "path": [os.fsencode(pinned(os.fsdecode(one))) for one in sys.path],
        "argv": [os.fsencode(one) for one in sys.argv],
        "command": _command(),
        "django": _databases(),
        "umask": inherited.umask(),
        "limits": inherited.limits(),
        "priority": os.getpriority(os.PRIO_PROCESS, os.getpid()),
        "affinity": inherited.affinity(),
    }


def privileges(plan: dict[str, Any]) -> object:
    """Return the settings that a child cannot always adopt, so its fork server must have them."""
    ids = os.getuid(), os.geteuid(), os.getgid(), os.getegid(), os.getgroups(), rights(os.getpid())
    return ids, plan["priority"], [hard for _, hard in plan["limits"].values()]


def _folder() -> bytes | None:
    with suppress(FileNotFoundError):  # it has been deleted
        return os.getcwdb()
    return None


def _command() -> bytes | None:
    """Return the program's code if it was started as ``python -c CODE``."""
    if sys.argv[:1] != ["-c"]:
        return None
    words = pairwise(sys.orig_argv)
    return next((os.fsencode(code) for flag, code in words if re.fullmatch(r"-\w*c", flag)), None)


def adopt(plan: dict[str, Any]) -> None:
    for name in os.environb.keys() - plan["environment"].keys():
        del os.environb[name]
    os.environb.update(plan["environment"].items() - os.environb.items())
    time.tzset()
    os.umask(plan["umask"])
    inherited.set_limits(plan["limits"])
    with suppress(OSError):  # a sandbox may refuse these
        inherited.set_affinity(plan["affinity"])
        os.setpriority(os.PRIO_PROCESS, 0, plan["priority"])
    if plan["folder"] not in (None, _folder()):  # a new user may have no right to enter it again
        os.chdir(plan["folder"])
    sys.path[:] = map(os.fsdecode, plan["path"])
    sys.argv[:] = map(os.fsdecode, plan["argv"])
    sys.path_importer_cache.clear()  # files may have been added since the fork server started


# Django. A child reads the settings anew, so it must learn what a test has changed.


def _databases() -> dict[str, str] | None:
    """Return the present name of each database; None if the program has not set Django up."""
    apps: Any = sys.modules.get("django.apps")
    if apps is None or not apps.apps.ready:
        return None
    databases = import_module("django.db").connections.settings
    return {alias: str(one["NAME"]) for alias, one in databases.items() if one.get("NAME")}


def django_settings(_talk: Conversation, _value: Packed) -> Result:
    settings = present_settings()
    changed: dict[str, Any] = {}
    for name in overridden_names(settings):
        try:
            pack(value := getattr(settings, name, None))
            changed[name] = value
        except NotSendable:
            logger("otpy.peer").warning("the setting %s cannot be sent to isolated code", name)
    is_test = has_test_environment(sys.modules.get("django.test.utils"))
    return (), pack((is_test, settings.DEBUG, changed))


def set_up_django(talk: Conversation, databases: dict[str, str]) -> None:
    import_module("django.db").connections.close_all()  # an import may have opened the real ones
    for alias, one in import_module("django.conf").settings.DATABASES.items():
        if alias in databases and databases[alias] != str(one.get("NAME")):
            one["NAME"] = databases[alias]
    import_module("django").setup()
    is_test, debug, changed = talk.value("django")
    if is_test:
        import_module("django.test.utils").setup_test_environment(debug)
    if changed:
        import_module("django.test.utils").override_settings(**changed).enable()
