"""A value whose own code leaves by ``sys.exit()`` where it is read spoils itself only."""

from dataclasses import dataclass
from typing import Any

import pytest

from otpy import At, Down, GroupJoin, gen_server, global_, pg, process
from otpy.testing import eventually
from tests.helpers.nodes import Cluster, cluster

__all__ = ["cluster"]


@dataclass(frozen=True)
class Row:
    """Has the hash of all others, so that a set compares them."""

    number: int

    def __hash__(self) -> int:
        return 7

    def __eq__(self, other: object) -> bool:
        return self is other


def leave(*_: Any) -> Any:
    raise SystemExit("the row is not bound to a session")


@pytest.fixture
def rows(monkeypatch: pytest.MonkeyPatch) -> frozenset[Row]:
    """A set that was made, and cannot be made again."""
    found = frozenset([Row(1), Row(2)])
    monkeypatch.setattr(Row, "__eq__", leave)
    return found


def test_a_message_and_a_reason(cluster: Cluster, rows: frozenset[Row]) -> None:
    a, b = cluster.start("ab").nodes.values()
    with a.attached():
        pid = process.spawn(process.receive, str, green=True)
    with b.attached() as me:
        ref = process.monitor(pid)
        eventually(lambda: a.procs[pid].monitored_by)
        with a.attached():
            process.send(me, rows)
            process.send(me, "next")
            process.exit(pid, rows)
        assert process.receive(str, timeout=5) == "next"
        down = process.receive(Down, timeout=5)
        assert (down.ref, down.reason[0]) == (ref, "unreadable")


def test_the_name_of_a_group(cluster: Cluster, rows: frozenset[Row]) -> None:
    a, b = cluster.start("ab").nodes.values()
    with b.attached():
        scope = pg.start_link()
        pg.monitor_scope()
        with a.attached():
            member = process.spawn(process.receive, str)
            pg.start_link()
            pg.join("first", member)
        assert process.receive(GroupJoin, timeout=5).group == "first"
        with a.attached():
            pg.join(rows, member)
            pg.join("next", member)
        assert process.receive(GroupJoin, timeout=5).group == "next"
        assert gen_server.whereis("pg") == scope


def test_the_other_groups_of_a_scope_are_told(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: Any) -> Any:
        raise LookupError("the row is not bound to a session")

    (a,) = cluster.start("a").nodes.values()
    with a.attached() as me:
        pg.start_link()
        for group in (Row(1), Row(2), "other"):
            pg.join(group, me)
        monkeypatch.setattr(Row, "__eq__", fail)
        _, groups = pg.monitor_scope()
        assert groups["other"] == [me]
        assert len(groups) == 2  # the first row, and that


@pytest.mark.parametrize("special", ["__eq__", "__hash__"])
def test_the_resource_of_a_lock(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, special: str
) -> None:
    """It stands in the table of the name server, which every name of the node needs."""

    def fail(*_: Any) -> Any:
        raise LookupError("the row is not bound to a session")

    a, b = cluster.start("ab").nodes.values()
    with a.attached() as me:
        server = gen_server.whereis("global_name_server")
        first = (Row(1), "me")

        def hold() -> None:
            process.send(me, global_.set_lock(first))
            process.receive(str)

        holder = process.spawn(hold)
        assert process.receive(bool, timeout=5)
        assert global_.set_lock((Row(2), "me"))
        monkeypatch.setattr(Row, special, fail)
        process.exit(holder, "kill")
        if special == "__eq__":
            global_.del_lock(first)
        else:
            request = ("lock", first)
            assert gen_server.call(At("global_name_server", b.name), request, 5) == "refused"
        assert global_.register_name("name", me)
        assert gen_server.whereis("global_name_server") == server
