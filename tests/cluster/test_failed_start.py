"""A node that does not start leaves nothing open, whichever step failed."""

import errno
import gc
import os
import subprocess
import sys
import threading
from collections import Counter
from contextlib import suppress

import pytest
import zmq

from otpy import BadArgument, NodeError, start_node
from otpy._distribution import discovery_thread as _polling
from otpy._distribution import file_lock
from otpy._distribution.mesh import Mesh
from otpy._distribution.zeromq import Wire
from otpy.global_ import _lease_store
from otpy.testing import eventually

A = "a@127.0.0.1"
COOKIE = "the cookie of these tests"


def open_file_targets():
    found = Counter()
    for number in os.listdir("/proc/self/fd"):
        with suppress(OSError):  # it has been closed meanwhile
            found[os.readlink(f"/proc/self/fd/{number}")] += 1
    return found


def assert_no_more_than(before):
    """Fewer files are fine: the garbage collector may close those of earlier tests."""
    assert not open_file_targets() - before
    return True


def node_threads():
    """The threads of nodes, but for idle ones of a pool, which leave by themselves."""
    threads = threading.enumerate()
    return {one for one in threads if one.name.endswith(A) and "blocking" not in one.name}


def open_contexts():
    gc.collect()
    return {one for one in gc.get_objects() if type(one) is zmq.Context and not one.closed}


STEPS = {
    "a thread": (threading.Thread, "start"),
    "a socket": (zmq.Context, "socket"),
    "a socket's place": (zmq.Socket, "bind"),
    "a monitor": (zmq.Socket, "monitor"),
    "a lock": (file_lock.FileLock, "take"),
    "the sockets": (Wire, "_open"),
    "listening": (Wire, "bind"),
    "finding others": (_polling.DiscoveryThread, "open"),
    "the start of the I/O thread": (Wire, "start"),
    "the mesh": (Mesh, "start"),
    "the lease folder": (_lease_store.Directory, "names"),
}


class Failing:
    """Stands for a method, and raises at one of its calls."""

    def __init__(self, method, number):
        self.method = method
        self.left = number

    def __get__(self, owner, _=None):
        def call(*args, **more):
            self.left -= 1
            if self.left == 0:
                raise RuntimeError("this step fails")
            return self.method(owner, *args, **more)

        return call


@pytest.mark.linux
@pytest.mark.parametrize("step", STEPS)
def test_nothing_stays_open_when_a_step_fails(step, tmp_path, monkeypatch):
    where, name = STEPS[step]
    options = {"cookie": COOKIE, "directory": tmp_path / "nodes", "state_dir": tmp_path / "leases"}
    threads = node_threads()
    start_node(A, **options).stop()
    files = open_file_targets()
    method = getattr(where, name)
    for number in range(1, 100):
        with monkeypatch.context() as patch:
            failing = Failing(method, number)
            patch.setattr(where, name, failing)
            try:
                node = start_node(A, **options)
            except RuntimeError, NodeError:
                node = None
            else:
                patch.undo()
                node.stop()
        eventually(lambda: node_threads() <= threads)
        eventually(lambda: assert_no_more_than(files))
        assert list((tmp_path / "nodes").iterdir()) == []
        if failing.left > 0:
            break
    assert number > 1
    start_node(A, **options).stop()  # the name and the lease folder are free


WRONG_OPTIONS = {
    "refused": [None, "b@127.0.0.1", ["b"], 5],
    "directory": ["", " ", b"nodes", 5, "a\0b"],
    "state_dir": ["", b"leases", 5],
    "host": ["a\udcff", "127.0.0.1:9100", "[::1]:9100"],
    "lease_time": [0, "x"],
    "names_per_minute": [-1],
    "sync_nodes_timeout": [-1],
    "hidden": ["yes"],
}


@pytest.mark.parametrize(
    ("option", "value"),
    [(option, value) for option, values in WRONG_OPTIONS.items() for value in values],
)
def test_a_wrong_option_is_named_before_anything_is_opened(option, value, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("threading.Thread.start", None)
    options = {"cookie": COOKIE, "directory": tmp_path / "nodes", option: value}
    with pytest.raises(BadArgument, match=option):
        start_node(A, **options)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("name", "says"),
    [
        ("a@127.0.0.1:9100", "port=9100"),
        ("a@[::1]", "without brackets"),
        ("a@[::1]:9100", "without brackets"),
    ],
)
def test_an_address_in_the_place_of_a_name_is_explained(name, says, tmp_path):
    with pytest.raises(NodeError, match=says):
        start_node(name, cookie=COOKIE, directory=tmp_path)


def test_a_tilde_that_is_there_to_the_letter_is_no_home(tmp_path, monkeypatch):
    """An earlier release kept leases there, which must be found."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "~" / "leases").mkdir(parents=True)
    options = {"cookie": COOKIE, "directory": tmp_path / "nodes"}
    start_node(A, state_dir="~/leases", **options).stop()
    assert (tmp_path / "~" / "leases" / "lock").exists()
    start_node(A, state_dir="~/other", **options).stop()
    assert (tmp_path / "home" / "other" / "lock").exists()


FEW_FILES = """
import gc, os, resource, sys
from otpy import NodeError, start_node
from otpy._distribution import zeromq
used = len(os.listdir("/proc/self/fd")) - 1
_, most = resource.getrlimit(resource.RLIMIT_NOFILE)
for free in range(1, zeromq.FREE_FILES + 2):
    resource.setrlimit(resource.RLIMIT_NOFILE, (used + free, most))
    try:
        start_node("a@127.0.0.1", cookie="c" * 30, directory=sys.argv[1]).stop()
        print("started with", free)
    except NodeError as error:
        assert "ulimit -n" in str(error), error
gc.collect()
resource.setrlimit(resource.RLIMIT_NOFILE, (used + 50, most))
assert len(os.listdir("/proc/self/fd")) - 1 == used
"""


@pytest.mark.linux
def test_too_few_files_are_an_error_and_no_end_of_the_program(tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", FEW_FILES, str(tmp_path)], capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == "started with 24\nstarted with 25\n"


def test_a_lack_of_files_in_a_later_step_is_an_error_of_the_node(tmp_path, monkeypatch):
    def fail(_):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(_lease_store.Directory, "take", fail)
    with pytest.raises(NodeError, match="ulimit -n"):
        start_node(A, cookie=COOKIE, directory=tmp_path, state_dir=tmp_path / "leases")


@pytest.mark.parametrize("step", ["first check", "leases"])
def test_a_limit_of_the_whole_system_gets_no_advice_to_use_ulimit(tmp_path, monkeypatch, step):
    def fail(*_):
        raise OSError(errno.ENFILE, "Too many open files in system")

    def open_file(path, *args, real=os.open, **options):
        return fail() if path == os.devnull else real(path, *args, **options)

    if step == "leases":
        monkeypatch.setattr(_lease_store.Directory, "take", fail)
    else:
        monkeypatch.setattr(os, "open", open_file)
    with pytest.raises(NodeError, match=r"raise the system's limit of open files$"):
        start_node(A, cookie=COOKIE, directory=tmp_path, state_dir=tmp_path / "leases")


def test_a_lack_of_threads_is_an_error_of_the_node(tmp_path, monkeypatch):
    start = threading.Thread.start
    for number in range(1, 20):
        with monkeypatch.context() as patch:
            failing = Failing(start, number)
            patch.setattr(threading.Thread, "start", failing)
            try:
                node = start_node(A, cookie=COOKIE, directory=tmp_path)
            except NodeError as error:
                assert "cannot start" in str(error)  # noqa: PT017 - one of them succeeds
                continue
        node.stop()
        break
    assert number > 3


def test_the_garbage_collector_finds_nothing_to_wait_for(tmp_path, monkeypatch):
    def fail(*_):
        raise KeyboardInterrupt

    before = open_contexts()
    monkeypatch.setattr(Mesh, "start", fail)
    with pytest.raises(KeyboardInterrupt):
        start_node(A, cookie=COOKIE, directory=tmp_path)
    assert open_contexts() <= before
