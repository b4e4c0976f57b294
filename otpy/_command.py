"""``Command``: a program of the operating system as a child.

This module is not part of ``task``, because it imports ``election`` for the fencing token.
"""

import hashlib
import inspect
import os
import re
import shlex
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, ClassVar, NamedTuple, NoReturn, Required, TypedDict, Unpack

from otpy import election, process
from otpy._behaviours import isolation
from otpy._behaviours._callback_module import ProcessOptions
from otpy._behaviours.child_spec import ChildSpec, check_keys, of_class
from otpy._runtime._current import current
from otpy._runtime._ending.origins import current_terms
from otpy._runtime.logger import logger
from otpy._runtime.reports import Reporting, facts, note_crash, unless_debug, with_report
from otpy._system.forks import require_fork
from otpy._system.signals import described
from otpy.election._elector import ElectedTerm
from otpy.election._fence.mark import Mark
from otpy.election._fence.sweep import session_name
from otpy.task._process import Task, start
from otpy.terms.errors import BadArgument, BadChildSpec, NotRegistered, NotSimulated, ProcessExit
from otpy.terms.pid import Pid
from otpy.terms.plain import sendable
from otpy.terms.reasons import Crash
from otpy.terms.secrets import HIDDEN, redacted_words
from otpy.terms.texts import shown, text_of, type_name
from otpy.terms.values import UNSET, is_list, is_mapping, is_tuple

LOG = logger("otpy.task")
SESSION_VARIABLE = "PGAPPNAME"
TOKEN_VARIABLE = "OTPY_TOKEN"
# The program does not inherit these, or it could be mistaken for this node by peers or systemd.
NODE_VARIABLES = (
    *("OTPY_NAME", "OTPY_PORT", "OTPY_OPS", "OTPY_NODES", "OTPY_STATE_DIR", "OTPY_BEAM"),
    *("NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"),
    *("LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"),
)
IN_BACKGROUND = ", and what it has left in the background was killed; keep it in the foreground"
SHELL_SIGNS = frozenset("|&;<>$`*\n")
MAX_TITLE = 100  # characters of a command in its id and in reports
DIGEST_LENGTH = 8  # hexadecimal digits that tell the ids of commands with the same title apart

Word = str | os.PathLike[str]


class CommandOptions(TypedDict, total=False):
    args: Required[Sequence[Word]]
    env: Mapping[str, Word] | None
    cwd: Word | None


class Command(
    Task[None],
    isolated=True,
    stop_signal=signal.SIGTERM,
    restart="permanent",
    backoff=True,
    hide_state=True,  # the values of ``env`` may be secrets
):
    """A child that runs a program of the operating system, as a port does in Erlang.

    ::

        children = [
            (Command, ["ffmpeg", "-i", url, "camera.ts"]),
            (Command, {"args": ["./consumer"], "env": {"QUEUE": "mail"}, "cwd": "/srv/app"}),
        ]

    No shell is involved, so give the program and its arguments as a list. ``env`` adds to the
    node's environment, from which otpy removes the variables that belong to one node, such as
    ``OTPY_NAME`` and ``OTPY_PORT``. The log shows the arguments, so pass a password in ``env``. The
    program shares the node's output, and its input is empty. It must stay in the foreground,
    because whatever it has started is killed when it exits.

    Import this class by name, because ``from otpy import *`` leaves it out. The child's id is the
    command as text, sometimes with a digest, so choose your own id if you need to refer to it.

    **Restarts.** A command is "permanent", with ``backoff=True``. Exit code 0 is a normal end.
    After a failure, the exit reason is a ``Crash`` whose ``type`` is "ExitCode", the name of a
    signal, or an error such as "FileNotFoundError".

    **Stopping.** The program gets SIGTERM, and is killed after its ``shutdown`` time, 5 seconds by
    default. The programs that it leaves behind get the signal next, so in ``job | logger``, the
    logger may exit before the job. Under systemd, set ``KillMode=mixed``, or your program gets the
    signal twice. A subclass can choose other options::

        class Recorder(Command, stop_signal=signal.SIGINT, shutdown=30, restart="transient"): ...

    To compute the command, override the class method ``run``, and pass the list to ``super().run``.

    **Elections.** With ``supervisor.child_spec((Command, [...]), election=...)``, the program runs
    on one node at a time, and finds any fencing token in ``OTPY_TOKEN``. If the node is killed or
    frozen, the program gets its stop signal, and SIGKILL at most half a second later, before the
    lease expires. Without a lease, it is killed with its node.

    If the election is held in PostgreSQL, each new leader ends the transactions that the old
    program has left open. otpy recognizes them by ``PGAPPNAME``, so it misses a program that sets
    its own ``application_name``, or that uses asyncpg or JDBC.

    **What can survive.** In these cases, a program may go on beside its successor:

    - It runs behind ``sudo`` or ``docker run``, which do not pass SIGKILL on. Run otpy inside them.
    - Its whole machine or container was paused for longer than the lease; see ``otpy.Lease.valid``.
    - All of otpy's OS processes are killed at once. Linux then kills your program, but not its
      children, so let a shell script use ``exec``. macOS kills neither.
    - On macOS, it has left its process group, as a daemon does. Shell scripts there also need
      ``exec`` to receive SIGINT or SIGQUIT.

    Raises ``BadChildSpec`` for a wrong command, ``BadArgument`` on Windows, and ``NotSimulated`` in
    a simulation.
    """

    _otpy_advice_at_finish: ClassVar[str | None] = None  # set if exit code 0 is a failure too

    def __init_subclass__(
        cls, *, stop_signal: int | None = UNSET, **options: Unpack[ProcessOptions]
    ) -> None:
        for option in sorted(options.keys() & {"isolated", "max_memory", "green"}):
            raise BadArgument(f"class {cls.__name__}: a Command takes no option {option}=")
        super().__init_subclass__(stop_signal=stop_signal, **options)

    def __init__(self, *_: object, **__: object) -> None:
        name = type(self).__name__
        raise BadArgument(f"{name} is not called; give a supervisor the pair ({name}, [...])")

    @classmethod
    def run(cls, arg: Any, /) -> None:
        """Run the program, and return when it has exited with code 0."""
        command = Invocation.of(arg)
        try:
            code, has_left_programs = command.run(cls._otpy_stop())
        except OSError as error:
            hint = "; give each argument its own item" if " " in command.args[0] else ""
            _fail(command, type_name(error), f"cannot be started: {text_of(error)}{hint}")
        ending = ending_text(code, has_left_programs)
        if code < 0:
            _fail(command, described(-code)[0], ending)
        if code > 0:
            _fail(command, "ExitCode", ending)
        if advice := cls._otpy_advice_at_finish:
            _fail(command, "ExitCode", ending if has_left_programs else f"{ending}; {advice}")
        LOG.info("`%s` %s", command.title, ending)

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        """Start the program, with a process that is linked to the caller and ends with it."""
        require_fork(cls.__name__, BadArgument)
        if current().node.simulated:
            raise NotSimulated(f"a simulation has no OS processes, so leave out {cls.__name__}")
        if cls._otpy_takes_command():
            Invocation.of(arg)
        return start("start_link", cls.run, (arg,), False, cls._otpy_limit)

    @classmethod
    def child_spec(cls, arg: Any, /) -> ChildSpec:
        """Return the child specification for a supervisor, with the command as its id."""
        if arg is None or not cls._otpy_takes_command():  # a ``ConsumerSupervisor`` passes None
            return of_class(cls, arg)
        command = Invocation.of(arg)
        return of_class(cls, command._asdict(), id=command.id)

    @classmethod
    def _otpy_program(cls, id_: str, args: tuple[Any, ...]) -> str | None:
        """Return the program of a child, unless the user has chosen the child's id."""
        if args and cls._otpy_takes_command():
            with suppress(BadArgument):  # a specification that was written by hand
                command = Invocation.of(args[0])
                if id_ in ("undefined", shlex.join(command.args)) or id_.endswith(command.digest):
                    return command.program
        return None

    @classmethod
    def _otpy_takes_command(cls) -> bool:
        """Return False for a subclass that has its own ``run``, whose argument may be anything."""
        return inspect.getattr_static(cls, "run") is vars(Command)["run"]


class Invocation(NamedTuple):
    args: list[str]
    env: dict[str, str]
    cwd: str | None

    @classmethod
    def of(cls, arg: Any) -> "Invocation":
        """Check the list or the dict of a child. Raises ``BadArgument``."""
        given: Mapping[str, Any] = arg if is_mapping(arg) else {"args": arg}
        check_keys("Command", given, CommandOptions)
        args, cwd = given.get("args"), given.get("cwd")
        if isinstance(args, str) and args.strip():
            meant = redacted_words(words_of(args))
            _refuse(f"expected a list, because no shell splits a string; did you mean {meant}?")
        if not ((is_list(args) or is_tuple(args)) and args):
            _refuse('expected a program and its arguments as a list, such as ["sleep", "60"]')
        return cls(
            [_text(word, f"args[{number}]") for number, word in enumerate(args)],
            {} if given.get("env") is None else _variables(given["env"]),
            None if cwd is None else _text(cwd, "cwd"),
        )

    @property
    def title(self) -> str:
        line = " ".join(sendable(line_of(self.args)).split())
        return line if len(line) <= MAX_TITLE else f"{line[:MAX_TITLE]}..."

    @property
    def id(self) -> str:
        """The title, followed by a digest if different commands could have this title."""
        title = self.title
        if title == shlex.join(self.args) and not self.env and self.cwd is None:
            return title
        return f"{title} #{self.digest}"

    @property
    def digest(self) -> str:
        """A few digits that depend on the whole command."""
        whole = ascii((self.args, sorted(self.env.items()), self.cwd))
        return hashlib.sha256(whole.encode()).hexdigest()[:DIGEST_LENGTH]

    @property
    def program(self) -> str:
        """The program's name, even if the first item is a line that was meant for a shell."""
        path = re.match(r"\s*([\w./~+@-]+)(?:\s|$)", self.args[0])
        return (path and os.path.basename(path[1])) or "Command"

    def run(
        self, stop: isolation.StopSignal, on_exit: Callable[[int], None] | None = None
    ) -> tuple[int, bool]:
        """Run the program; return its code, and whether it has left other programs behind."""
        hidden = (*NODE_VARIABLES, TOKEN_VARIABLE)
        inherited = {name: value for name, value in os.environ.items() if name not in hidden}
        env = {**inherited, **self.env, **_token_variable()}
        env |= _session_variable(env)
        ended: tuple[int, bool] = isolation.commands().run(
            self.title, self.args, env, self.cwd, stop, on_exit
        )
        return ended


def ending_text(code: int, has_left_programs: bool) -> str:
    """Return how a program has ended, as the rest of a sentence that begins with its title."""
    if code < 0:
        name, description = described(-code)
        return f"was ended by {name} ({description})"
    return f"exited with code {code}{IN_BACKGROUND if has_left_programs and code == 0 else ''}"


def line_of(args: Sequence[str]) -> str:
    """Return a command as you would type it in a shell, without its secrets."""

    def quoted(word: str) -> str:
        plain = word.replace(HIDDEN, "_")  # the stars of a hidden secret need no quotes
        return word if shlex.quote(plain) == plain else shlex.quote(word)

    return " ".join(map(quoted, redacted_words(args)))


def words_of(line: str) -> list[str]:
    """Return the list that was probably meant by a command in one string."""
    with suppress(ValueError):  # a quote is not closed
        words = shlex.split(line)
        if words and SHELL_SIGNS.isdisjoint(line) and "=" not in words[0]:
            return words
    return ["sh", "-c", line]


def _variables(env: Any) -> dict[str, str]:
    if not is_mapping(env):
        _refuse(f"env has the type {type_name(env)}; expected a dict")
    if not all(isinstance(name, str) and re.fullmatch(r"[^=\0]+", name) for name in env):
        _refuse("a key of env is not the name of a variable")
    return {name: _text(value, f"env[{shown(name)}]") for name, value in env.items()}


def _text(value: Any, what: str) -> str:
    """Return a string or a path as a string. An error leaves out the value, which may be secret."""
    if not isinstance(value, (str, bytes, os.PathLike)):
        _refuse(f"{what} has the type {type_name(value)}; expected a str or a Path")
    text = os.fsdecode(value)  # pyright: ignore[reportUnknownArgumentType]
    if "\0" in text:
        _refuse(f"{what} contains a null character")
    return text


def _refuse(text: str) -> NoReturn:
    raise BadChildSpec("invalid_command", f"Command: {text}")


def _session_variable(env: Mapping[str, str]) -> dict[str, str]:
    """Name the program's sessions in PostgreSQL, so that a successor can end their transactions."""
    fences = [term.fence for term in current_terms() if isinstance(term, ElectedTerm)]
    names = [session_name(fence) for fence in fences if isinstance(fence, Mark)]
    own = env.get(SESSION_VARIABLE, "")  # it comes last, because the server keeps only 63 bytes
    return {SESSION_VARIABLE: " ".join([*names, own]).rstrip()} if names else {}


def _token_variable() -> dict[str, str]:
    try:
        token = election.lease().token
    except NotRegistered:
        return {}
    return {TOKEN_VARIABLE: str(token)} if isinstance(token, int) else {}


def _fail(command: Invocation, kind: str, what: str) -> NoReturn:
    me, crash = current(), Crash(kind, f"`{command.title}` {what}")
    with Reporting(me.pid):
        report = {"label": "command_ended", **facts(me), "command": command.title, "reason": crash}
        LOG.error("%s", crash.message, extra=with_report(report, unless_debug(LOG)))
        note_crash(me, crash, None, None)
    # A task that raises gets a second report, with a traceback that has only otpy's frames.
    process.exit(me.pid, crash)
    raise ProcessExit(crash)
