"""What nodes of any version leave in PostgreSQL for their leaders, on which all must agree.

``write_formats.py`` stores the results of a release, and the tests compare today's with them. Each
function takes an empty database, and ``start(short name, **options)``, which starts a node.
"""

from tests.helpers.waiting import until


def rows_of_ticks(start, url):
    """The rows of several ``Global`` names, in a cluster without a name and in a named one."""
    found = {}
    for name in ("", "shop"):
        member = start(f"a{name}", cluster=url, cluster_name=name)
        found[name] = member.ask("stored_leaders:rows_of_ticks", url)
        member.stop()
    return found


def rows_of_a_bid(start, url):
    """The rows while b bids for one of two elections, whose leader a ignores bids."""

    def rows(count):
        found = a.ask("stored_leaders:rows", url)
        return found if sum(token > 0 for _, _, token in found) == count else None

    a, b = start("a"), start("b")
    a.ask("stored_leaders:stand_twice", url, False)
    until(lambda: rows(2))
    b.ask("stored_leaders:stand_twice", url, True)
    found = until(lambda: rows(3))
    a.kill()
    b.kill()
    return found


def lock_of_job(start, url):
    """The lock that PostgreSQL has granted to the fenced transaction of a cron job."""
    member = start("a")
    lock = member.ask("stored_leaders:lock_of_job", url)
    member.kill()
    return lock
