"""What every test may use. The fixtures of ``otpy.testing.plugin`` come by its entry point."""

import gc
import logging
import os
import signal
import sys
from functools import cache

import pytest
from hypothesis import settings

from otpy._distribution import cookie
from otpy._runtime._watch.switch_interval import Lateness
from otpy._system.kernel import usable_cpus
from tests.across.platforms import portable
from tests.helpers import seeds
from tests.helpers.logs import as_in_production, is_no_warning_of_a_held_scheduler, quiet_log
from tests.helpers.servers.fixtures import database_servers, own_server, servers

__all__ = ["as_in_production", "database_servers", "own_server", "quiet_log", "servers"]

YOUNG_OBJECTS = 20_000  # between two garbage collections; Python's default costs a tenth of a run
UNUSED_PLUGINS = ("django", "huggingface_hub", "hypothesispytest", "randomly", "xdist")

# No deadline for one example: on a busy machine any of them may take long.
settings.register_profile("otpy", deadline=None, derandomize=not seeds.ARE_FRESH)
settings.load_profile("otpy")
pytest.register_assert_rewrite(
    "tests.cron.stored_suite", "tests.election.leader_suite", "tests.election.overlap_suite"
)


def pytest_addoption(pluginmanager):
    pluginmanager.import_plugin("tests.helpers.budget")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config):
    """Give ``-n auto`` more workers than a small machine has cores, because many tests wait.

    Each worker collects all tests, which takes ten CPU seconds, so a run without servers has only a
    few. Other tests may run several busy nodes, whose leases expire if they are starved.
    """
    cpus = usable_cpus()
    return min(cpus + 1, 5) if config.option.without_servers else min(2 * cpus, 8)


@pytest.hookimpl(tryfirst=True)  # before the plugin that shuffles the tests and seeds ``random``
def pytest_configure(config):
    if config.getoption("randomly_seed", None) == "default" and not seeds.ARE_FRESH:
        config.option.randomly_seed = seeds.USUAL
    if sys.platform == "win32":
        config.pluginmanager.register(portable)
    # An unbuffered ``print`` writes its newline separately, so a log record could come in between.
    os.environ.pop("PYTHONUNBUFFERED", None)
    gc.set_threshold(YOUNG_OBJECTS)
    handle_ignored_signals()


def handle_ignored_signals():
    """Let the programs that tests start be ended by signals, also under ``nohup`` or after ``&``.

    A program inherits which signals are ignored, but not their handlers. The handler must be one of
    otpy's, because with a user's handler the main thread does not send its own messages.
    """
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    for name in ("SIGHUP", "SIGQUIT"):
        number = getattr(signal, name, None)  # Windows has neither
        if number is not None and signal.getsignal(number) == signal.SIG_IGN:
            from otpy.peer._fork_server import do_nothing  # Windows cannot import it

            signal.signal(number, do_nothing)


@pytest.hookimpl(trylast=True)  # after the plugin that shuffles
def pytest_collection_modifyitems(items):
    """Run searches last. They keep every core busy, and tests of real nodes have time limits."""
    items.sort(key=is_search)


def pytest_runtest_setup(item):
    log = logging.getLogger("otpy.scheduler")
    change = log.removeFilter if item.get_closest_marker("holds_a_scheduler") else log.addFilter
    change(is_no_warning_of_a_held_scheduler)
    if "OTPY_LONG" not in os.environ and item.get_closest_marker("long"):
        pytest.skip("it takes long, so it runs only with OTPY_LONG=1")
    if sys.platform != "linux" and item.get_closest_marker("linux"):
        pytest.skip("it needs Linux")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Escape what is no valid Unicode in captured output, which would end a worker of xdist."""
    report = yield
    report.sections = [
        (title, text.encode(errors="backslashreplace").decode()) for title, text in report.sections
    ]
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let one worker compile a module and its imports, while the others wait for the bytecode."""
    if os.name != "posix" or not isinstance(collector, pytest.Module):
        return (yield)
    import fcntl

    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_finish():
    """Spare later garbage collections what the collection of the tests has left in memory."""
    gc.collect()
    gc.freeze()


def is_search(item):
    """Tell whether a test only computes: it needs no sockets, threads or other programs."""
    return item.path.parent.name == "pure" or item.path.name.startswith("test_simulated_")


@pytest.fixture(autouse=True)
def _no_garbage_in_the_log(request):
    """Collect the tasks that earlier tests have left, because asyncio logs an error for each."""
    if "caplog" in request.fixturenames:
        gc.collect()
        gc.freeze()  # so that the next collection has only new objects to look at


@pytest.fixture(autouse=True)
def _folder_outlasts_the_children(request):
    """Make ``tmp_path`` first, because a run may delete it as soon as that fixture ends."""
    if "tmp_path" in request.fixturenames:
        request.getfixturevalue("tmp_path")


@pytest.fixture
def pytester(pytester, monkeypatch):
    """Pytest's own, but its runs leave out plugins that take longer to load than the run."""
    monkeypatch.setenv("PYTEST_ADDOPTS", " ".join(f"-p no:{name}" for name in UNUSED_PLUGINS))
    return pytester


@pytest.fixture(scope="session", autouse=True)
def _keys_are_derived_once():
    """Derive each cookie's key once, not for each node: that is slow on purpose."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cookie, "_key", cache(cookie._key))
        yield


@pytest.fixture(scope="session", autouse=True)
def _no_warning_of_late_threads():
    """On a busy machine any node may give it, in the middle of a test that reads the log."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Lateness, "add", lambda *_: None)
        yield
