"""otpy's own questions about coroutines have the answers of ``inspect``, which is not imported."""

import functools
import inspect
import subprocess
import sys
import types

import pytest

from otpy.terms.awaitables import is_awaitable, is_coroutine, is_coroutine_function
from tests.helpers.logs import without_watchdog


async def later(value=None):
    return value


async def each():
    yield 1


def plain():
    yield 1


@types.coroutine
def old_style():
    yield 1


class Waiting:
    def __await__(self):
        yield

    async def method(self):
        pass

    partial = functools.partialmethod(method)

    async def __call__(self):
        pass


FUNCTIONS = [
    *(later, each, plain, old_style, functools.wraps(later)(plain)),
    *(Waiting, Waiting(), Waiting.method, Waiting().method),
    *(functools.partial(later, 1), functools.partial(plain), functools.partial(Waiting().method)),
    *(Waiting.partial, Waiting().partial, Waiting.__dict__["partial"]),
    *(print, None, 1, "later", types.SimpleNamespace(__code__=later.__code__)),
]


@pytest.mark.parametrize("fn", FUNCTIONS)
def test_coroutine_functions_are_told_without_inspect(fn, monkeypatch):
    expected = inspect.iscoroutinefunction(fn)
    monkeypatch.delitem(sys.modules, "inspect")
    assert is_coroutine_function(fn) is expected


@pytest.mark.parametrize("make", [later, each, plain, old_style, Waiting, int])
def test_values_are_told_as_by_inspect(make):
    value = make()
    assert is_coroutine(value) is inspect.iscoroutine(value)
    assert is_awaitable(value) is inspect.isawaitable(value)
    if is_coroutine(value):
        value.close()


def test_the_start_of_a_node_loads_no_module_that_takes_long(tmp_path):
    code = (
        "import sys; sys.modules['typing_extensions'] = None  # it needs inspect\n"
        "import pykka, zmq; needed = set(sys.modules)  # older versions need some of them\n"
        "from otpy import start_node\n"
        f"with start_node('a@127.0.0.1', cookie='c' * 32, directory={str(tmp_path)!r}):\n"
        "    slow = {'asyncio', 'dataclasses', 'inspect', 'tempfile'}\n"
        "    print(*slow & set(sys.modules) - needed)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    assert (done.stdout, without_watchdog(done.stderr)) == ("\n", "")
