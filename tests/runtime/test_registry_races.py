"""A process that dies while it registers leaves nothing behind, whichever way it runs."""

import random
import sys
from typing import Any

import pytest

from otpy import (
    AlreadyRegistered,
    Node,
    Pid,
    Via,
    aio,
    gen_server,
    process,
    registry,
    self_pid,
)
from otpy import sys as sys_
from otpy.registry import _server as _registry_server
from otpy.registry._machine import DuplicateEntries, UniqueEntries
from otpy.testing import eventually
from tests.across.conformance.registries import duplicate, keeper, unique
from tests.across.conformance.servers import async_server
from tests.across.conformance.waiting import gone
from tests.runtime.halting import Halt, killed_at_each_instant

KEYS = 8
ROUNDS = 40


def empty(name: str) -> bool:
    """Whether nothing at all is left in the tables."""
    tables = [partition.entries for partition in _registry_server.here(name)[1].partitions]
    assert all(isinstance(table, (UniqueEntries, DuplicateEntries)) for table in tables)
    return not any(held_by(table) for table in tables)


def held_by(table: Any) -> list[Any]:
    """What a table holds."""
    return [*table.table, *table.owned]


@pytest.fixture(params=["unique", "duplicate"])
def name(request: pytest.FixtureRequest, node: Node) -> str:
    """A registry of each kind."""
    return unique() if request.param == "unique" else duplicate()


def test_a_process_killed_at_any_instant_of_its_registration_leaves_nothing(
    node: Node, name: str
) -> None:
    """Its thread goes on after its death has been handled, or holds that up while it writes."""

    def register(halt: Halt) -> None:
        sys.setprofile(halt)
        registry.register(name, "k", 1)

    instant = 0
    for instant in killed_at_each_instant(register, lambda: sys_.get_state(keeper(name))):
        assert registry.count(name) == 0, instant  # the partition has handled the death
    assert instant > 10  # so many times it was halted and killed


class Storm:
    """Processes that register and unregister until they are killed."""

    def __init__(self, names: str, topics: str, boss: Pid) -> None:
        self.names, self.topics, self.boss = names, topics, boss
        self.wrong: list[str] = []

    def step(self, draw: random.Random) -> None:
        me, key = self_pid(), draw.randrange(KEYS)
        registry.register(self.topics, key, me)
        try:
            registry.register(self.names, key, me)
        except AlreadyRegistered:
            pass  # another has it: that is what they race for
        else:
            found = registry.lookup(self.names, key)
            if found != [(me, me)] and process.alive(me):
                self.wrong.append(f"{me!r} registered {key}, and there is {found!r}")
            registry.unregister(self.names, key)
        if draw.random() < 0.5:
            registry.unregister(self.topics, key)
            registry.unregister_match(self.topics, key + 1, me)

    def loop(self, seed: int) -> None:
        draw = random.Random(seed)
        process.send(self.boss, ("runs", self_pid()))
        while True:
            self.step(draw)
            process.sleep(0.0001)  # green ones take turns

    async def later(self, seed: int) -> None:
        draw = random.Random(seed)
        process.send(self.boss, ("runs", self_pid()))
        while True:
            self.step(draw)
            await aio.sleep(0.0001)


def test_a_storm_of_registrations_and_deaths_leaves_nothing(node: Node) -> None:
    names, topics = unique(2), duplicate(2)
    storm = Storm(names, topics, self_pid())
    draw = random.Random(7)

    def start(number: int) -> Pid:
        kind = number % 3
        if kind == 2:
            pid = process.spawn(storm.later, number)
        else:
            pid = process.spawn(storm.loop, number, green=kind == 1)
        process.receive(tuple, where=lambda message: message == ("runs", pid), timeout=10)
        return pid

    alive = [start(number) for number in range(9)]
    for number in range(9, 9 + ROUNDS * 3):
        victim = alive.pop(draw.randrange(len(alive)))
        process.exit(victim, "kill")
        gone(victim)
        for key in range(KEYS):
            found = registry.lookup(names, key) + registry.lookup(topics, key)
            assert victim not in [pid for pid, _ in found]
        alive.append(start(number))
    for pid in alive:
        process.exit(pid, "kill")
        gone(pid)
    assert storm.wrong == []
    eventually(lambda: empty(names) and empty(topics))
    assert (registry.count(names), registry.count(topics)) == (0, 0)
    for name in (names, topics):
        for index in range(2):
            keeper = process.whereis(f"{name}.PIDPartition{index}")
            assert keeper is not None
            info = process.info(keeper, "links")
            assert info == {"links": [process.whereis(name)]}


def test_an_async_server_registers_itself(node: Node) -> None:
    via = Via(registry, (unique(), "async", "value"))
    pid = gen_server.start_link(async_server(), 1, name=via)
    assert registry.lookup("Names", "async") == [(pid, "value")]
    assert gen_server.call(via, "more") == 2
    gen_server.stop(via)
    assert gen_server.whereis(via) is None
    eventually(lambda: empty("Names"))


def test_a_coroutine_starts_a_registry_and_dispatches(node: Node) -> None:
    async def body(boss: Pid) -> None:
        await aio.registry.start_link(keys="duplicate", name="Topics", partitions=2)
        registry.register("Topics", "k", 1)
        seen: list[Any] = []
        await aio.registry.dispatch("Topics", "k", seen.extend, parallel=True)
        process.send(boss, seen == [(self_pid(), 1)] == registry.lookup("Topics", "k"))

    process.spawn(body, self_pid())
    assert process.receive(bool, timeout=10)
