"""A worker outlives each failure of its node and its tree, reports it, and recovers."""

import asyncio
import secrets
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from otpy import (
    CallExit,
    GenServer,
    Global,
    Ok,
    Reply,
    aio,
    asgi,
    cron,
    election,
    gen_server,
    horde,
    pg,
    process,
    pubsub,
    supervisor,
)
from otpy._distribution._listing import NoDatabase
from otpy._distribution.transport import NoNetlink
from otpy._runtime._default import set_default_node
from otpy.cron import Cron
from otpy.testing import eventually
from otpy.wsgi._tree import Host, Plan

WAIT = 60.0


class Prices(GenServer, name="prices"):
    def init(self, connect):
        if connect:
            connect()
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply("lamp")


class Saver(GenServer):
    def init(self, saved):
        process.flag(trap_exit=True)
        return Ok(saved)

    def terminate(self, reason, saved):
        saved.set()


class Stock(GenServer, name=Global("stock")):
    pass


@pytest.fixture
def boot():
    with ExitStack() as stack:
        stack.callback(set_default_node, None)

        def start(children, node=None, start_wait=WAIT):
            host = Host(Plan(children, node, start_wait, 10 * WAIT))
            stack.callback(host.stop)
            host.start()
            host.wait()
            return host

        yield start


@pytest.fixture
def answers(boot):
    """Return an event that stands for a silent database."""
    yield (event := threading.Event())
    event.set()


@pytest.fixture
def in_cluster(tmp_path):
    return asgi.worker_node("web", cookie=secrets.token_hex(), directory=tmp_path / "nodes")


def problems(host):
    return {one["kind"]: one["text"] for one in host.node(grace=0).problems.current()}


def view(host):
    return host.node().run(gen_server.call, "prices", "get", WAIT)


def recovers(host):
    eventually(lambda: host.node().names.whereis("prices") and not problems(host), WAIT)
    assert view(host) == "lamp"


def no_cookie():
    raise PermissionError("no home")


@pytest.mark.parametrize("place", ["init", "function"])
@pytest.mark.parametrize("error", [ConnectionError, SystemExit])
def test_a_failed_start_is_reported_and_repeated(boot, answers, place, error):
    def connect():
        if not answers.is_set():
            raise error("the database is down")
        return [Prices]

    host = boot([(Prices, connect)] if place == "init" else connect)
    assert "the database is down" in problems(host)["worker_tree"]
    with pytest.raises(CallExit):
        view(host)
    with pytest.raises(CallExit, match="tree of this worker cannot start"):
        host.node().run(gen_server.call, "later", "get")
    answers.set()
    recovers(host)


def test_a_start_that_hangs_costs_a_view_only_its_timeout(boot, answers):
    host = boot([(Prices, answers.wait)], start_wait=0)
    eventually(lambda: host.node().names.whereis("prices") and problems(host), WAIT)
    for name, why in (("prices", "timeout"), ("later", "still starting")):
        with pytest.raises(CallExit, match=why):
            host.node().run(gen_server.call, name, "get", 0.05)
    answers.set()
    recovers(host)


@pytest.mark.parametrize(
    "use",
    [
        lambda: gen_server.call("prices", "get", WAIT),
        lambda: asyncio.run(aio.call("prices", "get", WAIT)),
        lambda: process.whereis("prices"),
    ],
)
def test_a_view_that_uses_otpy_waits_for_a_slow_start(boot, answers, monkeypatch, use):
    host = boot(lambda: answers.wait() and [Prices], start_wait=0)
    eventually(lambda: problems(host), WAIT)
    wait = host._tried.wait
    monkeypatch.setattr(host._tried, "wait", lambda seconds: answers.set() or wait(seconds))
    with ThreadPoolExecutor(1) as views:
        views.submit(cron.find, ledger=cron.MemoryLedger()).result()
        assert not answers.is_set()
        assert views.submit(use).result()


def test_a_tree_that_exceeds_its_restart_limit_is_started_again(boot, caplog):
    class Strict(supervisor.Supervisor):
        def init(self, arg):
            return supervisor.init([Prices], strategy="one_for_one", max_restarts=0)

    host = boot(Strict)
    host.node().run(gen_server.stop, "prices")
    eventually(lambda: "has ended, and is started again" in caplog.text, WAIT)
    recovers(host)


def test_a_node_that_has_stopped_is_replaced(boot):
    host = boot([Prices])
    host.node().stop()
    recovers(host)


def test_a_stop_kills_a_child_that_hangs_in_init_and_lets_the_others_save(boot, answers):
    saved = threading.Event()
    host = boot([(Saver, saved), (Prices, answers.wait)], start_wait=0)
    eventually(lambda: host.node().names.whereis("prices"), WAIT)
    host.stop()
    assert saved.is_set()
    assert host.node().state == "stopped"


@pytest.mark.parametrize("hangs", [False, True])
def test_a_stop_does_not_wait_for_children_that_never_come(boot, answers, hangs):
    host = boot(answers.wait if hangs else sys.exit, start_wait=0)
    eventually(lambda: problems(host), WAIT)
    host.stop()
    assert host.node().state == "stopped"


def test_a_stop_lets_a_migration_finish(boot, in_cluster):
    steps = []

    def migrate():
        steps.append("begun")
        process.sleep(2.5)  # longer than a stop waits for an ``init``
        steps.append("done")

    host = boot([election.once(Global("migration"), migrate)], in_cluster, 0)
    eventually(lambda: steps, WAIT)
    host.stop()
    assert steps == ["begun", "done"]


@pytest.mark.parametrize("hangs", [False, True])
def test_the_tree_moves_into_the_cluster_when_the_node_opens(boot, answers, in_cluster, hangs):
    def open_node():
        return in_cluster() if answers.wait(None if hangs else 0) else no_cookie()

    host = boot([Prices], open_node, 0 if hangs else WAIT)
    local = host.node(grace=0)
    assert ("still opening" if hangs else "no home") in problems(host)["worker_node"]
    assert ("runs no children" in problems(host)["worker_node"]) is hangs
    answers.set()
    eventually(lambda: host.node().router, WAIT)
    recovers(host)
    assert local.names.whereis("prices") is None


def test_no_tree_starts_until_the_database_of_the_cluster_can_be_used(boot, answers, in_cluster):
    attempts = []

    def open_node():
        attempts.append(None)
        if not answers.is_set():
            raise NoDatabase("wrong password")
        return in_cluster()

    host = boot([Prices], open_node, 0)
    eventually(lambda: len(attempts) > 1, WAIT)
    assert "runs no children: wrong password" in problems(host)["worker_node"]
    assert host._tree is None
    answers.set()
    eventually(host.tree_runs, WAIT)
    recovers(host)


def test_a_node_that_the_sandbox_forbids_is_not_opened_again(boot):
    attempts = []

    def open_node():
        attempts.append(None)
        raise NoNetlink("it needs AF_NETLINK")

    host = boot([Prices], open_node)
    assert host._open() is host.node()  # what the worker does after each pause
    assert len(attempts) == 1
    assert "in no cluster" in problems(host)["worker_node"]
    assert "AF_NETLINK" in problems(host)["worker_node"]
    assert host.tree_runs()


def test_a_view_outlives_the_move_and_the_next_request_is_in_the_cluster(boot, answers, in_cluster):
    def requests():
        me = process.self_pid()
        answers.set()
        eventually(lambda: host.node().router and host.node().names.whereis("prices"), WAIT)
        assert process.self_pid() == me
        host.wait()
        return gen_server.call("prices", "get", WAIT)

    host = boot([Prices], lambda: in_cluster() if answers.is_set() else no_cookie())
    with ThreadPoolExecutor() as thread:
        assert thread.submit(requests).result() == "lamp"


@pytest.mark.parametrize(
    "child",
    [
        Stock,
        pg.child_spec(),
        (pubsub.PubSub, {"name": "news"}),
        (horde.registry.Registry, {"name": "names", "keys": "unique"}),
        (horde.dynamic_supervisor.DynamicSupervisor, {"name": "hosts"}),
        election.once(Global("migration"), print),
    ],
)
def test_a_local_node_refuses_what_each_worker_would_then_have_for_itself(boot, child):
    assert "cluster" in problems(boot([child], no_cookie))["worker_tree"]


def test_local_nodes_with_one_process_id_are_different_holders(boot, tmp_path):
    children = [(Cron, {"crontab": [("@daily", no_cookie)], "ledger": tmp_path / "ledger.db"})]
    hosts = [boot(children, no_cookie) for _ in range(2)]
    assert len({host.node().names.whereis("otpy_cron").node for host in hosts}) == 2
