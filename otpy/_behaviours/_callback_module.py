"""Base classes of all behaviours: class options, child specification and kind of process.

A subclass owns its namespace. So whatever otpy keeps in these classes for itself has the prefix
``_otpy_``; the other names are the documented callbacks.
"""

from collections.abc import Callable, Iterable
from typing import Any, ClassVar, Literal, Unpack, get_args

from otpy._behaviours._coroutines import wraps_coroutine_function
from otpy._behaviours._definitions import check_callbacks, check_start, misspelling
from otpy._behaviours._methods import Methods, methods_of
from otpy._behaviours._rebinding import Doubt, judged
from otpy._behaviours.child_spec import ChildOptions, ChildSpec, check, keyed, of_class
from otpy._behaviours.isolation import Isolation
from otpy._runtime.arguments import check_flag
from otpy._runtime.limits import LimitOptions, Overflow, limit_options
from otpy._runtime.process_state import Cast, Process
from otpy._runtime.reports import stands_for_another
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import BadArgument, BadChildSpec, OtpyError
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.texts import shown, text_of
from otpy.terms.values import UNSET, Seconds, all_in_seconds, in_seconds, is_seconds

CHILD_OPTIONS = ("restart", "shutdown", "backoff", "significant", "id")
OPTIONS = ("name", "hide_state", "max_queue", "overflow", "green", *CHILD_OPTIONS)
Interrupt = Literal["once", "never"]


class CommonOptions(ChildOptions, total=False):
    """The class options of ``ChildClass``."""

    name: str | type | Global | Via | Callable[[Any], Any] | None
    hide_state: bool
    max_queue: int | None
    overflow: Overflow | None


class ProcessOptions(CommonOptions, total=False):
    green: bool


class ClassOptions(ProcessOptions, total=False):
    interrupt: Interrupt
    stall_limit: Seconds | None
    terminate_on_shutdown: bool
    kernel: bool  # for otpy's own servers


# ``sys.change_code``: another class takes over the state of a suspended process.


class CodeChangeRefused(OtpyError):
    """A refused change of code: the process stays as it is, and the caller gets ``reason``."""

    def __init__(self, reason: Any) -> None:
        super().__init__(text_of(reason))
        self.reason = reason


def successor(
    old: "CallbackModule", module: "type[CallbackModule]", behaviour: "type[CallbackModule]"
) -> Any:
    """Return an object of the class that takes over, with the attributes of the old object.

    Raises ``CodeChangeRefused`` for a class of another behaviour, or of another kind of process.
    """
    if not issubclass(module, behaviour):
        raise CodeChangeRefused(
            ("bad_module", f"{shown(module)} is not a {behaviour.__name__} class")
        )
    if module._otpy_is_async is not type(old)._otpy_is_async:
        why = f"{module.__qualname__} and the old class must both have async callbacks, or neither"
        raise CodeChangeRefused(("bad_module", why))
    new = instance_of(module)
    vars(new).update({key: one for key, one in vars(old).items() if key not in old._otpy_judged})
    return new


def _check_name(cls: "type[ChildClass]", name: object) -> None:
    if not cls._otpy_takes_name:
        raise BadArgument(
            f"class {cls.__name__}: this kind of class takes no option name=; to run it on one "
            f"node only, use supervisor.child_spec({cls.__name__}, election=...)"
        )
    if not (name is None or isinstance(name, (str, Global, Via)) or callable(name)):
        raise BadArgument(
            f"class {cls.__name__}: name={shown(name)}; expected a str, a class, Global(...), "
            "Via(...), or a function of the start argument that returns one"
        )


def checked_stall_limit(cls: type, limit: Any) -> float:
    seconds = in_seconds(limit)
    if not is_seconds(seconds) or seconds == 0:
        raise BadArgument(
            f"class {cls.__name__}: stall_limit={shown(limit)}; expected seconds above 0, or a "
            "timedelta"
        )
    return seconds


def _check_terminate_on_shutdown(cls: "type[CallbackModule]", value: bool) -> None:
    what = f"class {cls.__name__}: terminate_on_shutdown"
    check_flag(what, value)
    if issubclass(cls, SupervisorClass):
        raise BadArgument(f"{what}: a supervisor has no terminate; give the option to its children")
    if cls._otpy_ends_in_order and not value:
        raise BadArgument(f"{what}=False: a Leader or a class with every= always runs terminate")


def instance_of[T](cls: type[T]) -> T:
    """Return the object on which a process calls its callbacks. Raises ``BadArgument``."""
    check_start(cls)
    try:
        made = cls()
    except TypeError as error:
        has_run_init = error.__traceback__ is not None and error.__traceback__.tb_next is not None
        if has_run_init or getattr(cls, "__abstractmethods__", None):
            raise  # this TypeError was not caused by a missing argument
        raise TypeError(
            f"{error}; otpy calls {cls.__name__}() without arguments, and passes the argument of "
            "the start to init, so take it there: def init(self, arg)"
        ) from None
    if isinstance(made, CallbackModule):
        for name in made._otpy_judged:
            vars(made)[name] = judged(made, name, made._otpy_doubts[name])
    return made


def name_of(cls: Any, arg: Any, given: Any = None) -> Any:
    """Return the name under which a class starts: ``given``, or else its class option."""
    name = cls._otpy_name[0]
    if given is not None or name is None:
        return given
    return name if isinstance(name, (str, type, Global, Via)) else name(arg)


class ChildClass:
    """A class that can be a supervisor's child; its class options set the child specification."""

    _otpy_child_options: ClassVar[dict[str, Any]] = {}
    _otpy_default_restart: ClassVar[str] = "permanent"
    # True if the user has given ``backoff=``, and no subclass has given ``restart=`` since.
    _otpy_states_backoff: ClassVar[bool] = False
    _otpy_has_users_backoff: ClassVar[bool] = False  # True if a class of the user has ``backoff=``
    _otpy_own_options: ClassVar[tuple[str, ...]] = ()  # added by the behaviour, for the error text
    _otpy_limit: ClassVar[LimitOptions | None] = None

    _otpy_flaw: ClassVar[str | None] = None  # why it cannot start; it may be a good base class
    _otpy_takes_name: ClassVar[bool] = False
    _otpy_name: ClassVar[tuple[Any]] = (None,)  # in a tuple, so that a function is no method
    _otpy_hides_state: ClassVar[bool] = False
    _otpy_methods: ClassVar[Methods] = {}  # the methods that are requests
    _otpy_results: ClassVar[tuple[type, ...]] = ()  # what these may return besides a plain reply

    def __init_subclass__(
        cls,
        *,
        name: Any = UNSET,
        hide_state: bool | None = None,
        max_queue: int | None = None,
        overflow: Overflow | None = None,
        **options: Unpack[ChildOptions],
    ) -> None:
        super().__init_subclass__()
        if name is not UNSET:
            _check_name(cls, name)
            cls._otpy_name = (name,)
        if hide_state is not None:
            check_flag(f"class {cls.__name__}: hide_state", hide_state)
            cls._otpy_hides_state = hide_state
        if "election" in options:
            raise BadArgument(
                f"class {cls.__name__}: only a Leader has the class option 'election'; give it to "
                f"the child instead: supervisor.child_spec({cls.__name__}, election=...)"
            )
        unknown = sorted(set(options) - {*OPTIONS})
        if unknown:
            *most, last = (*cls._otpy_own_options, *OPTIONS)
            raise BadArgument(
                f"class {cls.__name__} got the option {shown(unknown[0])}; expected "
                f"{', '.join(most)} or {last}"
            )
        cls._otpy_flaw = misspelling(cls)
        cls._otpy_methods = methods_of(cls)
        if cls._otpy_methods and not cls._otpy_results:
            raise BadArgument(f"class {cls.__name__}: @gen_server.request needs a GenServer")
        try:
            cls._otpy_limit = limit_options(max_queue, overflow, cls._otpy_limit)
        except BadArgument as bad:
            raise BadArgument(f"class {cls.__name__}: {bad}") from None
        if cls._otpy_limit is not None and issubclass(cls, SupervisorClass):
            raise BadArgument(
                f"class {cls.__name__}: a supervisor takes no max_queue; limit its children"
            )
        cls._otpy_child_options = {**cls._otpy_child_options, **all_in_seconds(options)}
        if "backoff" in options or "restart" in options:
            cls._otpy_states_backoff = "backoff" in options
        if "backoff" in options:
            cls._otpy_has_users_backoff = not stands_for_another(cls)
        made: dict[str, Any] = {"id": cls, "start": (cls.start_link, ()), **cls._otpy_child_options}
        try:
            keyed(check(ChildSpec(**made)))
        except BadChildSpec as bad:
            raise BadChildSpec(bad.reason, f"class {cls.__name__}: {bad}") from None

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        """Start the process, linked to the caller."""
        raise NotImplementedError

    @classmethod
    def child_spec(cls, arg: Any, /) -> Any:
        """Return the child specification for a supervisor."""
        return of_class(cls, arg)


class FunctionClass(ChildClass):
    """The base of ``Agent`` and ``Task``, whose subclasses run one function in the process."""

    green: ClassVar[bool] = False

    def __init_subclass__(
        cls, *, green: bool | None = None, **options: Unpack[CommonOptions]
    ) -> None:
        super().__init_subclass__(**options)
        if green is not None:
            check_flag(f"class {cls.__name__}: green", green)
            cls.green = green


class CallbackModule(ChildClass):
    _otpy_kind: ClassVar[str] = "thread"
    _otpy_is_async: ClassVar[bool] = False
    _otpy_isolation: ClassVar[Isolation | None] = None  # only a plain GenServer can have it
    _otpy_ends_in_order: ClassVar[bool] = False  # its parent's exit signal runs ``terminate``
    # The class option, which adds to ``_otpy_ends_in_order``. It is None if no class has given it.
    _otpy_terminate_on_shutdown: ClassVar[bool | None] = None
    _otpy_interrupt: ClassVar[Interrupt] = "once"  # for a thread that outlives its process
    _otpy_own_options: ClassVar[tuple[str, ...]] = (
        "interrupt",
        "stall_limit",
        "terminate_on_shutdown",
    )
    _otpy_takes_name = True
    _otpy_forwards_casts: ClassVar[bool] = False  # True if otpy's server passes on a user's casts
    # The next three attributes decide how long a callback may run (``_singleton/holders.py``). When
    # one of otpy's servers wraps a user's class, the server sets ``_otpy_runs_user_code`` and
    # ``_otpy_stall_limit`` on behalf of that class.
    _otpy_is_holder: ClassVar[bool] = False  # True for a ``Leader``, even while it is not leading
    _otpy_runs_user_code = False
    _otpy_stall_limit: float | None = None
    _otpy_needs_reserve: ClassVar[bool] = False  # see ``needs_reserve`` in ``process_state.py``
    # The class's default ``shutdown`` time in seconds. If the user keeps this default, the deadline
    # of the program's stop applies instead.
    _otpy_default_shutdown: ClassVar[float | None] = None
    # The callbacks that may lose an assignment to the state, and so are judged when they return.
    _otpy_doubts: ClassVar[dict[str, list[Doubt]]] = {}
    _otpy_judged: ClassVar[tuple[str, ...]] = ()  # those that are wrapped on the server's object
    _otpy_keeps_first_state: ClassVar[bool] = False  # known only if there are doubts

    def __init_subclass__(
        cls,
        *,
        green: bool | None = None,
        kernel: bool = False,
        interrupt: Interrupt | None = None,
        stall_limit: Seconds | None = None,
        terminate_on_shutdown: bool | None = None,
        **options: Unpack[CommonOptions],
    ) -> None:
        super().__init_subclass__(**options)
        if green is not None:
            check_flag(f"class {cls.__name__}: green", green)
        if interrupt is not None:
            if interrupt not in get_args(Interrupt):
                raise BadArgument(
                    f"class {cls.__name__}: interrupt={shown(interrupt)}; expected 'once' or "
                    "'never'"
                )
            cls._otpy_interrupt = interrupt
        if stall_limit is not None:
            cls._otpy_stall_limit = checked_stall_limit(cls, stall_limit)
        if terminate_on_shutdown is not None:
            _check_terminate_on_shutdown(cls, terminate_on_shutdown)
            cls._otpy_terminate_on_shutdown = terminate_on_shutdown
        callbacks = [getattr(cls, name) for name in cls._otpy_callbacks()]
        callbacks += [method.function for method in cls._otpy_methods.values()]
        cls._otpy_is_async = any(map(is_coroutine_function, callbacks))
        if cls._otpy_is_async:
            cls._otpy_kind = "async"
        elif kernel:
            cls._otpy_kind = "kernel"
        elif green is not None:
            cls._otpy_kind = "green" if green else "thread"
        callbacks.append(getattr(cls, "handle_alarm", None))
        if cls._otpy_kind == "green" and any(map(wraps_coroutine_function, callbacks)):
            cls._otpy_kind = "thread"  # the event loop cannot act for a green process
        check_callbacks(cls)

    @classmethod
    def _otpy_callbacks(cls) -> Iterable[str]:
        """Return the names of the callbacks that may be coroutine functions."""
        raise NotImplementedError

    @classmethod
    def _otpy_is_cast(cls, item: Any) -> bool:
        """Return whether an item of the mailbox is a cast of the user's, and not of otpy's own."""
        is_internal = stands_for_another(cls) and not cls._otpy_runs_user_code
        return issubclass(type(item), Cast) and (cls._otpy_forwards_casts or not is_internal)

    def _otpy_check_first_state(self, result: Any) -> None:
        """Raise ``TypeError`` if a callback would lose its ``+=`` on the state of this ``Ok``."""
        if self._otpy_keeps_first_state and result.continue_ is UNSET:
            for doubts in self._otpy_doubts.values():
                if complaint := doubts[0].complaint(result.state):
                    raise TypeError(complaint)

    def _otpy_attach(self, proc: Process, arg: Any) -> None:
        """Prepare for a process that is about to start, before anybody can find its name."""

    def _otpy_parent_has_returned(self, proc: Process) -> None:
        """Note that the process is about to stop, because its parent has ended with "normal"."""

    def _otpy_succeeded_by(self, module: type[Any]) -> "CallbackModule":
        """Return an object of the class that takes over; the process may have no state yet."""
        raise CodeChangeRefused(("not_supported", type(self).__qualname__))

    def _otpy_changed_to(
        self, module: type[Any], old_vsn: Any, state: Any, extra: Any
    ) -> "tuple[CallbackModule, Any]":
        """Return the new callbacks and state for ``sys.change_code``."""
        raise CodeChangeRefused(("not_supported", type(self).__qualname__))

    def _otpy_sees_messages(self) -> bool:
        """Return whether a message, such as an ``Exit``, reaches a callback of the user."""
        handler = getattr(type(self), "handle_info", None)
        return not str(getattr(handler, "__module__", "")).startswith("otpy.")

    def _otpy_callback_class(self) -> type:
        return type(self)

    def _otpy_initial_call(self) -> str:
        """Return the initial call for reports and ``process.info``: the class's ``init``."""
        cls = self._otpy_callback_class()
        return f"{cls.__module__}.{cls.__qualname__}.init"

    def _otpy_shown_code(self) -> str | None:
        """Return the name of the user's code for reports, if the initial call does not have it."""
        return None


class SupervisorClass(CallbackModule):
    """The base of the supervisor classes, whose ``init`` a process of otpy calls."""

    _otpy_own_options: ClassVar[tuple[str, ...]] = ("interrupt", "stall_limit")

    @classmethod
    def _otpy_callbacks(cls) -> Iterable[str]:
        return ()
