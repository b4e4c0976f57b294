"""The scheduler that renews a node's leases starts no thread, because a start waits for the OS."""

import logging
import threading
import time
from dataclasses import dataclass, field

import pytest

from otpy import GenServer, Global, Ok, Postgres, StoreError, process, supervisor
from otpy._runtime._role import Role
from otpy.election import Memory, in_database, once
from otpy.election._memory import MemoryStore
from otpy.testing import eventually
from tests.election.fixtures import Recording, url_of


class Starts(list):
    """Pairs of names: a thread, and one that it has started. The next ``refusals`` starts fail."""

    refusals = 0


@pytest.fixture
def starts(monkeypatch, caplog):
    made, start = Starts(), threading.Thread.start

    def record(thread):
        starter = threading.current_thread().name
        made.append((starter, thread.name))
        if made.refusals and starter.startswith("otpy-starter"):
            made.refusals -= 1
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", record)
    with caplog.at_level(logging.INFO, "otpy.election"):  # log handlers need a thread too
        yield made
    assert made
    assert not [name for starter, name in made if starter.startswith("otpy-kernel")]


class Worker(GenServer):
    async def init(self, log):
        log.append("started")
        return Ok(log)


def lead(election, count=1):
    """Start children with ``election(number)``, and wait until each of them leads."""
    log = []
    specs = [supervisor.child_spec((Worker, log), id=n, election=election(n)) for n in range(count)]
    tree = supervisor.start_link(specs)
    eventually(lambda: len(log) >= count)
    return tree


def test_a_leader_of_any_store(starts, nodes, leader_class, log, start):
    start(nodes[0], leader_class, "one")
    eventually(lambda: log)


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
@pytest.mark.parametrize("form", [str, lambda url: lambda: url], ids=["url", "function"])
def test_children_in_a_database(starts, node, servers, tmp_path, kind, form):
    url, name = form(url_of(kind, servers, tmp_path)), time.monotonic_ns()
    supervisor.stop(lead(lambda number: in_database(f"{name}-{number}", url), 5))


@pytest.mark.parametrize("form", [str, lambda url: lambda: url], ids=["url", "function"])
def test_elections_on_shared_connections_need_no_thread_each(starts, node, servers, form):
    url, name = form(servers("postgres").url()), time.monotonic_ns()
    supervisor.stop(lead(lambda number: in_database(f"{name}-{number}", url), 50))
    assert len(starts) < 40  # those of the node's pool and of the connections


def test_the_ticks_of_a_global_name(starts, node, servers):
    ticked = threading.Event()

    class Job(Worker, name=Global("job"), every=0.01):
        def handle_tick(self, state):
            ticked.set()

    node.own(Role).database = servers("postgres").url()
    tree = supervisor.start_link([(Job, [])])
    eventually(ticked.is_set)
    supervisor.stop(tree)


def test_a_function_that_runs_once(starts, node, servers):
    log = []
    election = in_database("migration", servers("postgres").url())
    supervisor.stop(supervisor.start_link([once(election, log.append, "ran")]))
    assert log == ["ran"]


@dataclass(frozen=True)
class Failing(Memory):
    """Its first request ends the requester, so that the watcher is replaced too."""

    made: list = field(default_factory=list, compare=False)

    def store(self, candidate, now):
        self.made.append("store")
        if self.made.count("store") == 1:
            eventually(lambda: "watch" in self.made)
            process.exit("broken")
        return super().store(candidate, now)

    def watch(self, candidate, now):
        self.made.append("watch")
        return super().watch(candidate, now)


def test_the_replacements_after_a_failure(starts, node):
    election = Failing("job")
    tree = lead(lambda _: election)
    eventually(lambda: min(map(election.made.count, ("store", "watch"))) >= 2)
    supervisor.stop(tree)


def test_an_election_waits_until_the_system_has_a_thread(starts, node, caplog):
    starts.refusals = 5
    supervisor.stop(lead(lambda _: Memory("job")))
    eventually(lambda: "can't start new thread" in caplog.text)


def test_a_node_stops_while_the_system_has_no_thread(starts, nodes, log, start):
    starts.refusals = float("inf")
    start(nodes[0], type("Job", (Recording,), {"log": log}, election=Memory("job")), "one")
    assert nodes[0].stop(timeout=0.5) == []
    eventually(lambda: "otpy-starter-a@127.0.0.1" not in {t.name for t in threading.enumerate()})


def test_a_function_for_the_url_is_asked_again_after_a_failure(starts, node, tmp_path):
    answers = [f"sqlite:///{tmp_path}/shop.db", StoreError("the vault is away")]

    def url():
        if isinstance(answers[-1], Exception):
            raise answers.pop()
        return answers[-1]

    supervisor.stop(lead(lambda _: in_database("job", url)))


@pytest.mark.parametrize("is_mixed_in", [False, True])
def test_a_users_store_has_a_thread_even_in_a_subclass_of_postgres(node, is_mixed_in):
    memory, kinds = Memory("job"), set()

    class Blocking(MemoryStore):
        def acquire(self, session, timeout):
            kinds.add(threading.current_thread() is node.kernel.thread)
            return super().acquire(session, timeout)

    own = {"store": lambda _, *args: Blocking(memory, *args), "watch": lambda *_: None}
    if is_mixed_in:
        kind = type("Own", (type("Mixin", (), own), Postgres), {})
    else:
        kind = type("Own", (Postgres,), own)
    supervisor.stop(lead(lambda _: kind("job", "host=127.0.0.1 port=1")))
    assert kinds == {False}
