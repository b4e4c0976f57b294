"""The time limit of the tests counts waits, and leaves stalls out."""

import ctypes
import sys
import threading

import pytest

from tests.helpers.time_limits import INTERVAL, within


def test_a_block_that_waits_too_long_fails():
    with pytest.raises(AssertionError, match="it waited"), within(2 * INTERVAL, "it waited"):
        threading.Event().wait(3 * INTERVAL)


def test_a_block_that_ends_too_early_fails():
    with pytest.raises(AssertionError, match="took only"), within(600, at_least=300):
        pass


@pytest.mark.skipif(
    sys.platform == "win32" or not sys._is_gil_enabled(),
    reason="it stops all threads by a call of libc that keeps the interpreter's lock",
)
def test_a_stall_does_not_count():
    with within(0.9, at_least=1.0):
        ctypes.PyDLL(None).sleep(1)
