"""The cost of a command depends neither on the size of the state, nor on timers and monitors."""

import pytest

from otpy import process, ra
from otpy.ra._machines.user_machine import Replicated
from otpy.ra._watches import Watches
from otpy.testing import eventually
from tests.ra.machines import Reasons, value


def counted(monkeypatch, owner, *names):
    """Return a list that gets an item for each call of these methods."""
    calls = []
    for name in names:

        def method(*args, original=getattr(owner, name)):  # noqa: B008
            calls.append(None)
            return original(*args)

        monkeypatch.setattr(owner, name, method)
    return calls


class Stock(ra.Machine):
    def init(self, config):
        return {"nails": 10}

    def apply(self, meta, command, state):
        match command:
            case ("take", what, count):
                if state[what] < count:
                    raise ValueError(f"only {state[what]} {what}")
                state[what] -= count
            case ("take first", what):
                state[what] -= 1
                raise ValueError("too late")
        return state, None


class Promising(Stock):
    raises_before_changes = True


class Pair(ra.Machine):
    def init(self, config):
        return ("nails", 10)

    def apply(self, meta, command, state):
        raise ValueError("refused")


class SlowStock(Stock):
    def apply(self, meta, command, state):
        process.sleep(0.11)  # stands in for a large state
        return super().apply(meta, command, state)


def test_rbet_01_a_failure_builds_the_state_again_on_the_leader_alone(nodes, monkeypatch):
    nodes.run("a", ra.start_cluster, "counter", Stock, nodes.names())
    nodes.add(("take", "nails", 1))
    loads = counted(monkeypatch, Replicated, "_load")
    for command in (("take", "nails", 99), ("take first", "nails")):
        with pytest.raises(ra.CommandFailed):
            nodes.add(command)
    assert [nodes.value(short) for short in "abc"] == [{"nails": 9}] * 3
    assert len(loads) == 2


@pytest.mark.parametrize("machine", [Promising, Pair])
def test_rbet_01_a_promise_or_an_immutable_state_saves_the_rebuild(nodes, monkeypatch, machine):
    nodes.run("a", ra.start_cluster, "counter", machine, nodes.names("a"))
    copies = counted(monkeypatch, Replicated, "_load", "dump")
    with pytest.raises(ra.CommandFailed):
        nodes.add(("take", "nails", 99))
    assert not copies


def test_the_log_names_the_promise_when_a_rebuild_is_slow(nodes, caplog):
    nodes.run("a", ra.start_cluster, "counter", SlowStock, nodes.names("a"))
    nodes.add(("take", "nails", 1))
    with pytest.raises(ra.CommandFailed):
        nodes.add(("take", "nails", 99))
    eventually(lambda: "set raises_before_changes = True in SlowStock" in caplog.text)


def test_a_command_touches_only_the_timers_and_monitors_that_it_names(nodes, monkeypatch):
    nodes.counter("a")
    with nodes["a"].attached():
        ra.start_cluster("reasons", Reasons, nodes.names("a"))
        pids = [process.spawn(process.receive, green=True) for _ in range(100)]
        for pid in pids:
            ra.process_command("reasons", pid)
        ra.process_command("counter", ("effects", [ra.Timer(n, 3600.0) for n in range(100)]))
        for cluster in ("counter", "reasons"):
            ra.consistent_query(cluster, value)
        steps = counted(monkeypatch, Watches, "update_timer", "update_monitor")
        ra.process_command("counter", 1)
        ra.process_command("counter", ("effects", [ra.Timer(5, 0.0)]))
        process.exit(pids[50], "kill")
        eventually(lambda: ra.local_query("counter", value).value == 6)
        eventually(lambda: ra.local_query("reasons", value).value == ["killed"])
        assert len(steps) == 3
