"""The matrix has every behaviour, kind of process and election of otpy, and every pair of them."""

import importlib
import itertools
import pkgutil
import sys

import pytest

import otpy
from otpy._behaviours._callback_module import ChildClass
from otpy._runtime.process_state import Process
from otpy.election import StoreElection
from tests.across.exactly_one.cells import (
    AXES,
    CHILDREN,
    ELECTIONS,
    all_cells,
    pairs_of,
    pairwise,
    refusal,
)

# What the matrix does not run itself: the value that stands for it, and the reason.
OTHER_CHILDREN = {
    "Leader": ("leader", "it is a way to become the one, so it is on that axis"),
    "Cron": ("server", "it runs on every node, and its ledger decides who runs a job"),
    "Presence": ("server", "it is a GenServer that runs on every node"),
    "PubSub": ("server", "it starts a GenServer that runs on every node"),
    "Registry": ("supervisor", "it is a Supervisor whose children run no code of the user"),
}
NEEDS_SERVER = ("store", "it needs a server, and has the same elector as the store in memory")
OTHER_ELECTIONS = {
    **dict.fromkeys(("Consul", "Etcd", "KubernetesLease", "MySQL", "Redis"), NEEDS_SERVER),
    **dict.fromkeys(("Postgres", "PostgresElection", "DatabaseElection"), NEEDS_SERVER),
    "SqliteElection": ("store", "it needs a file, and has the same elector as the store in memory"),
    "Sqlite": ("store", "it passes its requests to an SqliteElection"),
    "Database": ("store", "it passes its requests to the election of a database"),
    "Spread": ("store", "it has the election of a database, and only asks leaders to resign"),
    "SpreadElection": NEEDS_SERVER,
    "TickElection": NEEDS_SERVER,
    "StandIn": ("store", "it is the store in memory"),
    "Replaceable": ("store", "it is an abstract base of stores"),
    "ServerElection": ("store", "it is an abstract base of stores"),
    "BeamGlobal": ("global", "it needs Erlang, and is a name without a quorum too"),
}
OTHER_KINDS = {
    "kernel": ("green", "it is a green process on the scheduler of otpy's own servers"),
    "cluster": ("green", "it is a green process on the scheduler of the cluster's servers"),
    "asker": ("thread", "it takes one reply for a thread of Pykka, and is never a child"),
}
VALUES = [*itertools.chain(*AXES.values())]


@pytest.fixture(scope="module")
def modules():
    """All modules of otpy, so that each of its classes exists."""
    names = [one.name for one in pkgutil.walk_packages(otpy.__path__, "otpy.")]
    return [otpy, *(importlib.import_module(name) for name in names if "__main__" not in name)]


def subclasses(base):
    for one in base.__subclasses__():
        if one.__module__.startswith("otpy.") and one.__name__ in vars(sys.modules[one.__module__]):
            yield one
            yield from subclasses(one)


def test_each_public_kind_of_child_is_in_the_matrix_or_has_a_stand_in(modules):
    public = [module for module in modules if "._" not in module.__name__]
    exported = {id(getattr(one, name)) for one in public for name in getattr(one, "__all__", ())}
    found = {one for one in subclasses(ChildClass) if id(one) in exported}
    assert sorted(one.__name__ for one in found - {*CHILDREN.values()}) == sorted(OTHER_CHILDREN)


def test_each_election_is_in_the_matrix_or_has_a_stand_in(modules):
    found = {*subclasses(StoreElection)} - {*ELECTIONS.values()}
    assert sorted({one.__name__ for one in found}) == sorted(OTHER_ELECTIONS)


def test_each_kind_of_process_is_in_the_matrix_or_has_a_stand_in(modules):
    kinds = {getattr(one, "kind", None) for one in subclasses(Process)}
    with otpy.Node("kinds@nohost") as node:
        found = {kind for kind in kinds if isinstance(kind, str)} | {*node.schedulers}
    assert found == {*AXES["runs_as"], *OTHER_KINDS}


def test_each_stand_in_is_a_value_of_the_matrix():
    for value, reason in (OTHER_CHILDREN | OTHER_ELECTIONS | OTHER_KINDS).values():
        assert value in VALUES, reason


def test_each_value_is_on_one_axis_and_runs_in_some_cell():
    running = {value for cell in all_cells() if not refusal(cell) for value in cell}
    assert sorted(running) == sorted(VALUES)


@pytest.mark.full_run
@pytest.mark.parametrize("with_refused", [False, True])
def test_a_usual_run_has_every_pair_of_values(with_refused):
    def pairs(cells):
        counted = (cell for cell in cells if with_refused or not refusal(cell))
        return {pair for cell in counted for pair in pairs_of(cell)}

    assert pairs(pairwise()) == pairs(all_cells())
