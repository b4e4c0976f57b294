"""Runs a program of the operating system below a child OS process (``_command_parent.py``)."""

from collections.abc import Callable, Sequence

from otpy._behaviours.isolation import StopSignal
from otpy._runtime._current import current
from otpy._runtime._role import Role
from otpy._runtime.node import Node
from otpy._runtime.threads import ThreadProcess
from otpy._system import descendants
from otpy._system.signals import described
from otpy.peer._program import LOG, Program, Programs
from otpy.peer._wire import pack
from otpy.terms.errors import ProcessExit, StartError

USE_EXEC = "if it is a script, start its program with exec, because a shell passes no signal on"


def prepare(node: Node) -> None:
    """Start the node's fork server now, so that a command starts at once. Raises ``OSError``."""
    node.own(Programs).prepare(node)


def run(
    title: str,
    args: Sequence[str],
    env: dict[str, str],
    cwd: str | None,
    stop: StopSignal,
    on_exit: Callable[[int], None] | None = None,
) -> tuple[int, bool]:
    """Run a program, which reports call ``title``, and wait for its end.

    Return its code, or minus the signal that killed it, and whether its leftovers were killed.
    ``on_exit`` gets the code before the clean-up, during which the caller may still be stopped.
    Raises ``OSError`` if the program cannot be started, and ``ProcessExit`` if it is stopped.
    """
    me = current()
    assert isinstance(me, ThreadProcess)
    try:
        program = Program(me, None, False, ends_with_lease=True, stop=stop, command=title)
    except StartError as error:
        raise ProcessExit(error.reason) from None
    program.doing = lambda: f"Command: {title}"
    keeps_oom_score = not me.node.own(Role).has_user_code  # the command is the only service
    try:
        answer = program.request("command", (), pack((args, env, cwd, keeps_oom_score)))
        code, has_left_programs = answer.value.open()
        if on_exit is not None:
            on_exit(code)
        if has_left_programs:
            program.kill()
            program.join()
    finally:
        program.finish()
    has_killed_programs = has_left_programs and not program.has_survivors
    if has_killed_programs and code < 0:
        LOG.info("killed what `%s` has left running; %s", title, USE_EXEC)
    return code, has_killed_programs


def forward(node: Node, number: int) -> None:
    """Send a signal to the program of each command that runs on a node."""
    name, _ = described(number)
    for program in list(node.own(Programs).running):
        if (pid := program.command_pid) is None:
            continue
        if descendants.send(pid, number):
            LOG.info("passed %s on to `%s`", name, program.command)
        else:
            LOG.warning("`%s` did not get %s: it runs as another user", program.command, name)
