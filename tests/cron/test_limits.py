"""A function runs ten times at once on a node. Its other slots wait, and none of them is lost."""
# ruff: noqa: F811 - fixtures

from collections import Counter
from functools import partial

import pytest

from otpy import BadArgument, aio, process
from otpy._runtime._current import current
from otpy.cron import Entry, MemoryLedger
from otpy.cron._limits import Limits
from otpy.cron._options import read_entries
from otpy.cron._survey import PAGE
from tests.cron.distance import distance, longest_pause  # noqa: F401 - pytest finds it here
from tests.cron.virtual import MINUTE, Ran, World
from tests.helpers.work import counted

pytestmark = pytest.mark.usefixtures("quiet_log")
DAILY = "40 0 0 * * *"  # ten seconds after a world has begun
A, B = "a@sim", "b@sim"


class Digests:
    """Jobs that note how many of them run at once on each node."""

    def __init__(self, seconds=2.0):
        self.seconds = seconds
        self.running, self.most, self.sent = Counter(), Counter(), []

    def begin(self):
        node = current().node.name
        self.running[node] += 1
        self.most[node] = max(self.most[node], self.running[node])

    def end(self, tenant):
        self.running[current().node.name] -= 1
        self.sent.append(tenant)

    def send(self, tenant):
        self.begin()
        process.sleep(self.seconds)
        self.end(tenant)

    async def send_async(self, tenant):
        self.begin()
        await aio.sleep(self.seconds)
        self.end(tenant)


def crontab(job, tenants, **options):
    return [(DAILY, partial(job, n), {"name": f"tenant {n}", **options}) for n in tenants]


def store(world, tenants, **options):
    entries = [
        {"name": f"tenant {n}", "job": "digest", "expression": DAILY, "args": [n], **options}
        for n in tenants
    ]
    world.ask("add_many", entries, ledger=world.ledger)


@pytest.mark.parametrize("method", ["send", "send_async"])
def test_the_entries_of_a_function_share_ten_places_on_each_node(method):
    digests, world = Digests(), World()
    job = getattr(digests, method)
    store(world, range(20))
    entries = crontab(job, range(20, 40)) + crontab(job, range(40, 60), queue="unlisted")
    for node in (A, B):
        world.start(entries, node, jobs={"digest": job})
    world.let_pass(20.0)
    assert (digests.most, sorted(digests.sent)) == ({A: 10, B: 10}, [*range(60)])


def test_a_listed_queue_has_only_its_own_limit():
    digests, world = Digests(), World()
    world.start(crontab(digests.send, range(40)), queues={"default": 30})
    world.let_pass(20.0)
    assert (digests.most[A], len(digests.sent)) == (30, 40)


def test_functions_take_turns_for_the_hundred_places_of_their_queue():
    digests, world, entries = Digests(), World(), []
    for kind in range(12):
        job = eval("lambda tenant: digests.send(tenant)", {"digests": digests})
        entries += crontab(job, [(kind, n) for n in range(30)])
    world.start(entries)
    world.let_pass(15.0)
    assert (digests.most[A], len({kind for kind, _ in digests.sent})) == (100, 12)


def test_two_crons_of_a_node_share_the_places_and_both_get_some(distance):
    digests, world = Digests(), World()
    world.start(crontab(digests.send, range(100)))
    world.start(crontab(digests.send, range(100, 103)), name="other", ledger=MemoryLedger())
    world.let_pass(24.0)
    assert {100, 101, 102} < {*digests.sent}
    world.let_pass(MINUTE)
    assert (digests.most[A], sorted(digests.sent)) == (10, [*range(103)])
    assert {row.attempt for row in world.ask("runs", cron="other")} == {1}


def test_crons_that_wait_never_make_the_room_of_another_negative(node):
    entry = Entry(DAILY, print, name="print")
    members = [Limits({}) for _ in range(3)]
    busy, *others = members
    for one in members:
        limits = one.add(entry).limits
    while busy.take(limits):
        pass
    for one in others:
        one.awaited = limits
    assert [one.room()[limits[-1]] for one in members] == [0, 0, 0]  # it becomes a LIMIT in SQL


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_slots_wait_beyond_their_grace_and_through_a_restart(end):
    digests, world = Digests(), World()
    store(world, range(1100), catch_up="skip", grace=5, promise="at_least_once")
    world.start([], jobs={"digest": digests.send})
    world.let_pass(19.0)
    getattr(world, end)()
    digests.seconds = 0.0
    world.let_pass(10 * MINUTE)
    world.start([], B, jobs={"digest": digests.send})
    world.let_pass(30.0)
    assert (sorted(digests.sent), world.noted("skipped")) == ([*range(1100)], [])


def test_a_kill_loses_only_the_runs_that_have_begun():
    digests, world = Digests(), World()
    store(world, range(PAGE + 100))
    for node in (A, B):
        world.start([], node, jobs={"digest": digests.send})
    world.let_pass(13.0)
    world.kill(A)
    digests.seconds = 0.0
    world.let_pass(MINUTE)
    assert len(world.noted("interrupted")) == 10
    assert len(digests.sent) == len({*digests.sent}) == PAGE + 90


def test_max_lateness_and_overlap_skip_a_waiting_slot():
    digests, world = Digests(25.0), World()
    late = crontab(digests.send, ["late"], max_lateness=5)
    often = ("45,50 0 0 * * *", partial(digests.send, "often"), {"name": "often"})
    world.start([*crontab(digests.send, range(10)), *late, often])
    world.let_pass(2 * MINUTE)
    assert [reason for _, reason in world.noted("skipped")] == [
        "2026-01-01T00:00:45Z was waiting",
        "it was later than max_lateness",
    ]
    assert digests.sent[10:] == ["often"]


def test_other_functions_run_on_time_beside_a_long_line():
    digests, steady, asked, world = Digests(MINUTE), Ran(), Ran(), World()
    store(world, range(2 * PAGE))
    others = [("* * * * * *", steady), ("0 0 1 1 *", lambda slot: asked(slot), {"name": "z"})]
    world.start(others, jobs={"digest": digests.send})
    world.let_pass(13.0)
    world.ask("run_now", "z", node=B, ledger=world.ledger)
    world.let_pass(1.5)
    assert len(asked.runs) == 1
    assert longest_pause(steady) < 1.5


def test_a_function_whose_runs_hang_is_reported():
    digests, world = Digests(3 * MINUTE), World()
    world.start(crontab(digests.send, range(11)))
    world.let_pass(MINUTE)
    assert not world.problems()
    world.let_pass(MINUTE)
    assert "Digests.send has reached its limit" in world.problems()["cron_queue_full"]
    world.let_pass(2 * MINUTE)
    assert not world.problems()


def test_a_run_costs_no_more_behind_a_longer_line(distance):
    def cost(tenants):
        digests, world = Digests(), World()
        store(world, range(tenants))
        world.start([], jobs={"digest": digests.send})
        world.let_pass(20.0)
        distance.steps = 0
        with counted() as work:
            world.let_pass(10.0)
        return work.steps, distance.steps

    for short, long in zip(cost(2 * PAGE), cost(6 * PAGE), strict=True):
        assert long < 1.5 * short


@pytest.mark.every_case
@pytest.mark.parametrize("listed", ["reprots", "report", "Reports", "reportss"])
def test_a_misspelt_queue_is_refused(listed):
    queue = {"queue": "reports"}
    for jobs in ({"crontab": [(DAILY, print, queue)]}, {"jobs": [(print, queue)]}):
        with pytest.raises(BadArgument, match=f"lists '{listed}', .* not the queue 'reports'"):
            read_entries({**jobs, "queues": {listed: 2}})


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("used", "listed"),
    [
        ("default", ["reports"]),
        ("reports", ["reports", "report"]),
        ("shard-a", ["shard-b"]),
        ("tenant1", ["tenant12"]),
        ("eu-to-us", ["us-to-eu"]),
    ],
)
def test_the_limit_of_another_crontab_is_accepted(used, listed):
    options = {"crontab": [(DAILY, print, {"queue": used})], "queues": dict.fromkeys(listed, 2)}
    assert read_entries(options).crontab
