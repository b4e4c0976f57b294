"""``election.once``: a function that one node at a time runs before its later children start."""

from collections.abc import Callable
from logging import WARNING
from typing import Any

from otpy import gen_server, process, task
from otpy.behaviours._children import AWAITED_CANDIDATE, STOPPED_MEANWHILE
from otpy.behaviours._machines.supervision import Child
from otpy.behaviours.child_spec import ChildSpec
from otpy.behaviours.results import IGNORE, Ignore, Stop
from otpy.election._child import Candidate, check_election
from otpy.election._elector import LOG, Resign
from otpy.election.behaviour import Election
from otpy.global_._base_lease import Lease
from otpy.runtime._current import current
from otpy.runtime.arguments import check_function
from otpy.runtime.reports import function_name
from otpy.terms.errors import StartError
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL, SHUTDOWN, is_word, start_failure
from otpy.terms.texts import shown
from otpy.terms.values import ByName

CALL_OFF = "$call_off"


def once(election: Election, fn: ByName[Callable[..., Any]], *args: Any) -> ChildSpec:
    """Return a child that runs ``fn(*args)`` before the later children start, such as a migration.

    Every node runs the function when its supervisor starts, but only one at a time, so it must skip
    what is done already. It runs as a task, may be ``async def``, and can call ``election.lease``.
    Give it an election with a name of its own: it waits for as long as another process leads, and
    while the store is down.

    If the function raises, the supervisor does not start. If its node dies, the next one goes on.
    A graceful stop lets it finish. If the term is lost, it is stopped, and runs again in a later
    term. The child leaves no process, and does not run again when its siblings restart. Raises
    ``BadArgument``.
    """
    check_election(election)
    check_function("election.once", fn)
    id_ = ("once", shown(election.name), function_name(fn))
    return ChildSpec(id_, (_run, (election, fn, args)), restart="temporary")


class Turn(Candidate):
    """The candidate that waits for this node's turn to run the function."""

    earlier: Pid | None = None  # the task of the previous term
    is_called_off = False  # True if the function may finish, but must not begin

    def handle_cast(self, request: Any, state: Child, /) -> Any:
        self.is_called_off |= is_word(request, CALL_OFF)
        return Stop(SHUTDOWN) if self.is_called_off and state.pid is None else None

    def surrendered(self, state: Child, /) -> Any:
        if state.pid is not None:
            text = f"{state.id} is stopped before its end, because its term is over"
            current().node.deadline.report_loss(LOG, text, WARNING)
        super().surrendered(state)
        return Stop(SHUTDOWN) if self.is_called_off else None

    def elected(self, state: Child, lease: Lease, /) -> Any:
        if self.earlier in current().node.orphans:  # its thread is still in the function
            process.send(self.loop.elector, Resign())
            return None
        result = super().elected(state, lease)
        self.earlier = state.pid
        return result


def _run(election: Election, fn: Callable[..., Any], args: tuple[Any, ...]) -> Ignore:
    """Wait, as the supervisor, until the function has returned or the supervisor is stopped."""
    me, name = current(), function_name(fn)
    spec = ChildSpec(name, (task.start_link, (fn, *args)), "temporary", "infinity")
    LOG.info("%s waits for its turn to run %s", me.node.name, name)
    turn = gen_server.start_link(Turn, (election, spec, ()))
    parent = getattr(me.server, "parent", None)
    process.put(AWAITED_CANDIDATE, turn)
    ended = process.receive(Exit, where=lambda one: one.pid in (turn, parent))
    if ended.pid == parent:
        gen_server.cast(turn, CALL_OFF)
        process.receive(Exit, where=lambda one: one.pid == turn)
        me.put(ended)  # for a supervisor that outlives the failed start
        raise StartError(STOPPED_MEANWHILE)
    if not is_word(ended.reason, NORMAL):
        raise StartError(ended.reason, start_failure(ended.reason))
    return IGNORE
