"""The base of otpy's own servers, such as supervisors: an invalid message does not end them.

An unknown call is refused with ``CallExit(("unknown_call", request))``; an unknown cast or message
is only logged. If a reply cannot be sent to the caller's node, the call is refused as well. OTP's
servers end in such cases, and take their children and tables with them, because of another
process's mistake. Each request passes ``as_request`` first, so that no user-defined comparison runs
in the server.
"""

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Any, ClassVar

from otpy._behaviours._ends.servers import await_casts_of_script
from otpy._behaviours._machines.supervision import Child
from otpy._behaviours._supervision.titles import title_of
from otpy._behaviours.results import NoReply
from otpy._runtime._current import current
from otpy._runtime._ending.deadline import NotesStop
from otpy._runtime._ending.starters import note_returned_starter, plain_starter
from otpy._runtime.delivery import answer_call
from otpy._runtime.logger import LOG_THREAD, Logger, logger
from otpy._runtime.process_state import From, Process, behaviour_of
from otpy._runtime.reports import name_of
from otpy.gen_server import GenServer
from otpy.terms.patterns import guarded
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of

MAX_NAMED = 3  # children by which a warning describes a supervisor that has no name


class InternalServer[S](GenServer[S], NotesStop, kernel=True):
    """A server on whose state other processes depend."""

    log: ClassVar[Logger] = logger("otpy.gen_server")
    title: ClassVar[str]
    supervises: ClassVar[bool] = False
    # If this server supervises a child on behalf of a horde or an election, log reports show this
    # name as the supervisor.
    _otpy_reports_as: str | None = None
    _otpy_pool_size: int | None = None  # the number of its children that share the cores
    # True if the end of a script must stop this supervisor to run the ``terminate`` of a child.
    _otpy_stops_as_a_whole: ClassVar[bool] = False
    is_stopping = False  # True while a supervisor stops all its children, because it ends
    _plain_starter: str | None = None  # the plain thread or task that has started a supervisor
    _belongs_to_script = False  # True for a supervisor whose starter is not a process of its own

    def _otpy_attach(self, proc: Process, arg: Any) -> None:
        if self.supervises:
            self._plain_starter = plain_starter()
            starter = current()
            self._belongs_to_script = starter.fn is None and starter.server is None

    def _otpy_parent_has_returned(self, proc: Process) -> None:
        loop: Any = proc.server
        if self._belongs_to_script:
            await_casts_of_script(proc)
        if self._plain_starter is not None:
            note_returned_starter(proc.node, self._described(proc, loop.state), self._plain_starter)

    def _otpy_held_casts(self) -> int:
        """Return how many casts have left a supervisor's mailbox unfinished, as in a pool."""
        return 0

    def _described(self, proc: Process, state: S) -> str:
        """Return the name of a supervisor, or else its first children. A pid would say nothing."""
        if (name := name_of(proc)) is not None:
            return f"The supervisor {shown(name)}"
        titles = (title_of(child.spec) for child in islice(self.children(state), MAX_NAMED))
        named = ", ".join(dict.fromkeys(titles))
        return f"The supervisor of {named}" if named else f"A supervisor ({self.title})"

    def children(self, state: S, /) -> Iterable[Child]:
        """Return the children of a supervisor, for the inspection of the tree."""
        return ()

    def handle_call(self, request: Any, from_: From, state: S, /) -> Any:
        self._log("call", request)
        return refuse(from_, ("unknown_call", request))

    def handle_cast(self, request: Any, state: S, /) -> Any:
        self._log("cast", request)

    def handle_info(self, message: Any, state: S, /) -> Any:
        self._log("message", message)

    def _log(self, kind: str, what: Any) -> None:
        me = current()
        self.log.error(
            "%s %r received unexpected %s: %r", self.title, me.name or me.pid, kind, what
        )
        LOG_THREAD.wait()


def own_server(proc: Process | None) -> InternalServer[Any] | None:
    module: Any = behaviour_of(proc).module
    return module if issubclass(type_of(module), InternalServer) else None


def supervises(proc: Process) -> bool:
    return (server := own_server(proc)) is not None and server.supervises


def refuse(from_: From, reason: Any) -> NoReply[Any]:
    """Make a call raise ``CallExit(reason)``; return the result for ``handle_call``."""
    answer_call(current(), from_, False, reason)
    return NoReply()


def as_request(request: Any) -> tuple[Any, ...]:
    """Return ``request`` if it is a tuple that begins with a str; else an empty tuple."""
    if type_of(request) is not tuple or not is_tuple(request):  # a subclass may have own code
        return ()
    return request if request and type(request[0]) is str else ()


def safe_get[V](table: Mapping[Any, V], key: Any) -> V | None:
    """Return the value of a key that any process may have sent; None if it cannot be a key."""
    try:
        return table.get(guarded(key))
    except BaseException:  # noqa: BLE001 - the key has no hash, or code of its class raised
        return None
