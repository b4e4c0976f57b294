import pytest

from otpy import process
from otpy.testing import eventually
from tests.beam.nodes import STEP_TIMEOUT, Elixir, Epmd, python


@pytest.fixture(scope="session")
def epmd():
    server = Epmd()
    yield server
    server.stop()


@pytest.fixture(scope="session")
def one_elixir(epmd, tmp_path_factory):
    """One Elixir node for all tests that leave it as they found it."""
    node = Elixir(epmd, "ex", tmp_path_factory.mktemp("ex"))
    yield node
    node.stop()


@pytest.fixture
def elixir(one_elixir):
    """The Elixir node, once it has noticed the end of the node of the test before."""
    eventually(lambda: one_elixir.run("Node.list(:connected)") == "[]", STEP_TIMEOUT)
    return one_elixir


@pytest.fixture
def node(epmd):
    """An otpy node that is connected with BEAM nodes; the test is one of its processes."""
    with python(epmd) as started, started.attached():
        process.flag(trap_exit=True)
        yield started
