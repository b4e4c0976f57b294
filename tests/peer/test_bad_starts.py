"""A start that fails raises a ``StartError`` that names the cause, and leaves no process behind."""

import os
import resource
import sys
import threading
import time
from types import ModuleType

import pytest

from otpy import GenServer, StartError, gen_server, pool, process, self_pid, supervisor
from otpy.peer._program import Programs
from otpy.testing import eventually
from tests.helpers.os_processes import children_of
from tests.helpers.peer_forks import lasting, use
from tests.peer.servers import Hasty, Server, Stops, fail, hang, segfault

MODULE = """
import os
from otpy import GenServer, Ok, gen_server

class Ocr(GenServer, isolated=True):
    def init(self, arg):
        return Ok(arg)

if os.getpid() != {parent}:
    {statement}
"""


@pytest.fixture(autouse=True)
def _leaves_no_process(forks):
    process.flag(trap_exit=True)
    before = process.list_()
    yield
    assert children_of(forks.pid) == []
    eventually(lambda: process.list_() == before)


def test_a_class_inside_a_function():
    class Local(GenServer, isolated=True):
        pass

    with pytest.raises(StartError, match=r"Local cannot be imported.*top level of a module"):
        gen_server.start_link(Local, None)


@pytest.mark.parametrize(
    ("statement", "text"),
    [
        ("import tesseract_is_missing", "cannot be imported.*No module named 'tesseract_is"),
        ("del Ocr", "Ocr does not exist in the new OS process"),
        ("gen_server.start(Ocr, None)", "calls otpy.gen_server.start while it is imported"),
        ("os.abort()", "SIGABRT"),
    ],
)
def test_a_module_that_the_child_cannot_import(tmp_path, monkeypatch, statement, text):
    file = tmp_path / "broken_ocr.py"
    file.write_text(MODULE.format(parent=os.getpid(), statement=statement))
    module = ModuleType("broken_ocr")
    module.__file__ = str(file)
    monkeypatch.setitem(sys.modules, "broken_ocr", module)
    exec(file.read_text(), vars(module))
    with pytest.raises(StartError, match=text):
        gen_server.start_link(module.Ocr, None)


def test_an_argument_that_cannot_be_sent():
    with pytest.raises(StartError, match=r"cannot be sent: arg\['lock'\]: a _thread.lock"):
        gen_server.start_link(Server, {"lock": threading.Lock()})


def test_the_supervisor_of_such_a_child_names_the_cause():
    with pytest.raises(StartError, match="the argument cannot be sent"):
        supervisor.start_link([(Server, threading.Lock())], strategy="one_for_one")


@pytest.mark.parametrize(
    ("order", "timeout", "text"),
    [
        ((hang,), 0.5, "init took longer than 0.5 seconds"),
        ((segfault,), None, "SIGSEGV"),
        ((fail,), None, r"\(ValueError\) broken"),
    ],
    ids=["hangs", "crashes the interpreter", "raises"],
)
def test_an_init_that_fails(forks, order, timeout, text):
    with pytest.raises(StartError, match=text):
        gen_server.start_link(Server, order, name="ocr", timeout=timeout)
    assert (children_of(forks.pid), process.whereis("ocr")) == ([], None)


@pytest.mark.parametrize("child", [(Hasty, (hang,)), pool.child_spec(Hasty, (hang,), size=1)])
def test_an_init_that_hangs_under_a_supervisor(child):
    with pytest.raises(StartError, match=r"init of Hasty took longer than 0.3 s.*start_timeout="):
        supervisor.start_link([child])


def test_a_start_has_a_limit_by_default():
    assert Server._otpy_isolation.start_timeout == 60


def test_the_timeout_of_a_start_extends_the_limit_of_the_class():
    gen_server.stop(gen_server.start_link(Hasty, (time.sleep, 0.5), timeout=60))


def test_an_init_that_refuses():
    with pytest.raises(StartError, match="refused"):
        gen_server.start_link(Stops, self_pid())


def test_no_more_files_at_any_step_of_the_start():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    gen_server.stop(gen_server.start(Server, None))  # it imports what it needs
    failures = []
    try:
        for most in range(3, 4096):
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, limits[1]))
            try:
                gen_server.stop(gen_server.start(Server, None))
                break
            except StartError as error:
                failures.append(error)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert len(failures) > 5
    assert {error.reason[0] for error in failures} == {"system_limit"}
    assert all("ulimit -n" in str(error) for error in failures)


@pytest.mark.parametrize(
    ("target", "message", "is_limit"),
    [
        ("socket.socketpair", "A test tried to use socket.socket.", False),
        ("otpy.peer._program.Watcher.start", "can't create new thread at shutdown", False),
        ("otpy.peer._program.Watcher.start", "can't start new thread", True),
    ],
)
def test_only_a_lack_of_threads_gets_the_advice_to_allow_more(
    monkeypatch, target, message, is_limit
):
    def refuse(*_):
        raise RuntimeError(message)

    with monkeypatch.context() as patch:
        patch.setattr(target, refuse)
        with pytest.raises(StartError, match=message) as caught:
            gen_server.start(Server, None)
    assert ("ulimit" in str(caught.value)) is is_limit


def test_no_more_processes(node, forks):
    with lasting("tests.peer.no_forks") as server:
        use(node, server)
        with pytest.raises(StartError, match=r"no OS process could be started.*ulimit -u"):
            gen_server.start_link(Server, None)
        assert not node.own(Programs).running
    use(node, forks)
