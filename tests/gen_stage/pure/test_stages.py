"""The machines of stages, under every order of events that a seed gives."""

import os

import pytest

from otpy.gen_stage._machine import Dispatcher
from tests.gen_stage.pure.stage_mistakes import MISTAKES
from tests.gen_stage.pure.stages import play
from tests.helpers.seeds import batches

pytestmark = pytest.mark.search

HISTORIES = int(os.environ.get("OTPY_STAGES_SEEDS", "10000"))
BATCHES = 8


@pytest.mark.parametrize("batch", batches(BATCHES))
def test_exb_13_no_history_stalls_a_pipeline(batch: int) -> None:
    for seed in range(batch, HISTORIES, BATCHES):
        try:
            play(seed)
        except Exception as error:
            raise AssertionError(f"play({seed}): {error}") from error


@pytest.mark.full_run
@pytest.mark.parametrize("broken", MISTAKES)
def test_a_seeded_mistake_is_found(broken: type[Dispatcher]) -> None:
    for seed in range(3000):
        try:
            play(seed, (broken,))
        except AssertionError, KeyError, IndexError:
            return
    pytest.fail("3000 seeds found nothing")
