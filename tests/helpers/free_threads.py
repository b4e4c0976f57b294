"""Marks for tests that depend on whether Python is free-threaded."""

import sysconfig

import pytest

from otpy._simulation import sandbox

IS_FREE_THREADED = bool(sysconfig.get_config_var("Py_GIL_DISABLED"))
needs_free_threads = pytest.mark.skipif(not IS_FREE_THREADED, reason="needs free-threaded Python")
needs_prompt_destructors = pytest.mark.skipif(
    IS_FREE_THREADED, reason="free-threaded Python leaves a destructor to the thread of its object"
)


def skip_if_tasks_have_no_stacks():
    """Skip on free-threaded Python once a simulation has added its audit hook, which stays."""
    if IS_FREE_THREADED and sandbox._add_audit_hook.cache_info().currsize:
        pytest.skip("with an audit hook, free-threaded Python shows no stacks of async processes")
