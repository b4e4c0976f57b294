"""The steps for elections in Redis."""

from tests.across.upgrading.steps import step
from tests.helpers.waiting import until

CANDIDATE = """
import time
from otpy import Node, Redis

with Node() as node, node.attached():
    store = Redis("job", {url!r}, ttl={ttl}).store({who!r}, time.monotonic)
    answer = store.acquire(None, 60)
    print("answer:", type(answer).__name__)
    if answer.session:
        store.release(answer.session, 60)
"""


@step("redis-waits")
def test_a_new_name_waits_in_redis_and_the_release_waits_with_it(releases, own_server):
    def answers(release, ttl, answer):
        program = CANDIDATE.format(url=server.url, ttl=ttl, who=f"is old: {release.is_old}")
        release.runs(program, prints=f"answer: {answer}")

    (old, new), server = releases, own_server("redis")
    until(lambda: server.ask("INFO")["uptime_in_seconds"] >= 2)
    answers(old, 1, "Acquired")
    answers(new, 600, "Acquired")
    server.ask("FLUSHDB")
    answers(new, 600, "Delayed")
    answers(old, 1, "Delayed")
    server.let_pass("job", 600)
    answers(old, 1, "Acquired")
