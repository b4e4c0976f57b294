"""A process that the elections of a node share, for as long as any of them uses it."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Any

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.mailbox import unread
from otpy._runtime.node import Node
from otpy._runtime.spawning import launch
from otpy._system import clocks
from otpy._system.thread_locks import RLock
from otpy.terms.errors import ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import NOPROC, SHUTDOWN, is_word
from otpy.terms.texts import text_of


@dataclass(eq=False, slots=True)
class Question:
    """A message to a service. Its caller is a user of that service until the caller ends."""

    caller: Pid

    def answer(self, node: Node, value: object) -> None:
        node.delivery.put_message(self.caller, Result(self, value))


@dataclass(frozen=True, slots=True)
class Result:
    question: Question
    value: Any


class Service(ABC):
    """The state of a shared process. It never blocks, and its linked processes end with it.

    ``address`` identifies the URL that the service is for.
    """

    pid: Pid

    def __init__(self, address: Hashable) -> None:
        self.node = current().node
        self.address = address
        self.users: set[Pid] = set()

    @abstractmethod
    def handle(self, message: object) -> None:
        """Handle a message, which may be the ``Down`` of a user."""

    @abstractmethod
    def advance(self) -> float | None:
        """Do what is due, and return the seconds until more is due."""

    def run(self, key: Hashable, first_user: Pid) -> None:
        process.flag(trap_exit=True)
        self._add_user(first_user)
        me = current()
        try:
            while self.users:
                try:
                    # A caller asks one question at a time, so the mailbox soon runs empty.
                    message = process.receive(timeout=None if unread(me) else self.advance())
                except ReceiveTimeout:
                    continue
                if isinstance(message, Question):
                    self._add_user(message.caller)
                elif isinstance(message, Down):
                    self.users.discard(message.pid)
                self.handle(message)
        finally:
            self.node.own(Services).remove(key, self)
        process.exit(SHUTDOWN)

    def _add_user(self, pid: Pid) -> None:
        if pid not in self.users:
            self.users.add(pid)
            process.monitor(pid)


class Services:
    def __init__(self) -> None:
        self.running: dict[Hashable, Service] = {}
        self._lock = RLock()

    def find(self, key: Hashable, make: Callable[[], Service]) -> Service:
        me = current()
        with self._lock:
            service = self.running.get(key)
            if service is None or service.pid not in me.node.procs:
                service = make()
                service.pid = launch(me, "kernel", service.run, (key, me.pid))[0].pid
                self.running[key] = service
            return service

    def remove(self, key: Hashable, service: Service) -> None:
        with self._lock:
            if self.running.get(key) is service:
                del self.running[key]


def ask_service(
    key: Hashable, make: Callable[[], Service], question: Question, until: float
) -> Any:
    """Return a service's answer. Raises ``ReceiveTimeout`` at ``until``, and ``StoreError``."""
    while True:
        pid = current().node.own(Services).find(key, make).pid
        ref = process.monitor(pid)
        try:
            process.send(pid, question)
            ending = _await_result(question, ref, until)
        finally:
            process.demonitor(ref, flush=True)
        if isinstance(ending, Result):
            return ending.value
        # A service that has just lost its last user ends without reading the question.
        if not is_word(ending.reason, SHUTDOWN, NOPROC):
            raise StoreError(f"the request ended with {text_of(ending.reason)}")


def _await_result(question: Question, ref: object, until: float) -> Result | Down:
    """Wait for the result or the end of the service, and drop results that have come too late."""

    def is_ours(message: Result | Down) -> bool:
        return isinstance(message, Result) or message.ref == ref

    while True:
        seconds = max(0.0, until - clocks.monotonic())
        message: Result | Down = process.receive(Result, Down, where=is_ours, timeout=seconds)
        if isinstance(message, Down) or message.question is question:
            return message
