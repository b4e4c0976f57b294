"""The tests of GenServer, ``sys`` and supervisors once more, with every server isolated.

Each run has those in ``SHORT``, and the others are long. ``EXCEPTIONS`` has the tests that cannot
pass, each with its reason.
"""

import importlib
import inspect
import os
import types
from pathlib import Path

import pytest

from otpy import GenServer, Reply, gen_server
from otpy._behaviours import _start
from otpy._behaviours.isolation import Isolation
from otpy._distribution.codec import packing
from tests.across.conformance.children import Door
from tests.across.conformance.runner import Runner
from tests.across.conformance.servers import Server, ask
from tests.helpers.peer_forks import lasting, use

HERE = Path(__file__).parent
PATTERNS = ("test_gen_server_*.py", "test_sys*.py", "test_supervisor*.py")
SHORT = (
    "test_gs_24_a_call_that_waits_behind_a_stop_gets_its_reason",
    "test_gs_47_stops_and_exceptions_run_terminate",
    "test_gs_49_a_trapping_servers_parent_exit_runs_terminate",
    "test_sup_42_a_worker_may_take_for_ever",
    "test_sup_54_restart_child",
    "test_sys_03_a_call_that_a_suspended_server_keeps_back_ends_with_it",
)
SHARED_LIST = "the server appends to a list of the test, of which it has only a copy"
ENTER_LOOP = "a running process cannot move to another OS process, so enter_loop ignores the option"
EXCEPTIONS = {
    "test_gs_15_a_name_must_be_the_process_s_own": ENTER_LOOP,
    "test_gs_15_a_process_becomes_a_server": ENTER_LOOP,
    "test_gs_18_calling_oneself_by_any_name": "its Via has an object as the registry, not a module",
    "test_gs_19_a_timeout_leaves_the_server_alone_and_drops_the_late_reply": SHARED_LIST,
    "test_gs_28_a_bad_timeout_of_a_result_is_a_bad_return": "a copy of its NaN is not equal",
    "test_sup_35_failed_restarts_are_retried_and_count": SHARED_LIST,
}


class IsolatedRunner(Runner):
    def __reduce__(self):  # a function that refers to it travels without the node
        return Runner, (self.kind, None)


@pytest.fixture(scope="module")
def closure_forks():
    with lasting(
        "tests.across.conformance.runner", "tests.across.conformance.closures_in_children"
    ) as server:
        yield server


@pytest.fixture
def run(node, closure_forks, monkeypatch):
    """Run the body on a thread. Each server whose class the tests define is isolated."""
    from tests.across.conformance.closures import PACKERS, put_gate

    def isolate(kind):
        if issubclass(kind, GenServer) and kind.__module__.startswith("tests.across.conformance."):
            monkeypatch.setattr(kind, "_otpy_isolation", Isolation())

    def begin_start(me, how, loop, module, *args, **options):
        isolate(module)
        return original(me, how, loop, module, *args, **options)

    original = _start.begin_start
    monkeypatch.setattr(_start, "begin_start", begin_start)
    for kind in subclasses(GenServer):
        isolate(kind)
    for kind, packer in {**PACKERS, Door: put_gate}.items():
        monkeypatch.setitem(packing._PACKERS, kind, packer)
    monkeypatch.setattr(Door, "__reduce_ex__", None)  # pickle leaves it to the codec
    use(node, closure_forks)
    return IsolatedRunner("thread", node)


def subclasses(kind):
    return [one for direct in kind.__subclasses__() for one in (direct, *subclasses(direct))]


def originals():
    """Yield the tests that run on each kind of process."""
    for file in sorted(file for pattern in PATTERNS for file in HERE.glob(pattern)):
        module = importlib.import_module(f"tests.across.conformance.{file.stem}")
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


def test_the_servers_of_these_tests_are_isolated(run):
    pid = gen_server.start_link(Server, None)
    assert ask(pid, lambda *_: Reply(os.getpid())) != os.getpid()


def test_the_lists_name_tests_that_exist():
    assert {*SHORT, *EXCEPTIONS} <= TESTS.keys()
    assert len(TESTS) == len(list(originals()))
