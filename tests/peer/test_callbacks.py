"""Where a function runs that isolated code passes to otpy."""

import importlib
import inspect
import os
from collections.abc import Callable
from typing import get_args, get_origin, is_typeddict

import pytest

from otpy import CallExit, gen_server, start_node
from otpy._runtime.signatures import annotations
from otpy.peer._forwarding import LOCAL, MODULES
from otpy.peer._pickling import is_handle
from otpy.terms.values import ByName, CalledBack
from tests.helpers.peer_forks import use
from tests.peer import copied
from tests.peer.servers import Server, ask, segfault


def is_undeclared(hint):
    """Return whether an annotation admits a function without saying where it runs."""
    if hasattr(hint, "__metadata__"):
        return False
    if isinstance(hint, str):
        return "Callable" in hint
    parts = hint.__annotations__.values() if is_typeddict(hint) else get_args(hint)
    return Callable in (hint, get_origin(hint)) or any(map(is_undeclared, parts))


def forwarded_functions():
    """Yield the forwarded functions, and the methods of the handles that they return."""
    for module in map(importlib.import_module, MODULES):
        for name in set(module.__all__) - set(LOCAL):
            if inspect.isfunction(function := getattr(module, name)):
                yield function
                result = annotations(function).get("return")
                for kind in (result, get_origin(result), *get_args(result)):
                    if isinstance(kind, type) and is_handle(kind):
                        methods = inspect.getmembers(kind, inspect.isroutine)
                        yield from (one for key, one in methods if not key.startswith("_"))


def test_every_parameter_that_takes_a_function_declares_where_it_runs():
    assert is_undeclared(list[tuple[CalledBack[Callable], Callable[[], int] | None]])
    assert not is_undeclared(ByName[Callable[[], int] | None])
    assert [
        f"{function.__module__}.{function.__qualname__}({name})"
        for function in forwarded_functions()
        for name, hint in annotations(function).items()
        if name != "return" and is_undeclared(hint)
    ] == []


def test_patterns_guards_and_bodies_run_in_the_child(forks):
    server = gen_server.start_link(Server, None)
    assert ask(server, copied.use_callbacks) == [[("tea", 1)], [True], [True], 1]


def test_a_function_under_a_global_lock_runs_and_crashes_in_the_child(fork_server, tmp_path):
    options = {"cookie": "a cookie for this test alone", "directory": tmp_path}
    with start_node("a@127.0.0.1", **options) as node, node.attached():
        use(node, fork_server)
        server = gen_server.start(Server, None)
        assert ask(server, copied.under_a_lock, os.getpid) == ask(server, os.getpid)
        assert ask(server, copied.under_a_lock, copied.bid) == 2
        with pytest.raises(CallExit, match="SIGSEGV"):
            ask(server, copied.under_a_lock, segfault)
