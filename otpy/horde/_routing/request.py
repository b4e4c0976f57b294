"""Finds a server's process for a call, stop or deletion when this node does not know the pid."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from otpy import gen_server
from otpy._behaviours._singleton.handover import call_waiting
from otpy._behaviours._supervision.children import start_error
from otpy._runtime._watch.debugger import seconds_left
from otpy._runtime.node import Node
from otpy.horde._routing._machines.routes import Key, Target
from otpy.horde._routing._machines.search import ABSENT, CRASHED, NO_ANSWER, STARTING, Search, Start
from otpy.horde._routing.key_values import DELETED, KeyedChild, described
from otpy.horde._routing.repeats import word_of
from otpy.horde._routing.router import cause, router
from otpy.horde._routing.targets import Targets
from otpy.terms.errors import (
    AlreadyStarted,
    CallExit,
    CallTimeout,
    ChildError,
    NotHandled,
    NotHandledTimeout,
    StartError,
)
from otpy.terms.handover import Proof
from otpy.terms.pid import Pid
from otpy.terms.reasons import MAILBOX_FULL, NOPROC, is_shutdown, is_word
from otpy.terms.values import is_tuple

# How often a caller looks for a server's process by itself. Further attempts go through the node's
# router, which pauses between attempts if the server keeps exiting.
DIRECT_ATTEMPTS = 3
ONCE: Any = Proof.ANY


class KeyCrashed(Exception):
    """A server's process has ended before it could carry out the server's deletion."""


class _NoProcess(Exception):
    """Raised to leave the retry loop of ``stop`` when the server is not running."""


@dataclass(eq=False, repr=False)
class KeyRequest:
    node: Node
    key: Key
    child: KeyedChild
    called: tuple[Any, ...]  # describes the user's call in error messages
    began: float
    timeout: float | None
    ask: Callable[..., Any] = gen_server.call  # calls the supervisors and the router
    attempts: int = 0  # how often ``find`` has looked for a process for this request

    def __post_init__(self) -> None:
        self.targets = self.node.own(Targets)
        # Start the router now, because a stopping node waits for casts only if its router was
        # running before the stop began.
        router(self.node)

    def left(self) -> float | None:
        return None if self.timeout is None else seconds_left(self.node, self.began, self.timeout)

    def stop(self, reason: Any, start: Start) -> None:
        """Stop the server. If it moves to another node meanwhile, stop it there."""

        def find() -> Pid:
            if (pid := self.find(start)) is None:
                raise _NoProcess
            return pid

        def attempt(pid: Pid, _request: None, timeout: float | None, _proof: int) -> None:
            try:
                gen_server.stop(pid, reason, timeout)
            except CallExit as error:
                if is_shutdown(error.reason) or is_word(error.reason, NOPROC):
                    # The process ended before the request arrived, probably because it has moved.
                    if start == "deletion" and self.attempts > DIRECT_ATTEMPTS:
                        # The server is not moving, but stops by itself after every start.
                        raise KeyCrashed from None
                    raise NotHandled(error.reason) from None
                if reason is DELETED and _is_crash(error):
                    raise KeyCrashed from None
                raise

        with suppress(_NoProcess):
            call_waiting(attempt, find, None, self.left(), self.called)
        self.targets.forget(self.key, self.child)

    def find(self, start: Start = True) -> Pid | None:
        """Return None if the server is not running, and ``start`` does not let it start."""
        is_repeated = self.attempts > 0
        self.attempts += 1
        if is_repeated:
            self.targets.forget(self.key, self.child)
        search = self.search(start)
        while (server := search.server) is not None:
            try:
                search.answered(self.ask(server, search.question, self.left(), ONCE))
            except CallTimeout:
                search.answered(("pending", f"{STARTING}, or {server.node} does not answer"))
            except CallExit:
                search.answered(NO_ANSWER)
        if (pid := self.found(search)) is not None or search.answer == ABSENT:
            return pid
        why = None if search.answer is NO_ANSWER else search.answer[1]
        return self._ask_router(start, is_repeated, why)

    def search(self, start: Start) -> Search:
        """Begin a search for the server's process.

        If the request must go through the router instead, the returned search is already over.
        """
        name, identity = self.key
        targets = self.targets
        host = targets.host(name)
        first = targets.owner(self.key) if host is None else host.server_for(identity)
        # A call must not overtake earlier casts, and only the router knows when they have arrived.
        follows_casts = self.key in targets.backlogs or self.key in targets.routes
        if follows_casts or self.attempts > DIRECT_ATTEMPTS:
            first = None
        return Search(first, identity, None, start)

    def found(self, search: Search) -> Pid | None:
        """Return the process that a search has found. Raises the error of a failed start."""
        if search.owners and self.targets.host(self.key[0]) is None:
            self.targets.learn(self.key[0], search.owners)
        match search.answer:
            case (str("found"), Pid() as pid) if self.targets.is_barred(self.key[0], pid):
                search.answer = NO_ANSWER
                return None
            case (str("found"), Pid() as pid):
                self.targets.remember(self.key, self.child, pid)
                return pid
            case (str("failed"), _, failure) if failure is not None:
                raise self._error(failure)
            case _:
                return None

    def _ask_router(self, start: Start, is_repeated: bool, why: str | None) -> Pid | None:
        if why is None or self.left() != 0:
            request = ("find", self.key, self.child, is_repeated, start)
            try:
                answer = self.ask(router(self.node), request, self.left())
            except CallTimeout:
                why = cause(self.node, self.key, why)
            else:
                if answer is None or isinstance(answer, Target):
                    return None if answer is None else answer.pid
                raise self._error(answer)
        error = NotHandledTimeout("timeout", self.called)
        error.add_note(f"{described(self.key[0], self.child)} was not reached: {why}")
        error.final = True  # keeps ``call_waiting`` from trying again
        try:
            raise error
        finally:
            del error  # its traceback has this frame

    def _error(self, failure: Any) -> Exception:
        if not is_tuple(failure):
            return ChildError(failure)
        if failure == CRASHED:
            return KeyCrashed()
        if failure[0] == MAILBOX_FULL:
            refused = NotHandled(failure, self.called)
            refused.final = True
            return refused
        error = start_error(failure[1])
        if not isinstance(error, AlreadyStarted):
            return error
        return StartError(
            failure[1],
            f"{described(self.key[0], self.child)} did not start, because {error.pid!r} has its "
            "name; a server in a horde needs no name, so remove it or give each key its own: "
            "name=lambda key: ...",
        )


def _is_crash(error: CallExit) -> bool:
    """Return whether a request to stop has failed because the server's own code crashed."""
    is_other_failure = is_word(word_of(error.reason), "nodedown", "calling_self", "not_saved")
    return not (is_other_failure or isinstance(error, CallTimeout))
