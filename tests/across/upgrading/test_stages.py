"""The steps for stages."""

import pytest

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import step

PIPELINE = """
from otpy import GenStage, gen_stage, process
from otpy.gen_stage import Consumer, Emit, PartitionDispatcher, Producer
from otpy.testing import Simulation

written = []

class Reader(GenStage):
    def init(self, arg):
        return Producer(None)

    def handle_demand(self, demand, state):
        pass

    def handle_call(self, events, from_, state):
        return Emit(events, reply=None)

class Writer(GenStage):
    def init(self, reader):
        self.reader = reader
        return Consumer(None, subscribe_to=[reader])

    def handle_events(self, events, from_, state):
        written.extend(events)

def main():
    reader = gen_stage.start(Reader, None)
    gen_stage.call(reader, [*range(12_000)])
    gen_stage.start(Writer, reader)
    process.sleep(60)
    print("written:", len(written), "events")

Simulation(1).run(main)
"""
HANDLE_CALL = "    def handle_call"
COUNTING = "return Emit([*range(state, min(state + demand, 24_000))], state + demand)"
WRITE = "written.extend(events)"


def with_callback(callback):
    return HANDLE_CALL, f"    {callback}\n\n{HANDLE_CALL}"


@step("buffer-grows")
def test_a_buffer_drops_events_only_if_it_has_a_size(release):
    release.runs(PIPELINE, prints=f"written: {10_000 if release.is_old else 12_000} events")
    sized = edited(PIPELINE, ("Producer(None)", "Producer(None, buffer_size=10_000)"))
    release.runs(sized, prints="written: 10000 events")


@pytest.mark.parametrize(
    "change",
    [
        with_callback("def handle_failed(self, events, reason, state): pass"),
        ("Producer(None)", 'Producer(None, buffer_keep="last")'),
    ],
    ids=["handle_failed", "buffer_keep"],
)
@step("buffer-grows")
def test_a_producer_that_expects_a_full_buffer_keeps_its_limit(release, change):
    release.runs(edited(PIPELINE, change), prints="written: 10000 events")


@step("consumer-ended", error="consumer_ended")
def test_handle_failed_accepts_the_events_of_a_crashed_consumer(release):
    callback = "def handle_failed(self, events, reason, state): print('failed:', REASONS[reason])"
    crashing = edited(
        PIPELINE,
        with_callback(callback),
        ("written = []", 'written, REASONS = [], {"buffer_full": "too many"}'),
        ("12_000", "3"),
        (WRITE, "raise ValueError"),
        ("process.sleep(60)", "process.sleep(60)\n    gen_stage.call(reader, [])"),
    )
    release.breaks(crashing)
    mended = release.runs(edited(crashing, ("REASONS[reason]", "reason")))
    assert ("failed: consumer_ended" in mended) is not release.is_old


@step("last-events")
def test_a_consumer_learns_of_the_end_of_its_producer_in_handle_cancel(release):
    last = edited(
        PIPELINE,
        (
            "demand, state):\n        pass",
            "demand, state):\n        return Emit([1, 2], last=True)",
        ),
        ("    gen_stage.call(reader, [*range(12_000)])\n", ""),
    )
    waiting = f"while process.alive(self.reader): process.sleep(1)\n        {WRITE}"
    release.runs(edited(last, (WRITE, waiting)), f"written: {2 if release.is_old else 0} events")
    cancelled = f'{WRITE}\n\n    def handle_cancel(self, why, from_, state): print("has ended")'
    release.runs(edited(last, (WRITE, cancelled)), prints="has ended ... written: 2 events")


@step("buffer-grows", warning="the buffer of a partition is full")
def test_a_full_partition_holds_up_the_others_unless_the_buffer_has_a_size(release):
    halves = edited(
        PIPELINE,
        ("Producer(None)", "Producer(0, dispatcher=PartitionDispatcher(2, lambda n: n % 2))"),
        ("demand, state):\n        pass", f"demand, state):\n        {COUNTING}"),
        ("subscribe_to=[reader]", 'subscribe_to=[(reader, {"partition": 0})]'),
        ("    gen_stage.call(reader, [*range(12_000)])\n", ""),
    )
    assert ("written: 12000 events" in release.runs(halves)) is release.is_old
    sized = edited(halves, ("Producer(0,", "Producer(0, buffer_size=10_000,"))
    release.runs(sized, prints="written: 12000 events")
