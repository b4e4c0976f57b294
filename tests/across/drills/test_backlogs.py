"""A leader with a backlog is paused on a real node, while Redis elects its successor."""

from otpy.testing import Cluster
from tests.across.drills import mailers

JOBS = 600


def test_a_paused_leader_begins_no_job_after_its_successor_has(servers, otpy_fork_server):
    url = servers("redis").election("any", 2.0).url
    with Cluster(2, modules=[mailers], forks=otpy_fork_server) as cluster:
        old, new = cluster.nodes
        cluster.call(old, mailers.start, url)
        cluster.wait_for(lambda: cluster.call(old, mailers.read, "leads"))
        cluster.call(new, mailers.start, url)
        cluster.call(old, mailers.feed, JOBS)
        cluster.pause(old)
        succeeded_at = cluster.wait_for(lambda: cluster.call(new, mailers.read, "elected_at"))
        cluster.resume(old)
        jobs = cluster.call(old, mailers.read, "jobs")
        cluster.wait_for(lambda: "as a follower" in cluster.logs(old))
    assert [job for job, _, _ in jobs] == list(range(JOBS))
    assert not jobs[-1][1], "the pause came before the end of the backlog"
    # The pause may have fallen between the beginning of one job and its look at the clock.
    assert len([job for job, leads, at in jobs if leads and at > succeeded_at]) <= 1
