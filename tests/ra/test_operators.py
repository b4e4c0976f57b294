"""What an operator learns about a command."""

from otpy.ra._applier import activity_text
from otpy.ra._machines.commands import Command
from otpy.ra._machines.messages import pack


def test_a_command_that_cannot_be_decoded_is_still_named():
    assert activity_text((7, pack(Command(0.0, b"\xc1")))).startswith("the command 7: ")
