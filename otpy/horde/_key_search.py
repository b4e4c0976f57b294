"""A caller's search for the process of a key: it asks the servers, and else waits at the router."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from otpy import gen_server
from otpy.behaviours._children import start_error
from otpy.behaviours._handover import call_waiting
from otpy.horde._horde import Name, find
from otpy.horde._key_finder import ABSENT, STARTING
from otpy.horde._key_locator import MAX_HOPS, hosted
from otpy.horde._key_router import cause, router
from otpy.horde._key_targets import Targets
from otpy.horde._key_values import KeyedChild, described, identity
from otpy.horde._machines.routes import Key, Target
from otpy.runtime.arguments import check_timeout
from otpy.runtime.process_state import Process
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
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.reasons import MAILBOX_FULL, NOPROC, is_shutdown, is_word
from otpy.terms.values import is_tuple

DIRECT_ATTEMPTS = 3  # later ones use the router, which pauses for a key that keeps ending
ONCE: Any = Proof.ANY


def checked_key(me: Process, horde: Name, child: KeyedChild) -> Key:
    """Return a key as routers know it. Raises ``BadArgument`` and ``NotRegistered``."""
    key = local_key(horde), identity(child)
    if me.node.router is None:
        find(me.node, horde)  # no other node can run it
    return key


class _NoProcess(Exception):
    """Ends the attempts to stop a key that does not run."""


class Search:
    """A request that must look for the process of its key."""

    def __init__(
        self,
        me: Process,
        function: str,
        horde: Name,
        child: KeyedChild,
        arguments: tuple[Any, ...],
        timeout: float | None,
        began: float,
    ) -> None:
        check_timeout(timeout)
        self.node, self.child, self.targets = me.node, child, me.node.own(Targets)
        self.answer: tuple[Any, ...] = ()  # the answer of the server that was asked last
        self.attempts = 0  # processes that were found, and did not handle it
        self.key = checked_key(me, horde, child)
        router(me.node)  # a stopping node waits only for the casts of a router that ran before
        self.called = ("horde", function, (horde, child, *arguments, timeout))
        self.deadline = None if timeout is None else began + timeout

    def left(self) -> float | None:
        """Return the seconds until the timeout."""
        return None if self.deadline is None else max(0.0, self.deadline - self.node.clock.now())

    def stop(self, reason: Any, starts: bool) -> None:
        """Stop the process, or its successor if it moves meanwhile."""

        def find() -> Pid:
            if (pid := self.find(starts)) is None:
                raise _NoProcess
            return pid

        def attempt(pid: Pid, _request: None, timeout: float | None, _proof: int) -> None:
            try:
                gen_server.stop(pid, reason, timeout)
            except CallExit as error:
                if is_shutdown(error.reason) or is_word(error.reason, NOPROC):  # it has moved
                    raise NotHandled(error.reason) from None
                raise

        with suppress(_NoProcess):
            call_waiting(attempt, find, None, self.left(), self.called)
        self.targets.forget(self.key, self.child)

    def find(self, starts: bool = True) -> Pid | None:
        """Wait for the process of the key. Without ``starts``, return None if it has none."""
        is_repeated, self.attempts = self.attempts > 0, self.attempts + 1
        if is_repeated:
            self.targets.forget(self.key, self.child)
        answer = None
        if self.attempts <= DIRECT_ATTEMPTS:
            for server, question in self.questions(starts):
                try:
                    self.answer = gen_server.call(server, question, self.left(), ONCE)
                except CallTimeout:
                    self.answer = "pending", f"{STARTING}, or {server.node} does not answer"
                except CallExit:
                    break
            answer = self.answer
            if (pid := self.found()) is not None or answer == ABSENT:
                return pid
        why = answer[1] if answer and answer[0] != "ask" else None
        return self._ask_router(starts, is_repeated, why)

    def questions(self, starts: bool) -> Iterator[tuple[Pid, tuple[Any, ...]]]:
        """Yield a server and what to ask it, for as long as its ``answer`` names another one."""
        (name, identity), found = self.key, hosted(self.node, self.key[0])
        server = self.targets.owner(self.key) if found is None else found.server_for(identity)
        self.answer = ()
        if found is not None:
            found.has_keys = True  # for a listing right after this request
        if server is None or self.key in self.targets.backlogs or self.key in self.targets.routes:
            return  # only the router knows when the earlier casts have arrived
        for _ in range(MAX_HOPS):
            yield server, ("locate", identity, None, starts)
            server = self._next_server(name if found is None else None)
            if server is None:
                return

    def _next_server(self, learns_for: str | None) -> Pid | None:
        if self.answer[0] != "ask":
            return None
        if learns_for is not None:
            self.targets.learn(learns_for, self.answer[2])
        server: Pid = self.answer[1]
        return server

    def found(self) -> Pid | None:
        """Return the process in the last ``answer``, if any. Raises the error of a failed start."""
        match self.answer:
            case (str("found"), Pid() as pid):
                self.targets.remember(self.key, self.child, pid)
                return pid
            case (str("failed"), _, failure) if failure is not None:
                raise self._error(failure)
            case _:
                return None

    def _ask_router(self, starts: bool, is_repeated: bool, why: str | None) -> Pid | None:
        if why is None or self.left() != 0:
            request = ("find", self.key, self.child, is_repeated, starts)
            try:
                answer = gen_server.call(router(self.node), request, self.left())
            except CallTimeout:
                why = cause(self.node, self.key, why)
            else:
                if answer is None or isinstance(answer, Target):
                    return None if answer is None else answer.pid
                raise self._error(answer)
        error = NotHandledTimeout("timeout", self.called)
        error.add_note(f"{described(self.key[0], self.child)} was not reached: {why}")
        error.final = True  # this ends the attempts
        raise error

    def _error(self, failure: Any) -> Exception:
        if not is_tuple(failure):
            return ChildError(failure)
        if failure[0] != MAILBOX_FULL:
            return self._start_error(failure[1])
        refused = NotHandled(failure, self.called)
        refused.final = True
        return refused

    def _start_error(self, reason: Any) -> StartError:
        error = start_error(reason)
        if not isinstance(error, AlreadyStarted):
            return error
        return StartError(
            reason,
            f"{described(self.key[0], self.child)} did not start, because {error.pid!r} has its "
            "name; the process of a key needs no name, or one of its own: name=lambda key: ...",
        )
