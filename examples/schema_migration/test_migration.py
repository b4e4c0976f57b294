"""The migration: its steps, the election, and nodes that are killed or cut off in the middle."""

import logging
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from examples.schema_migration.migration import (
    STEPS,
    Orders,
    connect,
    migrate,
    start_link,
    turns,
)
from otpy import (
    Node,
    Pid,
    StartError,
    election,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy.testing import Cluster, ClusterSimulation, eventually


@pytest.fixture
def file(tmp_path: Path) -> str:
    """A database of version 1, in which 3 pieces were sold for 12 each."""
    made = str(tmp_path / "orders")
    migrate(made, STEPS[:1])
    with closing(connect(made)) as database:
        database.execute("insert into orders (price, amount) values (12, 3)")
    return made


def turnover() -> int:
    return gen_server.call(Orders, Orders.turnover())


def test_each_step_is_made_once_however_often_one_migrates(node: Node, file: str) -> None:
    migrate(file, STEPS[:2])
    migrate(file)
    migrate(file)
    start_link(file)
    assert turnover() == 3600


def test_a_step_that_fails_leaves_nothing_behind_and_what_needs_it_does_not_start(
    node: Node, file: str
) -> None:
    with pytest.raises(sqlite3.OperationalError, match="no such table"):
        migrate(file, (STEPS[0], "update customers set name = ''"))
    with closing(connect(file)) as database:
        assert database.execute("pragma user_version").fetchone() == (1,)
    start_link(file)
    assert turnover() == 3600


def test_a_migration_that_raises_fails_the_start(node: Node, file: str) -> None:
    with closing(connect(file)) as database:
        database.execute("drop table orders")
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match="no such table"):
        start_link(file)
    assert process.whereis(Orders) is None


# Three OS processes.


def gate(file: str) -> Path:
    """Return the file whose presence holds the migration up."""
    return Path(f"{file}.gate")


class Waiting(logging.Handler):
    """Holds a step up inside its transaction, where the step is logged."""

    def __init__(self, file: str) -> None:
        super().__init__()
        self.gate = gate(file)
        self.addFilter(logging.Filter("migration"))

    def emit(self, record: logging.LogRecord) -> None:
        eventually(lambda: not self.gate.exists(), 60.0)


def run(file: str) -> None:
    start_link(file)
    process.sleep(float("inf"))


def begin(file: str) -> None:
    """Start the tree, and do not wait for it."""
    logging.getLogger().addHandler(Waiting(file))
    process.spawn(run, file)


def runs() -> bool:
    """Return whether the server that needs the new schema runs."""
    return process.whereis(Orders) is not None


def up(c: Cluster, names: list[str]) -> bool:
    return all(c.call(name, runs) for name in names)


def started(c: Cluster, version: int) -> list[str]:
    """Return the nodes that have begun with a step."""
    return [name for name in c.nodes for _ in range(c.logs(name).count(f"to version {version}"))]


def waiting(c: Cluster) -> list[str]:
    return [name for name in c.nodes if "follows in" in c.logs(name)]


def test_one_node_migrates_and_all_start(cluster: Callable[..., Cluster], file: str) -> None:
    three = cluster(3)
    for name in three.nodes:
        three.call(name, begin, file)
    three.wait_for(lambda: up(three, three.nodes))
    assert [len(started(three, version)) for version in (1, 2, 3)] == [0, 1, 1]
    assert {three.call(name, turnover) for name in three.nodes} == {3600}


def in_the_middle(three: Cluster, file: str) -> str:
    """Start all; who migrates, and has not committed, while the others wait."""
    gate(file).touch()
    first, *others = three.nodes
    three.call(first, begin, file)
    [migrating] = three.wait_for(lambda: started(three, 2))
    for name in others:
        three.call(name, begin, file)
    three.wait_for(lambda: len(waiting(three)) == 2)
    assert migrating not in waiting(three)
    assert not any(three.call(name, runs) for name in three.nodes)
    return migrating


def test_when_the_one_that_migrates_is_killed_another_makes_its_step_anew(
    cluster: Callable[..., Cluster], file: str
) -> None:
    three = cluster(3)
    killed = in_the_middle(three, file)
    others = [name for name in three.nodes if name != killed]
    three.kill(killed)
    gate(file).unlink()
    three.wait_for(lambda: up(three, others), 30.0)
    first, second = started(three, 2)
    assert {first, second} > {killed}
    assert len(started(three, 3)) == 1
    assert {three.call(name, turnover) for name in others} == {3600}
    three.restart(killed)
    three.call(killed, begin, file)
    three.wait_for(lambda: up(three, [killed]))
    assert len(started(three, 3)) == 1


def test_a_node_that_is_cut_off_from_the_others_keeps_its_turn(
    cluster: Callable[..., Cluster], file: str
) -> None:
    three = cluster(3)
    alone = in_the_middle(three, file)
    others = [name for name in three.nodes if name != alone]
    three.partition({alone}, others)
    assert three.call(others[0], migrating_node, file) == alone
    gate(file).unlink()
    three.wait_for(lambda: up(three, three.nodes))
    assert started(three, 2) == [alone]
    assert len(started(three, 3)) == 1
    assert {three.call(name, turnover) for name in three.nodes} == {3600}


def migrating_node(file: str) -> str | None:
    """Return the node that has its turn."""
    pid = election.leader(turns(file))
    return pid.node if isinstance(pid, Pid) else None


# A simulation.


@pytest.mark.parametrize("seed", range(10))
def test_never_two_migrate_at_a_time_and_the_next_one_begins_when_one_dies(seed: int) -> None:
    log: list[tuple[str, str]] = []

    def work() -> None:
        log.append(("begins", self_pid().node))
        process.sleep(60.0)
        log.append(("ends", self_pid().node))

    def start() -> None:
        supervisor.start_link([election.once(turns("orders"), work)])  # no file is opened

    sim = ClusterSimulation(seed, start=start)
    sim.wait(lambda: bool(log))
    sim.let_pass(30.0)
    (_, first) = log[0]
    sim.kill(first)
    sim.wait(lambda: len(log) == 5, 300.0)
    (_, second), (_, third) = log[1], log[3]
    assert log[1:] == [(what, name) for name in (second, third) for what in ("begins", "ends")]
    assert sorted((first, second, third)) == sorted(sim.names)
    sim.close()
