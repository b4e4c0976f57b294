"""Waiting for other programs. For a cheap condition, use the test kit's ``eventually`` itself."""

import time

from otpy.testing import eventually
from tests.helpers.programs import TIMEOUT

PAUSE = 0.1  # seconds


def until(probe, timeout=TIMEOUT, *, ignoring=()):
    """Like ``eventually``, for a probe that is too costly to repeat every few milliseconds.

    ``ignoring`` names further exceptions that mean "not yet", such as a refused connection.
    """
    is_first = True

    def patient_probe():
        nonlocal is_first
        if not is_first:
            time.sleep(PAUSE)
        is_first = False
        try:
            return probe()
        except ignoring as error:
            raise AssertionError(f"the probe raised {error!r}") from error

    return eventually(patient_probe, timeout)
