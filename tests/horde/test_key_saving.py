"""The versions with which the state of a key is saved, when saves fail or compete."""

import threading

import pytest

from otpy.horde._key_saving import Saving, StoreFailed, Superseded
from otpy.testing import Simulation
from tests.horde.carts import SavedCart, Store


@pytest.fixture
def save():
    Store.reset()
    sim, saving = Simulation(1), Saving((SavedCart, "ann"), {})
    return lambda state: sim.run(saving.save, Store(), state)


def fail_to(save, state):
    Store.is_away = True
    with pytest.raises(StoreFailed):
        save(state)
    Store.is_away = False


@pytest.mark.parametrize("row", [(["theirs"], 1), (["ours"], 2)], ids=["state", "version"])
def test_the_save_of_another_process_is_not_mistaken_for_an_own_one_that_raised(save, row):
    fail_to(save, ["ours"])
    Store.rows["ann"] = row
    with pytest.raises(Superseded, match="refused version 1"):
        save(["ours", "more"])
    assert Store.rows["ann"] == row


def test_states_that_cannot_be_encoded_are_never_taken_to_be_equal(save):
    fail_to(save, [threading.Lock()])
    Store.rows["ann"] = ([threading.Lock()], 1)
    with pytest.raises(Superseded):
        save(["more"])


def test_any_of_the_saves_that_raised_may_have_succeeded(save):
    fail_to(save, [1])
    fail_to(save, [1, 2])
    Store.rows["ann"] = ([1], 1)
    save([1, 2, 3])
    assert Store.rows["ann"] == ([1, 2, 3], 2)


def test_an_unchanged_state_is_saved_again_only_after_a_save_that_raised(save):
    save([1])
    save([1])
    assert Store.rows["ann"] == ([1], 1)
    fail_to(save, [1, 2])
    Store.rows["ann"] = ([1, 2], 2)
    save([1])
    assert Store.rows["ann"] == ([1], 3)
