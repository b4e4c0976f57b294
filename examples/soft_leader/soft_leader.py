"""A worker on every node, of which the one with the smallest pid does the work.

Nobody is asked and nothing is locked: each node reads its own view of the group. So each side of a
split has a leader, and just after a change there may be two or none. That suits work which may be
done twice, such as a clean-up. ``docs/leaders.md`` has the stricter ways.
"""

from collections.abc import Callable

from otpy import GenServer, Ok, pg, self_pid

GROUP = "soft leader"
EVERY = 60  # seconds
Work = Callable[[], None]


class SoftLeader(GenServer[Work], every=EVERY):
    def init(self, work: Work) -> Ok[Work]:
        pg.join(GROUP, self_pid())
        return Ok(work)

    def handle_tick(self, work: Work) -> None:
        if min(pg.get_members(GROUP), default=None) == self_pid():
            work()


def children(work: Work) -> list[object]:
    """Start these with "rest_for_one", because a scope that restarts has forgotten its members."""
    return [pg.child_spec(), (SoftLeader, work)]
