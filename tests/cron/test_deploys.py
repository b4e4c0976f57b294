"""Changes of a crontab from one release to the next, in virtual time. 1 January is a Thursday."""

import pytest

from otpy import formerly
from otpy.cron._entry import Entry, job_name, read_jobs
from tests.cron.virtual import DAY, HOUR, MINUTE, Ran, World

SLOW = {"poll": 10 * MINUTE, "claim_time": HOUR}
DAYS = {"poll": DAY, "claim_time": 3 * DAY}
OTHER = Entry("0 0 29 2 *", print, name="other")


def report(expression, job, **options):
    return Entry(expression, job, name="report", **options)


def warnings(caplog):
    return [one.message for one in caplog.records if one.levelname == "WARNING"]


def deploy_across_nine(old, new, **options):
    """Stop one release at 8:59:50, and start the next at 9:00:10."""
    job, world = Ran(), World("2026-01-01T08:00:30")
    world.start([report(old, job)], **SLOW)
    world.until("2026-01-01T08:59:50")
    world.stop()
    world.until("2026-01-01T09:00:10")
    world.start([report(new, job, **options)], **SLOW)
    world.until("2026-01-01T10:30:00")
    return [slot[6:11] for slot in job.slots], world.noted("skipped")


@pytest.mark.parametrize(
    ("new", "options"),
    [
        ("0  9 * * *", {}),
        ("0 0 9 * * *", {}),
        ("0 9,17 * * *", {}),
        ("0 10 * * *", {"zone": "Europe/Berlin"}),
    ],
)
def test_a_slot_that_both_releases_have_runs(new, options, caplog):
    assert deploy_across_nine("0 9 * * *", new, **options) == (["09:00"], [])
    assert not warnings(caplog)


def test_a_slot_that_only_the_old_release_has_is_recorded_and_warned_of(caplog):
    runs, skipped = deploy_across_nine("0 9 * * *", "0 10 * * *")
    assert runs == ["10:00"]
    assert skipped == [("report@2026-01-01T09:00:00Z", "a deploy changed the schedule")]
    (text,) = warnings(caplog)
    assert "cron.backfill" in text


def test_another_spelling_keeps_a_schedule_that_was_set_by_hand():
    world = World()
    world.start([report("0 9 * * 1-5", Ran())])
    world.ask("reschedule", "report", "0 7 * * *")
    world.stop()
    world.start([report("0 9 * * MON-FRI", Ran())])
    assert world.ask("entries") == {"report": "0 7 * * *"}


@pytest.mark.parametrize("end", [World.stop, World.kill])
def test_a_canary_that_is_taken_back_leaves_no_schedule_behind(end, caplog):
    job, world = Ran(), World()
    world.start([report("2,9 * * * *", job)])
    world.start([report("3,8 * * * *", job)], "b@sim")
    world.until("2026-01-01T00:05:00")
    end(world, "b@sim")
    world.until("2026-01-01T00:10:00")
    assert [slot[6:11] for slot in job.slots] == ["00:03", "00:09"]
    assert world.noted("skipped") == [
        ("report@2026-01-01T00:02:00Z", "a deploy changed the schedule")
    ]
    assert any("00:02:00 UTC were left out" in text for text in warnings(caplog))


@pytest.mark.parametrize("end", [World.stop, World.kill])
def test_an_old_node_that_restarts_does_not_undo_a_deploy(end, quiet_log):
    job, world = Ran(), World()
    old, new = [report("0 9 * * *", job)], [report("0 10 * * *", job)]
    world.start(old)
    world.start(new, "b@sim")
    end(world)
    world.start(old)
    world.let_pass(MINUTE)
    for node in ("a@sim", "b@sim"):
        assert world.ask("entries", node=node) == {"report": "0 10 * * *"}
    world.stop("b@sim")
    world.let_pass(1.1)
    assert world.ask("entries") == {"report": "0 9 * * *"}


def test_a_rollback_after_a_crash_does_not_catch_up_by_the_schedule_that_it_replaces(quiet_log):
    job, world = Ran(), World()
    world.start([report("0 9 * * *", job)])
    world.stop()
    world.start([report("5 * * * *", job)])
    world.kill()
    world.let_pass(10 * MINUTE)
    world.start([report("0 9 * * *", job)])
    world.let_pass(MINUTE)
    assert not job.runs


def test_nodes_that_keep_disagreeing_about_a_schedule_have_a_problem(quiet_log):
    world, times = World(), {"poll": MINUTE, "claim_time": 3 * MINUTE}
    world.start([report("0 9 * * *", Ran())], **times)
    world.start([report("0 10 * * *", Ran())], "b@sim", **times)
    world.let_pass(10 * MINUTE)
    assert not world.problems()
    world.let_pass(10 * MINUTE)
    assert "'0 10 * * *'" in world.problems()["cron_schedules_differ"]
    world.stop("b@sim")
    world.let_pass(MINUTE)
    assert not world.problems()


@pytest.mark.parametrize("rest", [[OTHER], []], ids=["beside another", "alone"])
def test_an_entry_that_is_put_back_does_not_catch_up(rest, quiet_log):
    job, world = Ran(), World()
    weekly = [*rest, report("0 3 * * SUN", job)]
    for crontab, until in ((weekly, "01-05T12:00"), (rest, "01-21T14:00"), (weekly, "01-26T00:00")):
        world.start(crontab, **DAYS)
        world.until(f"2026-{until}")
        world.stop()
    assert job.slots == ["01-04T03:00:00Z", "01-25T03:00:00Z"]
    assert [reason for _, reason in world.noted("skipped")] == ["no crontab had the entry"] * 2


@pytest.mark.parametrize("common", [[OTHER], []], ids=["of its application", "of another one"])
def test_a_node_that_was_only_down_catches_up_beside_a_node(common):
    job, world = Ran(), World()
    weekly = [*common, report("0 3 * * SUN", job)]
    world.start(weekly, **DAYS)
    world.start([*common, Entry("0 0 1 1 *", print)], "b@sim", **DAYS)
    world.until("2026-01-02T00:00:00")
    world.stop()
    world.until("2026-01-07T00:00:00")
    world.start(weekly, **DAYS)
    assert job.slots == ["01-04T03:00:00Z"]


def named(name):
    def job(): ...

    job.__module__, _, job.__qualname__ = name.partition(":")
    return job


@pytest.mark.parametrize(
    ("new", "is_warned_of"),
    [
        (Entry("0 8 * * *", named("shop.reports:send")), True),
        (Entry("0 9 * * *", named("shop.jobs:send"), name="report"), True),
        (Entry("0 9 * * *", named("shop.reports:send"), name="shop.jobs:send"), False),
        (Entry("0 8 * * *", named("billing:invoice")), False),
    ],
)
def test_an_entry_under_a_new_name_is_warned_of_with_the_remedy(new, is_warned_of, caplog):
    world = World()
    world.start([Entry("0 9 * * *", named("shop.jobs:send"))])
    world.ask("pause", "shop.jobs:send")
    world.start([new], "b@sim")
    found = [text for text in warnings(caplog) if '{"name": "shop.jobs:send"}' in text]
    assert len(found) == is_warned_of
    assert all("not paused" in text for text in found)


def start_fails(world, crontab, caplog):
    caplog.clear()
    world.start(crontab, "b@sim")
    world.stop("b@sim")
    return any(one.levelname == "ERROR" for one in caplog.records)


@pytest.mark.parametrize("name", ["shop.jobs:send_report", "shop.mail:send"])
@pytest.mark.parametrize("old_is", ["running", "paused"])
def test_a_renamed_job_is_refused_while_it_would_do_harm(name, old_is, caplog):
    world = World()
    world.start([Entry("0 9 * * *", named("shop.jobs:send"))])
    if old_is == "paused":
        world.ask("pause", "shop.jobs:send")
        world.stop()
    for _ in range(2):
        assert start_fails(world, [Entry("0 9 * * *", named(name))], caplog)
        assert 'give it {"name": "shop.jobs:send"}' in caplog.text
    for own in ("shop.jobs:send", "other"):
        assert not start_fails(world, [Entry("0 9 * * *", named(name), name=own)], caplog)


def test_a_job_may_be_renamed_when_the_old_release_has_stopped(caplog):
    world = World()
    world.start([Entry("0 9 * * *", named("shop.jobs:send"))])
    world.stop()
    assert not start_fails(world, [Entry("0 9 * * *", named("shop.mail:send"))], caplog)


@pytest.mark.parametrize("other", [named("blog:digest"), warnings], ids=["application", "function"])
def test_another_job_at_the_same_time_is_not_refused(other, caplog):
    world = World()
    world.start([Entry("0 9 * * *", named)])
    assert not start_fails(world, [Entry("0 9 * * *", other)], caplog)


def recording(name, runs):
    def job(slot):
        runs.append(slot.id)

    job.__module__, _, job.__qualname__ = name.partition(":")
    return job


def test_a_job_with_a_former_name_runs_once_beside_the_old_release(caplog):
    runs, world = [], World("2026-01-01T08:00:30")
    renamed = formerly("shop.jobs:send")(recording("shop.mail:deliver", runs))
    world.start([("0 9 * * *", recording("shop.jobs:send", runs))], **SLOW)
    world.start([("0 9 * * *", renamed)], "b@sim", **SLOW)
    world.until("2026-01-01T09:30:00")
    assert runs == ["shop.jobs:send@2026-01-01T09:00:00Z"]
    assert warnings(caplog) == []


@pytest.mark.parametrize("step", [1, -1], ids=["deploy", "rollback"])
def test_the_stored_entries_of_a_job_with_a_former_name_run_in_the_other_release(step):
    runs, world = [], World("2026-01-01T08:00:30")
    renamed = formerly("shop.jobs:send")(recording("shop.mail:deliver", runs))
    first, second = [recording("shop.jobs:send", runs), renamed][::step]
    world.start([], jobs=[first], **SLOW)
    world.ask("add", "order-7", first, "0 9 * * *")
    world.stop()
    world.start([], jobs=[second], **SLOW)
    world.until("2026-01-01T09:30:00")
    assert runs == ["order-7@2026-01-01T09:00:00Z"]


def test_stored_entries_may_have_any_name_that_their_job_has_had():
    job = formerly(["office:first", "second"])(named("office:third"))
    assert read_jobs([job]).keys() == {"office:first", "office:second", "office:third"}


@formerly("office:Letters")
class Mail:
    @classmethod
    def send(cls): ...


class Post(Mail):
    pass


def test_a_method_has_the_former_name_of_its_class_and_a_subclass_does_not():
    assert job_name(Mail.send) == "office:Letters.send"
    assert job_name(Post) == f"{__name__}:Post"


def test_reboot_runs_at_each_start_beside_another_application():
    job, world = Ran(), World()
    world.start([OTHER], "c@sim")
    for count in (1, 2):
        for node in ("a@sim", "b@sim"):
            world.start([report("@reboot", job)], node)
        world.let_pass(20.0)
        assert len(job.runs) == count
        world.stop("a@sim")
        world.stop("b@sim")


def test_a_slot_within_its_grace_does_not_run_later_than_max_lateness():
    runs, skipped = deploy_across_nine("0 9 * * *", "0 9 * * *", max_lateness=5.0)
    assert (runs, [reason for _, reason in skipped]) == ([], ["it was later than max_lateness"])


def test_a_slot_in_a_queue_does_not_run_later_than_max_lateness_unless_it_is_requested():
    job, world = Ran(), World()
    crontab = [("1 0 * * *", Ran(MINUTE)), report("10 1 0 * * *", job, max_lateness=30.0)]
    world.start(crontab, queues={"default": 1})
    world.until("2026-01-01T00:03:00")
    assert (job.runs, world.ask("last_run", "report").state) == ([], "skipped")
    assert world.ask("backfill", "report", world.now.replace(minute=0), world.now) == 1
    world.let_pass(1.0)
    assert len(job.runs) == 1


def test_a_punctual_slot_runs_with_any_max_lateness():
    job, world = Ran(), World()
    world.start([report("1 0 * * *", job, max_lateness=0.0, jitter=20.0)])
    world.let_pass(MINUTE)
    assert len(job.runs) == 1


def test_a_draining_node_finishes_its_job_and_leaves_new_slots_to_the_others():
    job, world = Ran(seconds=20), World()
    crontab = [("* * * * *", job)]
    world.start(crontab, "a@sim")
    world.until("2026-01-01T00:01:05")
    world.sim.nodes["a@sim"].readiness.enter("draining")
    world.until("2026-01-01T00:02:05")
    assert (len(job.runs), len(job.ended)) == (1, 1)
    world.start(crontab, "b@sim")
    world.until("2026-01-01T00:05:30")
    assert [node for node, *_ in job.runs] == ["a@sim", *4 * ["b@sim"]]
    assert job.slots == [f"01-01T00:0{minute}:00Z" for minute in range(1, 6)]


def test_the_slots_of_a_long_drain_are_caught_up_as_if_the_node_had_been_down():
    def slots_after(leave):
        job, world = Ran(), World()
        crontab = [("* * * * * *", job)]
        world.start(crontab, "a@sim")
        world.until("2026-01-01T00:00:32.5")
        leave(world)
        world.until("2026-01-01T00:00:37.5")
        world.kill("a@sim")
        world.start(crontab, "b@sim")
        world.until("2026-01-01T00:00:40.5")
        return job.slots

    drained = slots_after(lambda world: world.sim.nodes["a@sim"].readiness.enter("draining"))
    assert drained == slots_after(lambda world: world.stop("a@sim"))
    assert len(drained) == 10
