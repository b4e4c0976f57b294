"""Trying a machine in a unit test, without nodes or a disk."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from otpy._distribution.codec import common_fingerprint, decode, encode_stored
from otpy.ra._errors import CommandFailed
from otpy.ra._machines.commands import Command
from otpy.ra._machines.user_machine import (
    Failure,
    Machine,
    MachineEffect,
    ProcessDown,
    Replicated,
    TimedOut,
)
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown

START_TIME = 1_000_000_000.0  # when the first command comes; each further one comes a second later


class Step(NamedTuple):
    """A command's result: the next state, the reply or a ``CommandFailed``, and the effects."""

    state: Any
    reply: Any
    effects: Sequence[MachineEffect]


class Trial:
    """A machine that runs as in a cluster of one member."""

    def __init__(self, machine: type[Machine[Any]], config: Any) -> None:
        self.replicated = Replicated(machine(), config, encode_stored, decode)

    def apply(self, command: Any) -> Step:
        """Apply a command. The state in the result is a copy."""
        replicated = self.replicated
        kind, value = "", command
        match command:
            case ProcessDown(pid, reason):
                kind, value = "down", (pid, reason)
            case TimedOut(name):
                kind, value = "timeout", (name, replicated.timers.get(name))
        index, machine = replicated.index + 1, replicated.machine
        before = common_fingerprint(replicated.state) if machine.raises_before_changes else None
        entry = Command(START_TIME + index, encode_stored(value, "command"), kind=kind)
        outcome = replicated.apply(index, 1, entry)
        reply = outcome.reply
        if isinstance(reply, Failure):
            if before is not None and before != common_fingerprint(replicated.state):
                raise BadArgument(
                    f"{type(machine).__qualname__} has raises_before_changes = True, but apply "
                    f"changed the state for {shown(command, 200)} and then raised {reply.error}"
                )
            reply = CommandFailed(reply.error)
        return Step(decode(encode_stored(replicated.state, "state")), reply, outcome.effects)


def try_out(machine: type[Machine[Any]], commands: Iterable[Any], config: Any = None) -> list[Step]:
    """Test a machine without nodes or disks, and return a ``Step`` for each command.

    otpy creates a new machine, and applies the commands as a cluster would. If ``apply`` raises,
    the state stays as it was. You can include ``ProcessDown`` and ``TimedOut`` among the commands,
    which are applied if the machine has set the corresponding monitor or timer.

    Raises ``NotSendable`` for a state or command that a cluster could not store, and
    ``BadArgument`` if the machine breaks the promise of ``raises_before_changes``.
    """
    trial = Trial(machine, config)
    return [trial.apply(command) for command in commands]
