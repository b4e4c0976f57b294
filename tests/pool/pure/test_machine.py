"""The dispatcher of a pool, under any order of events."""

from hypothesis import given, settings
from hypothesis import strategies as st

from otpy.pool._machine import Dispatcher, Give, Refuse

EVENTS = st.tuples(
    st.sampled_from(["submit", "start", "finish", "crash", "miss"]), st.integers(0, 2)
)


@settings(derandomize=True, max_examples=60)
@given(st.lists(EVENTS, max_size=60), st.integers(0, 3), st.sampled_from([None, 1, 3]))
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
