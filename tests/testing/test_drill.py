"""The drill kit: its operations happen, and its witness finds what was planted."""

import os
import socketserver
import threading
import time

import pytest

from otpy import BadArgument, NotHandled, RemoteError, aio, gen_server
from otpy._system.networks import HAS_MANY_LOOPBACKS
from otpy._system.signals import process_exists
from otpy.testing import Drill, DrillFailed, DrillStore, eventually, record, recording
from tests.helpers.waiting import until
from tests.testing import drill_program as shop

ENV = {"SHARED": "{shared}", "DISK": "{disk}", "RELEASE": "{release}"}
LONG = 30.0  # seconds; for a busy machine


def tally_with(drill, mistake):
    d = drill(shop.children, 1, env={**ENV, "MISTAKE": mistake})
    orders = d.clients(shop.order, 2, refusals=[shop.Refused])
    orders.wait(5)
    return orders.count(shop.orders)


def test_an_answered_request_that_was_not_done_is_lost_and_must_be_named(drill):
    tally = tally_with(drill, "loss")
    assert (tally.lost, tally.doubled, tally.failed) == ([shop.VICTIM], [], [])
    with pytest.raises(DrillFailed, match="1 lost, limit 0: 3"):
        tally.check()
    with pytest.raises(DrillFailed, match="neither the log nor otpy ls named the loss"):
        tally.check(lost=1)


def call_nobody(number):
    return number % 2 or gen_server.call("nobody", number, 0.01, wait=True)


async def await_nobody(number):
    return number % 2 or await aio.call("nobody", number, 0.01, wait=True)


def test_the_error_of_a_call_can_be_a_refusal(drill):
    d = drill(shop.children, 1, env={**ENV, "MISTAKE": ""})
    for request in (call_nobody, await_nobody):
        clients = d.clients(request, 1, refusals=[NotHandled])
        clients.wait(3)
        clients.stop()
        assert {one.outcome for one in clients.requests} == {"answered", "refused"}


def test_a_loss_that_the_log_names_can_be_allowed(drill):
    tally = tally_with(drill, "logged loss")
    tally.check(lost=1, named="order 3 is lost")
    with pytest.raises(DrillFailed, match="named with 'order 4' the loss"):
        tally.check(lost=1, named="order 4")


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        ("doubling", "1 done twice, limit 0: 3"),
        ("error", r"1 failed, limit 0: .*number=3.*\(ValueError\) no"),
        ("false refusal", "1 done, although refused or never sent, limit 0: 3"),
    ],
)
def test_a_planted_mistake_is_counted(drill, mistake, text):
    tally = tally_with(drill, mistake)
    assert tally.lost == []
    with pytest.raises(DrillFailed, match=text):
        tally.check()


def test_a_stall_is_measured_and_must_be_named(drill):
    d = drill(shop.children, 1, env=ENV, stall=0.5)
    orders = d.clients(shop.order, 2, timeout=LONG)
    (d.shared / "stalled").touch()
    eventually(lambda: time.monotonic() - orders.last_success() > 1.0, LONG)
    with pytest.raises(DrillFailed, match="0 of 1 requests were answered"):
        orders.wait(timeout=0.0)
    (d.shared / "stalled").unlink()
    d.settle()
    tally = orders.count(shop.orders)
    assert tally.longest_pause > 1.0
    with pytest.raises(DrillFailed, match=r"a pause of .* limit 1.0 s\n.*named a stall of"):
        tally.check(pause=1.0)


def test_the_witness_reads_otpy_ls_during_a_stall(drill):
    d = drill(shop.children, 2, env=ENV, stall=2.0)
    orders = d.clients(shop.order, 1, timeout=LONG)
    d.freeze("a", lambda: eventually(d.notices, LONG))
    d.settle()
    tally = orders.count(shop.orders)
    assert tally.longest_pause > 2.0
    tally.check(named="^a@127.0.0.1 ")


def test_otpy_ls_says_so_while_all_nodes_are_down(drill):
    d = drill(no_children, 1)
    d.stop()
    (problem,) = d.problems()
    assert "no node" in problem


def no_children():
    return []


def test_recorded_work_is_counted(drill):
    d = drill(shop.children, 2, env=ENV)
    jobs = d.watch("job")
    for host, key in [("a", 1), ("a", 2), ("b", 2)]:
        d.call(host, shop.work, key)
    with pytest.raises(RemoteError):
        d.call("a", shop.work, 3, "badly")
    d.call("a", shop.work, None, "nested")
    d.call("a", shop.begin_work, "runs on")
    d.call("b", shop.begin_work, "killed")
    d.kill("b")
    tally = jobs.count([1, 2, 3, 4, "runs on", "killed"])
    assert (tally.succeeded, tally.lost, tally.doubled) == (5, [3, 4, "killed"], [2])
    assert [(one.key, one.host, one.error) for one in tally.failed] == [
        (3, "a", "ValueError: no"),
        ("killed", "b", None),
    ]
    assert len(tally.overlaps) == 1


def test_work_that_never_happens_fails_the_check(drill):
    with pytest.raises(DrillFailed, match="nothing has succeeded"):
        drill(shop.children, 1).watch("job").count().check()


def test_records_do_nothing_outside_a_drill(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    record("job", 1)
    with pytest.raises(ZeroDivisionError), recording("job"):
        raise ZeroDivisionError
    assert os.listdir() == []


def test_a_deploy_gives_each_host_other_code_for_the_same_module(drill, tmp_path):
    for number in (1, 2):
        (tmp_path / f"v{number}").mkdir()
        source = f"children = []\ndef version(number=None): return {number}\n"
        (tmp_path / f"v{number}" / "drilled.py").write_text(source)
    d = drill("drilled:children", releases=[tmp_path / "v1", tmp_path / "v2"])
    clients, seen = d.clients("drilled:version"), []

    def look():
        seen.append([d.call(host, "drilled:version") for host in d.hosts])

    d.deploy(2, between=look)
    look()
    d.roll_back(between=look)
    look()
    assert seen == [[2, 1, 1], [2, 2, 1], [2, 2, 2], [2, 2, 1], [2, 1, 1], [1, 1, 1]]
    clients.stop()
    assert {one.outcome for one in clients.requests} == {"answered"}
    with pytest.raises(BadArgument, match="release=3; expected 1 to 2"):
        d.deploy(3)


def test_a_release_that_does_not_start_is_restarted_until_it_is_rolled_back(drill):
    d = drill(shop.children, 2, env={**ENV, "BROKEN": "2"})
    orders = d.clients(shop.order)
    d.timeout = 0.0
    with pytest.raises(DrillFailed, match="no tree is up on a"):
        d.deploy(2)
    eventually(lambda: len(d.exits) >= 2, LONG)
    assert "this release does not start" in d.exits[0]
    d.timeout = LONG
    d.roll_back()
    d.settle()
    tally = orders.count(shop.orders)
    tally.check(exits=None)
    with pytest.raises(DrillFailed, match="ended unasked"):
        tally.check()


def test_the_application_is_imported_before_its_node_starts(drill, tmp_path):
    source = "import os, pathlib\nchildren = []\nseen = {}\ndef found(): return seen\n"
    listing = "[*pathlib.Path(os.environ['SHARED']).parent.glob('otpy-nodes-*/*')]"
    (tmp_path / "drilled.py").write_text(source.format(f"len({listing})"))
    d = drill("drilled:children", 1, releases=[tmp_path], env=ENV)
    assert d.call("a", "drilled:found") == 0
    assert [*d.shared.parent.glob("otpy-nodes-*/*")]


def test_a_node_whose_tree_gives_up_exits_and_is_started_again(drill):
    d = drill(shop.children, 1)
    with pytest.raises(RemoteError):
        d.call("a", shop.crash, timeout=LONG)
    eventually(lambda: d.exits, LONG)
    d.settle()
    assert d.exits == ["a@127.0.0.1 exited with 1"]
    assert len({one.pid for one in d.records("started")}) == 2
    assert "the tree has ended by itself" in d.logs("a")


def test_a_node_that_crashes_while_it_stops_is_counted(drill):
    d = drill(shop.children, 1, env={"MISTAKE": "crash at the stop"})
    d.stop()
    assert d.exits == ["a@127.0.0.1 exited with 7"]


def test_a_stop_is_graceful_a_kill_is_not_and_only_a_replaced_host_loses_its_disk(drill):
    d = drill(shop.children, env=ENV)
    assert d.call("a", shop.leave_file) is False
    down = []
    d.restart(during=lambda: down.extend(map(d.pid, d.hosts)))
    d.kill()
    assert down == [None] * 3
    assert [one.details["reason"] for one in d.records("terminated")] == ["shutdown"] * 3
    assert d.call("a", shop.leave_file) is True
    d.replace("a")
    assert d.call("a", shop.leave_file) is False
    assert (len(d.records("started")), d.exits) == (10, [])


@pytest.mark.parametrize("network", ["mesh", "netns"])
def test_a_split_moves_and_holds_for_new_names(drill, network):
    d = drill(shop.children, env=ENV, new_names=True, network=network, net_ticktime=2.0)
    first = [d.node(host) for host in d.hosts]
    turns = iter([("c", "ab"), ("a", "bc")])

    def await_sides(*sides):
        for side in sides:
            for host in side:
                others = sorted(d.node(other) for other in side if other != host)
                until(lambda: d.call(host, shop.peers) == others, LONG)  # noqa: B023

    def cut_off():
        alone, rest = next(turns)
        await_sides(alone, rest)
        d.kill(alone)
        await_sides(alone, rest)

    d.split(["c", "a"], cut_off)
    await_sides("abc")
    assert d.node("b") == first[1]
    assert {d.node("a"), d.node("c")}.isdisjoint(first)
    if network == "mesh" and HAS_MANY_LOOPBACKS:
        assert len({name.partition("@")[2] for name in [*first, d.node("a"), d.node("c")]}) == 5
    # A cut of the mesh may reach the other side as a graceful disconnect, which is no problem.
    killed = d.node("c")
    d.kill("c")
    assert until(lambda: any(killed in line for line in d.problems()), LONG)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True

    def finish_request(self, request, client_address):
        if request.recv(1):
            request.sendall(self.name)


class Store(DrillStore):
    name, port = b"1", 0

    def address(self):
        return "127.0.0.1", self.port

    def start(self):
        self.server = Server(self.address(), None)
        self.server.name, self.port = self.name, self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self):
        self.server.shutdown()
        self.server.server_close()

    def fail_over(self):
        self.stop()
        self.name, self.port = b"2", 0
        self.start()


def test_the_store_restarts_is_slow_is_silent_and_fails_over(drill, request):
    store = Store()
    store.start()
    request.addfinalizer(store.stop)
    d = drill(shop.children, 2, env={"STORE": "{store}"}, store=store)

    def fails():
        with pytest.raises(RemoteError):
            d.call("a", shop.echo, 0)

    def is_slow():
        began = time.monotonic()
        assert d.call("a", shop.echo, 0) == "1"
        assert time.monotonic() - began >= 0.2

    def is_silent_for_a():
        with pytest.raises(TimeoutError):
            d.call("a", shop.echo, 0, timeout=0.3)
        assert d.call("b", shop.echo, 0) == "1"

    d.restart_store(fails)
    d.slow_store(0.1, is_slow)
    d.silence_store(is_silent_for_a, hosts="a")
    d.fail_over_store()
    assert d.call("a", shop.echo, 0) == "2"


def test_a_drill_leaves_no_process_and_no_thread():
    before = set(threading.enumerate())
    with Drill(shop.children, env=ENV) as d:
        d.clients(shop.order)
        pids = [d.pid(host) for host in d.hosts]
    assert [pid for pid in pids if process_exists(pid)] == []
    assert set(threading.enumerate()) <= before


@pytest.mark.parametrize(
    ("tree", "options", "text"),
    [
        ("worker", {}, "expected MODULE:NAME"),
        ("worker:children", {"releases": "v1"}, "expected a list of directories"),
        ("worker:children", {"env": {"URL": "{store}"}}, "there is no store="),
        ("worker:children", {"colour": 1}, "expected one of the options"),
    ],
)
def test_wrong_arguments_are_refused(tree, options, text):
    with pytest.raises(BadArgument, match=text):
        Drill(tree, **options)
