"""A bridge to Pykka: an ``ActorRef`` for any process, and Pykka actors under a supervisor.

Each message goes through Pykka's own loop, on the thread of the actor's process.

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
from otpy._behaviours._callback_module import CodeChangeRefused
from otpy._behaviours.child_spec import ChildSpec
from otpy._behaviours.results import NoReply, Ok, Stop
from otpy._runtime._current import THREAD, current
from otpy._runtime.actor_refs import actor_ref as actor_ref
from otpy._runtime.actor_refs._actors import StartingRef, SupervisedRef
from otpy._runtime.actor_refs._futures import fail
from otpy._runtime.actor_refs._sending import send_to, watch
from otpy._runtime.delivery import answer_call
from otpy._runtime.mailbox import queue_length
from otpy._runtime.process_state import From, Process
from otpy._runtime.reports import function_name, reason_of
from otpy._runtime.signatures import signature
from otpy.gen_server import GenServer
from otpy.terms.errors import BadArgument, CallExit, ProcessExit
from otpy.terms.names import Global, Via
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
    restart. If the actor's ``__init__`` takes ``**kwargs``, it gets the name too. If it has a
    parameter ``name``, only the actor gets the argument, and the process has no name.

    All code of the actor, from ``__init__`` to ``on_stop``, runs as the supervised process, so
    ``self_pid()``, links and monitors are the actor's. Messages are handled in order of arrival:

    | sent to the child's pid | what the actor does |
    |---|---|
    | a message, a cast, a ``Down``, a timer's message | ``on_receive(message)`` |
    | a ``gen_server.call`` | ``on_receive(request)``; its result or exception is the reply |
    | "shutdown" from the supervisor | ``on_stop``, within the child's ``shutdown`` time |
    | an exit from another link | ends without ``on_stop``, unless it traps exits |
    | a request of ``sys`` | answers as a ``GenServer`` does |

    Give ``process.receive`` a type in the actor's code, or it may take one of Pykka's messages.

    **Starting.** If ``__init__`` raises, the supervisor's start raises ``StartError``, and a
    restart is tried again. Pykka calls neither ``on_stop`` nor ``on_failure`` if ``__init__`` or
    ``on_start`` raises. To close a resource however the actor ends, pass it to ``process.own``.

    **Stopping.** A supervisor gives the actor five seconds to handle its waiting messages and run
    ``on_stop``, and then kills it without ``on_stop``. To give it longer, write
    ``supervisor.child_spec(pykka_child(...), shutdown=30)``.

    **The actor's thread** is not named after the class, and is a daemon whatever
    ``use_daemon_thread`` says. By default, so are the threads that it starts.
    """
    if not (isinstance(actor_class, type) and issubclass(actor_class, pykka.ThreadingActor)):
        raise BadArgument(
            f"pykka_child({shown(actor_class)}): expected a class of pykka.ThreadingActor"
        )
    name = _name_of_process(actor_class, kwargs) if "name" in kwargs else None
    start = (start_link, (actor_class, args, kwargs, name))
    return ChildSpec(id=actor_class, start=start, modules=(actor_class,))


def _name_of_process(actor_class: type[pykka.ThreadingActor], kwargs: dict[str, Any]) -> Any:
    """Return the process's name, and remove it from ``kwargs`` unless ``__init__`` takes it."""
    if actor_class.__init__ is pykka.ThreadingActor.__init__:
        return kwargs.pop("name")  # it accepts any arguments, and uses none
    parameters = signature(actor_class).parameters
    if "name" in parameters:
        return None
    if any(one.kind is one.VAR_KEYWORD for one in parameters.values()):
        return kwargs["name"] if isinstance(kwargs["name"], (str, type, Global, Via)) else None
    return kwargs.pop("name")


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


class OwnEnvelope(Envelope[Any]):
    """What an actor has told itself."""

    __slots__ = ()
    is_own = True


class Inbox:
    """The actor's inbox, which adds each message to the process's mailbox."""

    def __init__(self, proc: Process) -> None:
        self._proc = proc
        self._lock = threading.Lock()
        self._asked: dict[int, Envelope[Any]] = {}  # envelopes whose futures wait for an answer
        self._over = False
        self.is_used = False
        self._is_watched = False
        self.next: Envelope[Any] | None = None

    def put(self, envelope: Envelope[Any], /) -> None:
        """Send the actor a message, as the current process if there is one."""
        self.is_used = True
        if not self._expect(envelope):
            return
        proc = self._proc
        if THREAD.proc is proc and envelope.reply_to is None:
            proc.own_cast = envelope = OwnEnvelope(envelope.message)
        if proc.limit is None:
            send_to(proc, envelope)
        elif isinstance(envelope.message, _ActorStop):
            proc.put(envelope)
        else:
            proc.limit.on_lost = self._lost
            send_to(proc, envelope)

    def put_first(self, envelopes: list[Envelope[Any]]) -> None:
        """Put messages in front of those that wait. Only the actor's own process may call this."""
        self._proc.put_first([one for one in envelopes if self._expect(one)])

    def _expect(self, envelope: Envelope[Any]) -> bool:
        """Note that a future waits for its answer. Return False if it has failed instead."""
        if envelope.reply_to is None:
            return True
        with self._lock:
            over, was_watched, self._is_watched = self._over, self._is_watched, True
            if not over:
                self._asked[id(envelope)] = envelope
        if over:
            _fail(envelope)
        elif not was_watched:  # the actor has not begun, and never may
            watch(self._proc.node, self._proc.pid, self.close)
        return not over

    def watch(self, then: Callable[[], None]) -> None:
        """Call ``then`` when the process has ended. That function must close the inbox."""
        self._is_watched = True
        watch(self._proc.node, self._proc.pid, then)

    def _lost(self, item: Any) -> None:
        """Fail the future of an envelope that the limit of the mailbox has refused or dropped."""
        with self._lock:
            envelope = self._asked.pop(id(item), None)
        if envelope is not None and envelope.reply_to is not None and self._proc.limit is not None:
            called = ("pykka", "ask", (self._proc.pid, envelope.message))
            fail(envelope.reply_to, CallExit((MAILBOX_FULL, self._proc.limit.size), called))

    def get(self) -> Envelope[Any]:
        """Return the envelope to handle. Raises ``Handled`` on the second call."""
        envelope, self.next = self.next, None
        if envelope is None:
            raise Handled
        return envelope

    def empty(self) -> bool:
        return not queue_length(self._proc)

    def take_future(self, envelope: Envelope[Any]) -> pykka.Future[Any]:
        """Return the future of an envelope, which the caller is about to answer."""
        with self._lock:
            self._asked.pop(id(envelope), None)
        assert envelope.reply_to is not None
        return envelope.reply_to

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
    else:
        fail(future, pykka.ActorDeadError("the actor stopped before it answered"))


class ActorRecord:
    def __init__(self, proc: Process, actor: pykka.ThreadingActor) -> None:
        self.proc = proc
        self.actor = actor
        self.leaves = False  # whether ``ProcessExit`` in its code ends the actor
        self.inbox: Inbox = proc.actor_ref.actor_inbox
        self._reason: Any = None
        self._receive: Callable[[Any], Any] = actor._handle_receive
        self._failed: Callable[..., None] = actor._handle_failure

    def begin(self) -> None:
        """Do what ``ActorClass.start`` does, but without a thread and with hooks in the loop."""
        actor: Any = self.actor
        ref, queue = actor.actor_ref, actor.actor_inbox
        if type(ref) is pykka.ActorRef:
            ref.__class__ = SupervisedRef
        actor.actor_inbox = ref.actor_inbox = self.inbox
        self._take_over(queue)
        actor._handle_receive = self._handle_receive
        actor._handle_failure = self._handle_failure
        self.proc.actor_ref.follow(ref)
        self.proc.actor_ref = ref
        pykka.ActorRegistry.register(actor.actor_ref)
        self.inbox.watch(self.over)

    def _take_over(self, queue: Any) -> None:
        """Move what ``__init__`` has sent to its own reference. As in Pykka, that comes first."""
        envelopes: list[Envelope[Any]] = []
        while not queue.empty():
            envelopes.append(queue.get())
        if self.inbox.is_used:
            self.inbox.put_first(envelopes)
        else:  # keep them in order with what ``__init__`` has sent to its own pid
            for envelope in envelopes:
                self.inbox.put(envelope)

    def over(self) -> None:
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
        reason = NORMAL if self._reason is None else self._reason
        return Stop(reason) if self.actor.actor_stopped.is_set() else None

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
    """The future for the answer to one message; it drops the value if the actor is exiting.

    ``to`` is the caller of a ``gen_server.call``, or the envelope of Pykka's ``ask``.
    """

    def __init__(self, record: ActorRecord, to: From | Envelope[Any]) -> None:
        super().__init__()
        self.record = record
        self.to = to

    def set(self, value: Any | None = None) -> None:
        if self.record.leaves:
            return
        if isinstance(self.to, From):
            answer_call(self.record.proc, self.to, True, value)
        else:
            self.record.inbox.take_future(self.to).set(value)

    def set_exception(self, exc_info: Any = None) -> None:
        exc_info = exc_info or sys.exc_info()
        if isinstance(self.to, From):
            answer_call(self.record.proc, self.to, False, reason_of(exc_info[1]))
        else:
            self.record.inbox.take_future(self.to).set_exception(exc_info)


class ActorServer(GenServer[pykka.ThreadingActor]):
    """The process that runs a Pykka actor; ``sys`` shows the actor as its state."""

    _otpy_runs_user_code = True
    _otpy_ends_in_order = True  # so that its supervisor's "shutdown" leads to ``on_stop``
    record: ActorRecord
    actor_class: type[pykka.ThreadingActor] = pykka.ThreadingActor

    @classmethod
    def _otpy_is_cast(cls, item: Any) -> bool:
        is_told = _of_pykka(item) and item.reply_to is None
        return is_told or super()._otpy_is_cast(item)

    def _otpy_attach(self, proc: Process, arg: Any) -> None:
        self.actor_class = arg[0]
        proc.actor_ref = StartingRef(proc, arg[0], Inbox(proc))

    def _otpy_callback_class(self) -> type:
        return self.actor_class

    def _otpy_initial_call(self) -> str:
        return f"{__name__}.ActorServer.init"  # programs may compare what ``process.info`` gives

    def _otpy_shown_code(self) -> str:
        return function_name(self.actor_class)

    def init(self, arg: Any) -> Any:
        actor_class, args, kwargs = arg
        self.record = ActorRecord(current(), actor_class(*args, **kwargs))
        self.record.begin()
        return Ok(self.record.actor, continue_="start")

    def _otpy_succeeded_by(self, module: type[Any]) -> NoReturn:
        raise CodeChangeRefused(("not_supported", type(self.record.actor).__qualname__))

    def _otpy_sees_messages(self) -> bool:
        return True

    def handle_continue(self, arg: Any, actor: pykka.ThreadingActor) -> Any:
        loop: Any = current().server
        loop.is_in_init = True  # so that a thread of ``on_start`` belongs to the term for good
        try:
            self.record.set_up()
        finally:
            loop.is_in_init = False
        return self.record.ended()

    def handle_call(self, request: Any, from_: From, actor: pykka.ThreadingActor) -> Any:
        answer_to = Answer(self.record, from_)
        return self.record.run(Envelope(request, reply_to=answer_to)) or NoReply()

    def handle_cast(self, request: Any, actor: pykka.ThreadingActor) -> Any:
        return self.record.run(Envelope(request))

    def handle_info(self, message: Any, actor: pykka.ThreadingActor) -> Any:
        if not _of_pykka(message):
            return self.record.run(Envelope(message))
        if message.reply_to is not None:
            message = Envelope(message.message, reply_to=Answer(self.record, message))
        return self.record.run(message)

    def terminate(self, reason: Any, actor: pykka.ThreadingActor) -> None:
        self.record.stop()


def _of_pykka(message: Any) -> bool:
    return isinstance(message, Envelope)
