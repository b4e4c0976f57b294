"""The dispatcher of a pool, under any order of events."""

from hypothesis import given, settings
from hypothesis import strategies as st

from otpy.pool._machine import Dispatcher, Give, Refuse, Retire

EVENTS = st.tuples(
    st.sampled_from(["submit", "start", "finish", "crash", "miss"]), st.integers(0, 2)
)


@settings(derandomize=True, max_examples=25)
@given(st.lists(EVENTS, min_size=20, max_size=60), st.integers(0, 3), st.sampled_from([None, 1, 3]))
def test_each_request_has_one_fate_and_none_waits_beside_a_free_worker(events, room, share):
    machine = Dispatcher(room, share, lambda _: True)
    up, busy, over, served, jobs = set(), {}, [], {}, 0
    for what, worker in events:
        effects = []
        if what == "submit":
            jobs += 1
            effects = machine.submit(jobs)
        elif what == "start" and worker not in up:
            up.add(worker)
            served[worker] = 0
            effects = machine.started(worker)
        elif what == "finish" and worker in busy:
            over.append(busy.pop(worker))
            effects = machine.finished(worker)
        elif what in ("crash", "miss"):
            up.discard(worker)
            if (job := busy.pop(worker, None)) is not None and what == "crash":
                over.append(job)
            effects = machine.lost(worker, what == "crash")
        for effect in effects:
            if isinstance(effect, Give):
                assert effect.worker in up - busy.keys()
                busy[effect.worker] = effect.job
                served[effect.worker] += 1
                assert share is None or served[effect.worker] <= share
            elif isinstance(effect, Refuse):
                assert len(machine.waiting) >= room
                over.append(effect.job)
            else:
                up.remove(effect.worker)
        assert sorted([*over, *busy.values(), *machine.waiting]) == list(range(1, jobs + 1))
        assert not (machine.waiting and up - busy.keys())
        assert len(machine.waiting) <= room + 3  # a request that a worker missed takes no place


def with_a_busy_worker(room=2, share=None, wanted=lambda _: True):
    machine = Dispatcher(room, share, wanted)
    machine.started(0)
    assert machine.submit("first") == [Give(0, "first")]
    return machine


def test_a_request_that_its_worker_has_not_seen_keeps_its_place():
    machine = with_a_busy_worker()
    machine.submit("second")
    machine.lost(0, handled=False)
    assert machine.started(1) == [Give(1, "first")]
    assert machine.finished(1) == [Give(1, "second")]


def test_a_request_that_its_worker_may_have_seen_is_not_repeated():
    machine = with_a_busy_worker()
    machine.lost(0)
    assert machine.started(1) == []


def test_a_request_whose_caller_has_given_up_takes_neither_room_nor_a_worker():
    given_up = set()
    machine = with_a_busy_worker(room=1, wanted=lambda job: job not in given_up)
    assert machine.submit("second") == []
    assert machine.submit("third") == [Refuse("third")]
    given_up.add("second")
    assert machine.submit("fourth") == []
    given_up.add("fourth")
    assert machine.finished(0) == []


def test_a_worker_retires_after_exactly_its_share():
    machine = with_a_busy_worker(share=2)
    machine.submit("second")
    assert machine.finished(0) == [Give(0, "second")]
    assert machine.finished(0) == [Retire(0)]
