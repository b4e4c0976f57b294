"""A program with ``election.in_database`` goes from a release to this version, and back.

With 0.6, which lacks that function, the program uses the class for its database.
"""

from contextlib import ExitStack

import pytest

from tests.across.released.members import running_with
from tests.election.fixtures import url_of
from tests.helpers.releases import SIXTH, each_release_since, home_of

# It prints who leads at its start, and then its own token. It stops at the end of its input.
CANDIDATE = """
import queue, sys
import otpy
from otpy import election

url, name, who = sys.argv[1:]
if not otpy.__version__.startswith("0.6."):
    leads = election.in_database(name, url, ttl=60)
elif url.startswith("sqlite"):
    from django.conf import settings
    from otpy.django import DatabaseElection

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": url.removeprefix("sqlite:///")}
    settings.configure(DATABASES={"default": database})
    leads = DatabaseElection(name, ttl=60)
else:
    leads = (otpy.MySQL if url.startswith("mysql") else otpy.Postgres)(name, url, ttl=60)
tokens = queue.Queue()

class Job(otpy.Leader, election=leads):
    def elected(self, state, lease):
        tokens.put(lease.token)

with otpy.Node(f"{who}@127.0.0.1") as node, node.attached():
    otpy.gen_server.start(Job, None)
    leader = election.leader(Job, 30)
    print(leader and leader.node, flush=True)
    print(tokens.get(timeout=30), flush=True)
    sys.stdin.read()
"""


@pytest.mark.parametrize("kind", ["sqlite", "postgres", "mariadb"])
@each_release_since(SIXTH)
def test_the_versions_compete_for_one_row(kind, release, servers, tmp_path, tmp_path_factory):
    if (kind, release) == ("sqlite", SIXTH):
        pytest.importorskip("django")
    url = url_of(kind, servers, tmp_path)

    def start(version, who):
        home = home_of(version, tmp_path_factory)
        words = ["-c", CANDIDATE, url, f"job of {release}", who]
        return stack.enter_context(running_with(home, *words, cwd=tmp_path))

    with ExitStack() as stack:
        leader = start(release, "old")
        leader.stdout.readline()
        token = int(leader.stdout.readline())
        for version, who, predecessor in [("current", "new", "old"), (release, "back", "new")]:
            follower = start(version, who)
            assert follower.stdout.readline().strip() == f"{predecessor}@127.0.0.1"
            leader.stdin.close()
            later = int(follower.stdout.readline())
            assert later > token
            leader, token = follower, later
