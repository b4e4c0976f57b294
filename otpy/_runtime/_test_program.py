"""The mark of an OS process that runs tests, which changes two things for its nodes.

They make checks that are too slow for production, and need no cookie for ``cluster=``.

The mark has the id of its OS process, so a program that a test starts runs as in production.
"""

import os

VARIABLE = "OTPY_TEST_PID"


def mark_test_program() -> None:
    """Mark this OS process, for the nodes that it starts from now on."""
    os.environ[VARIABLE] = str(os.getpid())


def is_test_program() -> bool:
    return os.environ.get(VARIABLE) == str(os.getpid())
