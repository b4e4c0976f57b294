"""Type checkers cannot see into a list of children, so a misspelt key is explained at run time."""

import pytest

from otpy import (
    Agent,
    BadArgument,
    BadChildSpec,
    ClusterReady,
    Cron,
    DynamicSupervisor,
    PartitionSupervisor,
    Presence,
    PubSub,
    TaskSupervisor,
    ets,
    horde,
    registry,
    supervisor,
)


@pytest.mark.parametrize(
    ("child", "wrong", "right"),
    [
        (ClusterReady, "min_node", "min_nodes"),
        (DynamicSupervisor, "max_childs", "max_children"),
        (PartitionSupervisor, "childspec", "child_spec"),
        (Presence, "nmae", "name"),
        (PubSub, "nmae", "name"),
        (TaskSupervisor, "max_restart", "max_restarts"),
        (ets.Table, "key_pos", "keypos"),
        (horde.dynamic_supervisor.DynamicSupervisor, "quorom", "quorum"),
        (horde.registry.Registry, "listener", "listeners"),
        (registry.Registry, "key", "keys"),
    ],
)
def test_the_error_for_an_option_suggests_the_right_key(child, wrong, right):
    with pytest.raises(BadArgument, match=f"'{wrong}' .did you mean '{right}'") as raised:
        supervisor.init([(child, {wrong: "a secret"})])
    assert "secret" not in str(raised.value)


def test_the_error_for_an_option_of_cron_names_only_the_right_key():
    with pytest.raises(BadArgument, match=r"'crontabb'; expected crontab$"):
        supervisor.init([(Cron, {"crontabb": []})])


def test_the_error_for_a_child_specification_suggests_the_right_key():
    with pytest.raises(BadChildSpec, match=r"'restrat' .did you mean 'restart'"):
        supervisor.init([{"id": 1, "start": (print, ()), "restrat": "temporary"}])


@pytest.mark.parametrize("base", [DynamicSupervisor, PartitionSupervisor, TaskSupervisor])
def test_a_subclass_may_take_keys_of_its_own(base):
    class Mine(base):
        pass

    arg = {"name": "mine", "child_spec": Agent, "colour": "red"}
    assert supervisor.child_spec((Mine, arg)).start[1] == (arg,)
