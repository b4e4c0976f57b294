"""What an operator learns about a command, and may decide about it."""

from unittest.mock import Mock

import pytest

from otpy.ra._activity import activity_text
from otpy.ra._agreement import Agreement
from otpy.ra._machines.commands import Command
from otpy.ra._machines.messages import pack


def test_a_command_that_cannot_be_decoded_is_still_named():
    assert activity_text((7, pack(Command(0.0, b"\xc1")))).startswith("the command 7: ")


@pytest.mark.parametrize(
    ("index", "settled", "answer"), [(7, 6, "ok"), (7, 7, "has_succeeded"), (8, 6, "not_undecided")]
)
def test_only_the_command_that_nobody_has_decided_can_be_declared_failed(index, settled, answer):
    leader = Mock(raised=(7, 1, "error"), deciding=True, verdicts=Mock(settled=settled))
    assert Agreement.fail_by_hand(leader, index) == answer
    assert leader.fail.called == (answer == "ok")
