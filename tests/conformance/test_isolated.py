"""The tests of GenServer, ``sys`` and supervisors once more, with every server isolated.

Each run has those in ``SHORT``, and the others are long. ``EXCEPTIONS`` has the tests that cannot
pass, each with its reason.
"""

import importlib
import inspect
import types
from pathlib import Path

import pytest

from otpy import GenServer
from otpy.behaviours import _start
from otpy.behaviours.isolation import Isolation
from otpy.distribution.codec import packing
from tests.conformance.runner import Runner
from tests.peer.forks import lasting, use

HERE = Path(__file__).parent
PATTERNS = ("test_gen_server_*.py", "test_sys*.py", "test_supervisor*.py")
SHORT = ()
EXCEPTIONS = {}


class IsolatedRunner(Runner):
    def __reduce__(self):  # a function that refers to it travels without the node
        return Runner, (self.kind, None)


@pytest.fixture(scope="module")
def closure_forks():
    with lasting("tests.conformance.runner", "tests.conformance.closures_in_children") as server:
        yield server


@pytest.fixture
def run(node, closure_forks, monkeypatch):
    """Run the body on a thread. Each server whose class the tests define is isolated."""
    from tests.conformance.closures import PACKERS

    def isolate(kind):
        if issubclass(kind, GenServer) and kind.__module__.startswith("tests.conformance."):
            monkeypatch.setattr(kind, "_otpy_isolation", Isolation())
            return True
        return False

    def begin_start(me, how, loop, module, *args, **options):
        started.append(isolate(module))
        return original(me, how, loop, module, *args, **options)

    original, started = _start.begin_start, []
    monkeypatch.setattr(_start, "begin_start", begin_start)
    for kind in subclasses(GenServer):
        isolate(kind)
    for kind, packer in PACKERS.items():
        monkeypatch.setitem(packing._PACKERS, kind, packer)
    use(node, closure_forks)
    yield IsolatedRunner("thread", node)
    assert any(started), "it starts no server of its own"


def subclasses(kind):
    return [one for direct in kind.__subclasses__() for one in (direct, *subclasses(direct))]


def originals():
    """Yield the tests that run on each kind of process."""
    for file in sorted(file for pattern in PATTERNS for file in HERE.glob(pattern)):
        module = importlib.import_module(f"tests.conformance.{file.stem}")
        for name, test in vars(module).items():
            if name.startswith("test_") and "run" in inspect.signature(test).parameters:
                yield name, test


def copied(name, test):
    """Return a copy of a test, so that its marks do not reach the original."""
    copy = types.FunctionType(test.__code__, test.__globals__, name, test.__defaults__)
    copy.pytestmark = [*getattr(test, "pytestmark", ()), pytest.mark.otpy_leaves_processes.mark]
    if name in EXCEPTIONS:
        return pytest.mark.skip(reason=EXCEPTIONS[name])(copy)
    return copy if name in SHORT else pytest.mark.long(copy)


TESTS = {name: copied(name, test) for name, test in originals()}
globals().update(TESTS)


def test_the_lists_name_tests_that_exist():
    assert {*SHORT, *EXCEPTIONS} <= TESTS.keys()
    assert len(TESTS) == len(list(originals()))
