"""ELEC lines that hold for every way to elect, with ``BeamGlobal`` and two otpy nodes."""

import pytest

from otpy import LocalDirectory, node
from otpy.beam import Atom
from otpy.election import BeamGlobal
from otpy.testing import eventually
from tests.beam.nodes import python
from tests.election.fixtures import leader_class, log, start
from tests.election.leader_suite import (
    test_elec_01_every_election_calls_the_same_callbacks,
    test_elec_05_an_exception_in_elected_restarts_a_candidate,
    test_elec_06_losing_an_election_ends_nothing,
    test_elec_07_who_resigns_goes_to_the_end_of_the_queue,
    test_every_request_is_handled_once_and_by_a_leader,
)

__all__ = [
    "leader_class",
    "log",
    "start",
    "test_elec_01_every_election_calls_the_same_callbacks",
    "test_elec_05_an_exception_in_elected_restarts_a_candidate",
    "test_elec_06_losing_an_election_ends_nothing",
    "test_elec_07_who_resigns_goes_to_the_end_of_the_queue",
    "test_every_request_is_handled_once_and_by_a_leader",
]


@pytest.fixture
def election():
    return BeamGlobal(Atom("job"))


@pytest.fixture
def nodes(epmd, elixir, tmp_path):
    """Two otpy nodes that are connected with each other and with an Elixir node."""
    mesh = {"discovery": [LocalDirectory(tmp_path)]}
    with python(epmd, "a", **mesh) as a, python(epmd, "b", **mesh) as b:
        for one in (a, b):
            with one.attached():
                eventually(lambda: {a.name, b.name} & {*node.list_()})
                assert node.connect(elixir.name)
        yield a, b
