"""The indexes that programs see after recoveries."""

from hypothesis import given
from hypothesis import strategies as st

from otpy.ra._machines.epochs import extended, index_of, position_of

NOW = 1_800_000_000.0


@given(st.lists(st.tuples(st.integers(0, 30), st.sampled_from([0.0, NOW, NOW + 1])), max_size=5))
def test_indexes_grow_and_lead_back_to_their_entries_whatever_the_clock_says(recoveries):
    epochs = ()
    for last, now in recoveries:
        before, epochs = epochs, extended(epochs, last, 1, now)
        indexes = [index_of(epochs, at) for at in range(40)]
        assert indexes[: last + 1] == [index_of(before, at) for at in range(last + 1)]
        assert indexes == sorted(set(indexes))
        assert [position_of(epochs, index) for index in indexes] == list(range(40))
        assert all(number < epochs[-1][0] < 2**53 for number, _ in before)


def test_a_short_backup_overtakes_a_long_log_that_was_recovered_a_second_earlier():
    shrunk, restored = extended((), 10**9, 7, NOW), extended((), 5, 1, NOW + 1)
    assert index_of(restored, 6) > index_of(shrunk, 10**9 + 500_000)
