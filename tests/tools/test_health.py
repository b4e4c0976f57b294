"""The sign of life of a program: for probes and for systemd."""

import re
import threading
import time
import urllib.error
import urllib.request

import pytest

from otpy import Node
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy.testing import eventually
from otpy.tools.run.health import Health, serve


class Pipe:
    """Keeps what systemd would hear, with the time of each message."""

    service = True

    def __init__(self, watchdog):
        self.watchdog = watchdog
        self.heard = []
        self.reports = []

    def report(self, what, value):
        self.reports.append((what, value))

    def notify(self, *states):
        self.heard += [(state, time.monotonic()) for state in states]

    def signs(self):
        return [at for state, at in self.heard if state == "WATCHDOG=1"]


@pytest.fixture
def node():
    with Node() as node:
        yield node


@pytest.fixture
def held(node):
    """Hold the node's kernel scheduler until the test ends."""
    release = threading.Event()
    yield lambda: node.kernel.post(None, release.wait)
    release.set()


def test_run_13_signs_of_life_come_at_half_the_time_of_the_watchdog(node):
    pipe = Pipe(watchdog=0.1)
    Health(pipe, 1, interval=0.01).begin(node)  # the scheduler is asked more often than that
    signs = eventually(lambda: pipe.signs()[4:] and pipe.signs())
    assert signs[4] - signs[0] >= 4 * 0.1


def test_run_15_the_probes_are_served_without_a_look_up_of_the_hosts_name(monkeypatch):
    def look_up(*_):
        raise AssertionError("it may take seconds")

    monkeypatch.setattr("socket.getfqdn", look_up)
    server = serve(("127.0.0.1", 0), Health(Pipe(watchdog=None), 1))
    try:
        page = f"http://127.0.0.1:{server.server_address[1]}/livez"
        assert urllib.request.urlopen(page, timeout=60).read() == b"ok\n"
    finally:
        server.shutdown()
        server.server_close()


def test_run_13_the_status_names_all_that_the_node_leads(node):
    node.listings["election"] = lambda own: iter([{"name": "boss"}])
    pipe = Pipe(watchdog=None)
    state = Health(pipe, 1)
    state.begin(node)
    state.ready()
    eventually(lambda: [text for text, _ in pipe.heard if text.endswith("leads: boss")])


def test_run_15_a_program_lives_while_its_node_is_yet_to_start():
    assert Health(Pipe(watchdog=None), 1, silence=0.0).alive() == ""


def test_run_13_and_15_a_scheduler_that_hangs_shows_no_sign_of_life(node, held):
    pipe = Pipe(watchdog=0.01)
    state = Health(pipe, 1, silence=0.2)
    state.begin(node)
    server = serve(("127.0.0.1", 0), state)
    page = f"http://127.0.0.1:{server.server_address[1]}/livez"
    try:
        eventually(pipe.signs)
        held()
        eventually(state.alive)
        with pytest.raises(urllib.error.HTTPError, match="503") as refused:
            urllib.request.urlopen(page, timeout=5)
        assert b"the scheduler has not answered" in refused.value.read()
        failed = time.monotonic()
        eventually(lambda: time.monotonic() > failed + 10 * pipe.watchdog)
        assert not [at for at in pipe.signs() if at > failed]
        assert [what for what, _ in eventually(lambda: pipe.reports)] == ["stuck"]
    finally:
        server.shutdown()
        server.server_close()


def test_a_problem_shows_on_its_own_page_and_in_the_status_but_fails_no_probe(node):
    pipe = Pipe(watchdog=None)
    state = Health(pipe, 1, interval=0.01)
    state.begin(node)
    state.ready()
    problem = Problem(node, logger("otpy.test"), "store", "orders\n")
    server = serve(("127.0.0.1", 0), state)

    def get(page):
        address = f"http://127.0.0.1:{server.server_address[1]}/{page}"
        return urllib.request.urlopen(address, timeout=60).read()

    try:
        problem.report("the row of ann@example.com is locked")
        assert get("livez") == get("readyz") == b"ok\n"
        with pytest.raises(urllib.error.HTTPError, match="503") as refused:
            get("problemz")
        assert re.fullmatch(rb"warning: store of orders\\n, for \d+ s\n", refused.value.read())
        eventually(lambda: pipe.heard[-1][0].endswith("; problems: store"))
        problem.clear()
        assert get("problemz") == b"ok\n"
    finally:
        server.shutdown()
        server.server_close()
