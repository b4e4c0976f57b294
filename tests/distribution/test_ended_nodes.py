"""A mesh reports that a lost node has ended, but not if it may only be out of reach."""

import pytest

from otpy.discovery import Static
from otpy.testing import eventually
from tests.distribution.fakes import FakeNode
from tests.distribution.meshes import Join, meshed
from tests.helpers.sessions import end_session

pytestmark = pytest.mark.usefixtures("both_ways")

A, B = "a@127.0.0.1", "b@127.0.0.1"


@pytest.fixture(params=["directory", "static"])
def two(join: Join, request: pytest.FixtureRequest) -> tuple[FakeNode, FakeNode]:
    """Node b finds node a in the local directory, or has a list with its address."""
    if request.param == "directory":
        a, b = join(A), join(B)
    else:
        a = join(A, discovery=[])
        b = join(B, discovery=[Static([(A, "127.0.0.1", a.router.port)])])
    eventually(lambda: meshed(a, b))
    return a, b


@pytest.mark.parametrize("end", ["crash", "stop"])
def test_a_node_that_was_killed_or_has_stopped_is_reported(
    two: tuple[FakeNode, FakeNode], end: str
) -> None:
    a, b = two
    getattr(a.router, end)()
    eventually(lambda: b.got("ended"))
    assert b.log.index(("down", A)) < b.log.index(("ended", A))


def test_a_node_that_is_only_out_of_reach_is_not_reported(two: tuple[FakeNode, FakeNode]) -> None:
    a, b = two
    assert end_session(b.router, A)
    eventually(lambda: len(b.got("up")) == 2)
    a.router.cut(B)
    eventually(lambda: len(b.got("down")) == 2)
    a.router.heal(B)
    eventually(lambda: len(b.got("up")) == 3)
    assert b.got("ended") == []
