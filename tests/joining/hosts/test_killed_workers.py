"""Two hosts with two workers each: a kill moves durable servers at once, and a firewall does not.

With ``-s``, the long forms print the longest call after each kill.
"""

import re
import time
from itertools import count

import pytest

from tests.helpers.waiting import until
from tests.joining.hosts.checks import formed
from tests.joining.hosts.network import NFT

pytestmark = pytest.mark.linux
ROUND = 40  # calls in which a worker reaches each server once


class Workers:
    def __init__(self, network, database):
        self.url = database.url_of()
        self.hosts = network.hosts(2)
        self.names = (f"--name=web{number}" for number in count())
        self.running = []
        self.killed = []
        self.start(*self.hosts, *self.hosts)

    def start(self, *hosts):
        for host in hosts:
            self.running.append(
                host.service(self.url, next(self.names), children="callers:children")
            )
        formed(*self.running)
        for worker in self.running:
            (worker.folder / "go").touch()
        self.await_round()

    def kill_oldest(self, has_child):
        worker = self.running.pop(0)
        if has_child:
            (worker.folder / "fork").touch()
            until(lambda: not (worker.folder / "fork").exists())
        (report,) = worker.folder.glob("*.json")
        worker.host.start("sh", "-c", f"kill -9 {report.stem}").output()
        worker.wait()
        self.killed.append(worker)

    def found(self, pattern):
        return [x for one in self.killed + self.running for x in re.findall(pattern, one.log)]

    def await_round(self):
        goals = {one: one.log.count("ticket ") + ROUND for one in self.running}
        until(lambda: all(one.log.count("ticket ") > goal for one, goal in goals.items()))

    def check_tickets(self):
        tickets = self.found(r"ticket (\S+) after")
        assert len(tickets) == len(set(tickets))
        assert not self.found("Traceback|outside this cluster")


@pytest.fixture
def workers(network, database):
    return Workers(network, database)


@pytest.mark.parametrize(
    ("kills", "has_child"),
    [
        (1, False),
        pytest.param(10, False, marks=pytest.mark.long),
        pytest.param(10, True, marks=pytest.mark.long),
    ],
)
def test_all_workers_learn_of_a_kill_and_serve_its_keys(workers, kills, has_child):
    longest = []
    for number in range(kills):
        if number:
            workers.start(workers.killed[-1].host)
        name = workers.running[0].name
        marks = {one: len(one.log) for one in workers.running[1:]}
        workers.kill_oldest(has_child)
        for worker in workers.running:
            worker.await_log(f"the OS process of {name} has ended")
        workers.await_round()
        logs = "".join(one.log[mark:] for one, mark in marks.items())
        longest.append(max(map(float, re.findall(r"ticket \S+ after (\S+) s", logs))))
    workers.check_tickets()
    print(f"the longest call after each kill, in seconds: {sorted(longest)}")


def reject(workers, database, seconds):
    """Reset all connections between the workers, also within a host, and refuse new ones."""
    address = database.host.address
    rule = f"ip saddr != {address} tcp flags & rst == 0 reject with tcp reset"
    downs = len(workers.found("is down"))
    for host in workers.hosts:
        host.add_rule("filter", "input", rule)
    ends = time.monotonic() + seconds
    until(lambda: time.monotonic() > ends and len(workers.found("is down")) > downs)
    for host in workers.hosts:
        host.configure(NFT, "flush ruleset")
    formed(*workers.running)
    workers.await_round()


def test_a_firewall_is_not_taken_for_a_kill(nftables, workers, database):
    reject(workers, database, 1.0)
    assert not workers.found("the OS process of")


@pytest.mark.long
def test_no_server_moves_in_twenty_short_rejections(nftables, workers, database):
    before = len(workers.found(r"server \d+ starts"))
    for _ in range(20):
        reject(workers, database, 2.0)
    workers.check_tickets()
    assert len(workers.found(r"server \d+ starts")) == before
