"""A bridge to Pykka: an ``ActorRef`` for any process, and Pykka actors under a supervisor.

``pykka_child(ActorClass, *args)`` is the child specification of an ordinary
``pykka.ThreadingActor``. The actor runs as a process with a thread of its own, from its
``__init__`` to its ``on_stop``. Each message goes through Pykka's own loop on that thread.

``ProcessExit`` in the actor's code ends only that actor. It does not reach Pykka, which would
stop every actor of the interpreter on a ``BaseException``.
"""

# Pykka has no public hooks around an actor's loop.

import sys
import threading
from collections.abc import Callable
from typing import Any, NoReturn

import pykka
from pykka._envelope import Envelope
from pykka.messages import _ActorStop

from otpy import gen_server, process
from otpy.behaviours._callback_module import CodeChangeRefused
from otpy.behaviours.child_spec import ChildSpec
from otpy.behaviours.results import NoReply, Ok, Stop
from otpy.gen_server import GenServer
from otpy.runtime._current import current
from otpy.runtime.actor_refs import actor_ref as actor_ref
from otpy.runtime.actor_refs import send_to, watch
from otpy.runtime.delivery import answer_call
from otpy.runtime.mailbox import queue_length
from otpy.runtime.process_state import From, Process
from otpy.runtime.reports import reason_of
from otpy.runtime.signatures import signature
from otpy.terms.errors import BadArgument, CallExit, ProcessExit
from otpy.terms.pid import Pid
from otpy.terms.reasons import MAILBOX_FULL, NORMAL, Crash
from otpy.terms.texts import shown

# Relies on internals of Pykka: its message classes (``Envelope`` and ``_ActorStop``) and the
# private methods of an actor's loop. If these change, processes on threads or supervised actors do
# not run. Check with tests/pykka_/test_pykka_child.py and tests/pykka_/test_actor_ref.py.


def pykka_child(actor_class: type[pykka.ThreadingActor], *args: Any, **kwargs: Any) -> ChildSpec:
    """Return the child specification of a Pykka actor, ``actor_class(*args, **kwargs)``.

    Its ``id`` is the class; ``supervisor.child_spec(spec, id=..., restart=...)`` changes it.

    With ``name=`` the actor's process has that name, and ``actor_ref(name)`` finds it after each
    restart. If the actor's ``__init__`` itself takes a ``name``, it gets the argument instead.

    All code of the actor, from ``__init__`` to ``on_stop``, runs as the supervised process, so
    ``self_pid()``, links and monitors are the actor's. Messages are handled in order of arrival:

    | sent to the child's pid | what the actor does |
    |---|---|
    | a message, a cast, a ``Down``, a timer's message | ``on_receive(message)`` |
    | a ``gen_server.call`` | ``on_receive(request)``; its result or exception is the reply |
    | "shutdown" from the supervisor | ``on_stop``, within the child's ``shutdown`` time |
    | an exit from another link | ends without ``on_stop``, unless it traps exits |
    | a request of ``sys`` | answers as a ``GenServer`` does |

    ``ProcessExit`` ends only this actor, whereas Pykka would stop all actors. Give
    ``process.receive`` a type in the actor's code, or it may take one of Pykka's messages. An actor
    that was started with ``ActorClass.start()`` is an ordinary thread to otpy: messages to its
    ``self_pid()`` do not reach ``on_receive``.
    """
    if not (isinstance(actor_class, type) and issubclass(actor_class, pykka.ThreadingActor)):
        raise BadArgument(
            f"pykka_child({shown(actor_class)}): expected a class of pykka.ThreadingActor"
        )
    name = None if _takes_name(actor_class) else kwargs.pop("name", None)
    start = (start_link, (actor_class, args, kwargs, name))
    return ChildSpec(id=actor_class, start=start, modules=(actor_class,))


def _takes_name(actor_class: type[pykka.ThreadingActor]) -> bool:
    if actor_class.__init__ is pykka.ThreadingActor.__init__:
        return False  # it accepts any arguments, and uses none
    parameters = signature(actor_class).parameters
    return "name" in parameters or any(
        parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values()
    )


def start_link(
    actor_class: type[pykka.ThreadingActor],
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    name: Any = None,
) -> Pid:
    """Start an actor linked to the caller, and return the pid of its process.

    Raises ``StartError`` with what the actor's ``__init__`` raised.
    """
    return gen_server.start_link(ActorServer, (actor_class, args, kwargs), name=name)


class Handled(BaseException):
    """Raised to leave Pykka's loop, when it has handled one message and asks for the next."""


class Inbox:
    """The actor's inbox, which adds each message to the process's mailbox.

    Pykka's loop gets from it the envelope that the process has just received.
    """

    def __init__(self, proc: Process) -> None:
        self._proc = proc
        self._lock = threading.Lock()
        self._asked: dict[int, Envelope[Any]] = {}  # envelopes whose futures wait for an answer
        self._over = False
        self.next: Envelope[Any] | None = None

    def put(self, envelope: Envelope[Any], /) -> None:
        """Send the actor a message, as the current process if there is one."""
        if envelope.reply_to is not None:
            with self._lock:
                over = self._over
                if not over:
                    self._asked[id(envelope)] = envelope
            if over:
                _fail(envelope)
                return
        proc = self._proc
        if proc.limit is None:
            send_to(proc, envelope)
        elif isinstance(envelope.message, _ActorStop):
            proc.put(envelope)
        else:
            proc.limit.on_lost = self._lost
            send_to(proc, envelope)

    def _lost(self, item: Any) -> None:
        """Fail the future of an envelope that the limit of the mailbox has refused or dropped."""
        with self._lock:
            envelope = self._asked.pop(id(item), None)
        if envelope is not None and envelope.reply_to is not None and self._proc.limit is not None:
            called = ("pykka", "ask", (self._proc.pid, envelope.message))
            error = CallExit((MAILBOX_FULL, self._proc.limit.size), called)
            envelope.reply_to.set_exception((CallExit, error, None))

    def get(self) -> Envelope[Any]:
        """Return the envelope to handle. Raises ``Handled`` on the second call."""
        envelope, self.next = self.next, None
        if envelope is None:
            raise Handled
        return envelope

    def empty(self) -> bool:
        """Return whether the mailbox is empty."""
        return not queue_length(self._proc)

    def answered(self, envelope: Envelope[Any]) -> None:
        """Forget an envelope whose future has its answer."""
        with self._lock:
            self._asked.pop(id(envelope), None)

    def close(self) -> None:
        """Fail all futures that wait for an answer, because the process has ended."""
        with self._lock:
            self._over = True
            left, self._asked = list(self._asked.values()), {}
        for envelope in left:
            _fail(envelope)


def _fail(envelope: Envelope[Any]) -> None:
    """Notify the waiting caller that the actor has stopped, as Pykka does."""
    future = envelope.reply_to
    if future is None:
        return
    if isinstance(envelope.message, _ActorStop):
        future.set(None)
        return
    error = pykka.ActorDeadError("the actor stopped before it answered")
    future.set_exception((type(error), error, None))


class ActorRecord:
    """A Pykka actor with its process, its inbox and its exit reason."""

    def __init__(self, proc: Process, actor: pykka.ThreadingActor) -> None:
        self.proc = proc
        self.actor = actor
        self.leaves = False  # whether ``ProcessExit`` in its code ends the actor
        self.inbox = Inbox(proc)
        self._reason: Any = None
        self._receive: Callable[[Any], Any] = actor._handle_receive
        self._failed: Callable[..., None] = actor._handle_failure

    @property
    def reason(self) -> Any:
        """The exit reason of the actor."""
        return NORMAL if self._reason is None else self._reason

    def begin(self) -> None:
        """Do what ``ActorClass.start`` does, but without a thread and with hooks in the loop."""
        actor: Any = self.actor
        early = actor.actor_inbox
        actor.actor_inbox = actor.actor_ref.actor_inbox = self.inbox
        while not early.empty():
            self.inbox.put(early.get())  # what ``__init__`` has sent to its own reference
        actor._handle_receive = self._handle_receive
        actor._handle_failure = self._handle_failure
        self.proc.actor_ref = actor.actor_ref
        pykka.ActorRegistry.register(actor.actor_ref)
        watch(self.proc.node, self.proc.pid, self.over)

    def over(self) -> None:
        """Unregister the actor, which has ended, stop its loop and close its inbox."""
        pykka.ActorRegistry.unregister(self.actor.actor_ref)
        self.actor.actor_stopped.set()
        self.inbox.close()

    def set_up(self) -> None:
        """Run ``on_start`` as Pykka does."""
        try:
            self.actor._actor_loop_setup()
        except BaseException:
            self.over()
            raise

    def run(self, envelope: Envelope[Any]) -> Stop[Any] | None:
        """Let Pykka's loop handle one envelope; return a ``Stop`` if the actor ends."""
        self.inbox.next = envelope
        try:
            self.actor._actor_loop_running()
        except Handled:
            pass
        if not self.proc.alive:
            self.proc.raise_dead()
        return self.ended()

    def ended(self) -> Stop[Any] | None:
        """Return a ``Stop`` if the actor has ended, else None."""
        return Stop(self.reason) if self.actor.actor_stopped.is_set() else None

    def stop(self) -> None:
        """Run ``on_stop`` if that has not been done; if it fails, exit with its reason."""
        if self.actor.actor_stopped.is_set() and not self.leaves:
            return
        self.leaves, before = False, self._reason
        self.actor._stop()
        if self._reason is not before:
            process.exit(self._reason)

    def _handle_failure(self, kind: Any, error: Any, trace: Any) -> None:
        self._reason = self._reason or reason_of(error)
        self._failed(kind, error, trace)

    def _handle_receive(self, message: Any) -> Any:
        try:
            return self._receive(message)
        except Exception:  # Pykka handles these
            raise
        except ProcessExit as exit_:
            self._reason = exit_.reason
        except BaseException as error:  # Pykka ends the actor; keep the reason
            self._reason = Crash.of(error)
            raise
        # After this loop the process ends: it runs ``on_stop`` and answers the waiting callers.
        self.leaves = not self.actor.actor_stopped.is_set()
        self.actor.actor_stopped.set()
        return None


class Answer(pykka.Future[Any]):
    """The future for the answer to one message; it drops the value if the actor is exiting."""

    def __init__(self, attended: ActorRecord) -> None:
        super().__init__()
        self.attended = attended

    def set(self, value: Any | None = None) -> None:
        if not self.attended.leaves:
            self.answer(True, value)

    def set_exception(self, exc_info: Any = None) -> None:
        self.answer(False, exc_info or sys.exc_info())

    def answer(self, ok: bool, value: Any) -> None:
        """Answer the caller with a value, or with an error as ``sys.exc_info`` returns it."""
        raise NotImplementedError


class ToCaller(Answer):
    """The answer to a ``gen_server.call``."""

    def __init__(self, attended: ActorRecord, from_: From) -> None:
        super().__init__(attended)
        self.from_ = from_

    def answer(self, ok: bool, value: Any) -> None:
        answer_call(self.attended.proc, self.from_, ok, value if ok else reason_of(value[1]))


class ToFuture(Answer):
    """The answer to Pykka's ``ask``."""

    def __init__(self, attended: ActorRecord, envelope: Envelope[Any]) -> None:
        super().__init__(attended)
        self.envelope = envelope

    def answer(self, ok: bool, value: Any) -> None:
        self.attended.inbox.answered(self.envelope)
        future = self.envelope.reply_to
        assert future is not None
        if ok:
            future.set(value)
        else:
            future.set_exception(value)


class ActorServer(GenServer[pykka.ThreadingActor]):
    """The process that runs a Pykka actor; ``sys`` shows the actor as its state."""

    _otpy_runs_user_code = True
    _otpy_ends_in_order = True  # so that its supervisor's "shutdown" leads to ``on_stop``
    attended: ActorRecord

    def init(self, arg: Any) -> Any:
        actor_class, args, kwargs = arg
        self.attended = ActorRecord(current(), actor_class(*args, **kwargs))
        self.attended.begin()
        return Ok(self.attended.actor, continue_="start")

    def _otpy_succeeded_by(self, module: type[Any]) -> NoReturn:
        raise CodeChangeRefused(("not_supported", type(self.attended.actor).__qualname__))

    def _otpy_sees_messages(self) -> bool:
        return True

    def handle_continue(self, arg: Any, actor: pykka.ThreadingActor) -> Any:
        self.attended.set_up()
        return self.attended.ended()

    def handle_call(self, request: Any, from_: From, actor: pykka.ThreadingActor) -> Any:
        answer_to = ToCaller(self.attended, from_)
        return self.attended.run(Envelope(request, reply_to=answer_to)) or NoReply()

    def handle_cast(self, request: Any, actor: pykka.ThreadingActor) -> Any:
        return self.attended.run(Envelope(request))

    def handle_info(self, message: Any, actor: pykka.ThreadingActor) -> Any:
        if not _of_pykka(message):
            return self.attended.run(Envelope(message))
        if message.reply_to is not None:
            message = Envelope(message.message, reply_to=ToFuture(self.attended, message))
        return self.attended.run(message)

    def terminate(self, reason: Any, actor: pykka.ThreadingActor) -> None:
        self.attended.stop()


def _of_pykka(message: Any) -> bool:
    return isinstance(message, Envelope)
