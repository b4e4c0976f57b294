"""Waiting for a problem of a drill's nodes."""

from otpy.testing import eventually
from tests.helpers.programs import TIMEOUT
from tests.helpers.waiting import until


def await_problem(drill, text):
    """Wait until ``otpy ls`` shows a problem with this text.

    Each run of the command starts a node, so first wait until a node has logged it.
    """
    eventually(lambda: any(text in one.text for one in drill.notices()), TIMEOUT)
    until(lambda: any(text in line for line in drill.problems()))
