"""ELEC lines that hold for every way to elect, with ``BeamGlobal`` and two otpy nodes."""

import pytest

from otpy import node
from otpy.beam import Atom
from otpy.election import BeamGlobal
from tests.beam.nodes import needs_elixir, python
from tests.election.fixtures import leader_class, log, start
from tests.election.leader_suite import (
    test_elec_01_every_election_calls_the_same_callbacks,
    test_elec_05_an_exception_in_elected_restarts_a_candidate,
    test_elec_06_losing_an_election_ends_nothing,
    test_elec_07_who_resigns_goes_to_the_end_of_the_queue,
)

pytestmark = needs_elixir
__all__ = [
    "leader_class",
    "log",
    "start",
    "test_elec_01_every_election_calls_the_same_callbacks",
    "test_elec_05_an_exception_in_elected_restarts_a_candidate",
    "test_elec_06_losing_an_election_ends_nothing",
    "test_elec_07_who_resigns_goes_to_the_end_of_the_queue",
]


@pytest.fixture
def election():
    return BeamGlobal(Atom("job"))


@pytest.fixture
def nodes(epmd, elixir, tmp_path):
    """Two otpy nodes that are connected with an Elixir node."""
    with python(epmd, "a") as a, python(epmd, "b") as b:
        for one in (a, b):
            with one.attached():
                assert node.connect(elixir.name)
        yield a, b
