"""A server does not ignore an unknown argument, whichever side runs the release."""

import pytest

from tests.across.released.members import ask_all
from tests.helpers.releases import LATEST

REFUSED = "takes no argument 'dry_run'"


@pytest.fixture(scope="module")
def pair(start_members):
    members = start_members()(old=LATEST, new="current")
    ask_all(members, "sees", [member.name for member in members])
    ask_all(members, "mixed_arguments:start")
    return members


def sell(caller, name, server, **arguments):
    return caller.ask("mixed_arguments:sell", name, server.name, arguments)


@pytest.mark.parametrize("order", [1, -1], ids=["a released server", "a released caller"])
def test_a_server_refuses_an_unknown_argument_unless_that_is_the_default(pair, order):
    server, caller = pair[::order]
    assert REFUSED in sell(caller, "before", server, dry_run=True)
    assert sell(caller, "before", server, dry_run=False, note="by mail") == 1
    assert sell(caller, "before", server) == 2
    assert sell(caller, "after", server, dry_run=True) == "dry"


def test_the_ids_of_saved_requests_with_optional_arguments_stay_the_same(pair):
    old, new = (member.ask("mixed_arguments:sources_of_derived_ids") for member in pair)
    assert new == old
