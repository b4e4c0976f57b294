"""A request that kills the node of its receiver does not go on to kill the whole cluster."""

import pytest

from otpy.horde._tasks._machines.schedule import LEASE
from otpy.testing import eventually
from tests.across.drills import fatal_requests
from tests.across.drills.fatal_requests import PATIENT
from tests.across.drills.key_databases import database


@pytest.fixture
def d(drill, tmp_path):
    with database("postgres", tmp_path) as (store, url):
        env = {"STORE": url, "SHARED": "{shared}", "HOST": "{host}"}
        yield drill(fatal_requests.children, env=env, store=store, min_nodes=2, new_names=True)


# Requests to a receiver that the sender's node knows are sent without waiting for each other.
@pytest.mark.parametrize("earlier", [["known"], pytest.param([], marks=pytest.mark.long)])
def test_a_saved_request_pauses_after_it_has_killed_a_node(d, earlier):
    for size in earlier:
        d.call("a", fatal_requests.resize, size, 0, timeout=PATIENT)
    d.call("a", fatal_requests.upload, timeout=PATIENT)
    (answer,) = eventually(lambda: d.records("resized"), PATIENT)
    assert answer.details["sizes"] == [*earlier, "large", "small"]
    fatal, repeat = (one.at for one in d.records("attempt") if one.key == "large")
    assert repeat - fatal > 0.9 * LEASE  # a busy machine can only lengthen the pause


def test_a_call_with_an_id_kills_at_most_two_nodes(d):
    assert d.call("a", fatal_requests.resize, "large", 3, timeout=PATIENT) == "maybe handled"
    assert d.call("a", fatal_requests.resize, "small", 0, timeout=PATIENT) == ["small"]
    assert [one.key for one in d.records("attempt")] == ["large", "large", "small"]
