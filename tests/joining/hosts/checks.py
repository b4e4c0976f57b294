"""What the tests ask about a cluster."""

import json

from tests.helpers.waiting import until
from tests.joining.hosts.network import PATIENCE

GAVE_UP = "the start goes on after"
# With this option a node that waits for the wrong peer does not start, so no test measures a time.
NEVER_GIVE_UP = "--sync-nodes-timeout=3600"
LS = ("ls", "--json", f"--timeout={PATIENCE // 2}")


def formed(*programs, nodes=None):
    """Wait until the programs' nodes see each other and no further node. Return their names."""

    def names_if_formed():
        views = {one["name"]: one["sees"] for program in programs for one in program.reports()}
        assert len(views) == (nodes or len(programs)), views
        assert all({name, *seen} == set(views) for name, seen in views.items()), views
        return set(views)

    return until(names_if_formed)


def job_starts(*programs):
    return sum(program.log.count("the job starts") for program in programs)


def shown_by(command, exit_code=0):
    """Return the names of the nodes that have answered ``LS``."""
    assert command.wait() == exit_code, command.log
    (answer,) = [line for line in command.log.splitlines() if line.startswith("{")]
    return {item["node"] for item in json.loads(answer)["items"]}


def address_in(name):
    return name.partition("@")[2].strip("[]")
