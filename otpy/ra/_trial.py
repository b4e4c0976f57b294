"""Trying a machine in a unit test, without nodes or a disk."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from otpy.distribution.codec import decode, encode_released
from otpy.machines.replicated import (
    Command,
    Failure,
    Machine,
    MachineEffect,
    ProcessDown,
    Replicated,
    TimedOut,
)
from otpy.ra._errors import CommandFailed

START_TIME = 1_000_000_000.0  # when the first command comes; each further one comes a second later


class Step(NamedTuple):
    """A command's result: the next state, the reply or a ``CommandFailed``, and the effects."""

    state: Any
    reply: Any
    effects: Sequence[MachineEffect]


def try_out(machine: type[Machine[Any]], commands: Iterable[Any], config: Any = None) -> list[Step]:
    """Apply commands to a new machine; return what each one did.

    The machine runs as in a cluster: a command on which it raises leaves the state as it was.
    ``ProcessDown`` and ``TimedOut`` are applied if the machine has asked for them. Raises
    ``NotSendable`` for a state or command that a cluster could not store.
    """
    replicated = Replicated(machine(), config, encode_released, decode)
    steps: list[Step] = []
    for index, command in enumerate(commands, 1):
        kind, value = "", command
        match command:
            case ProcessDown(pid, reason):
                kind, value = "down", (pid, reason)
            case TimedOut(name):
                kind, value = "timeout", (name, replicated.timers.get(name))
            case _:
                pass
        entry = Command(START_TIME + index, encode_released(value, "command"), kind=kind)
        outcome = replicated.apply(index, 1, entry)
        reply = outcome.reply
        if isinstance(reply, Failure):
            reply = CommandFailed(reply.error)
        state = decode(
            encode_released(replicated.state, "state")
        )  # the machine may change it in place
        steps.append(Step(state, reply, outcome.effects))
    return steps
