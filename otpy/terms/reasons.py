"""Exit reasons.

A reason is any value that can be sent. OTP's atoms are plain strings. A process whose code raised
exits with a ``Crash``.
"""

from typing import Any, Final

from otpy.terms.data_class import DataClass
from otpy.terms.texts import late_traceback, shown, shown_result, text_of, type_name
from otpy.terms.values import is_tuple, same

NORMAL: Final = "normal"
SHUTDOWN: Final = "shutdown"
KILL: Final = "kill"
KILLED: Final = "killed"
NOPROC: Final = "noproc"
NOCONNECTION: Final = "noconnection"
GREEN_LIMIT: Final = "green_limit"  # a green process has blocked its scheduler for too long
STALL_LIMIT: Final = "stall_limit"  # a behaviour's callback has run for too long
MAILBOX_FULL: Final = "mailbox_full"  # ``max_queue`` has ended a call or a process
same_reason = same  # compares reasons of any type
MAX_TEXT = 10_000  # characters of an exception's text in a Crash


class Crash(DataClass, frozen=True):
    """The exit reason of a process whose code raised: OTP's ``{Error, Stacktrace}``.

    ``type`` is the exception class's qualified name (``ValueError``, ``shop.orders.OutOfStock``),
    ``message`` is its text, and ``traceback_text`` is the traceback as Python prints it. Very long
    strings are cut. Two crashes are equal if their types and messages are, and the ``repr`` has
    only these.

    If the OS process of an isolated server or task dies, ``type`` says what has happened to that
    *child*:

    - "SIGSEGV", "SIGKILL" and so on: a signal ended the child.
    - "ExitCode": the child called ``os._exit``, or ``exit`` in C.
    - "MaxMemory": the child's resident memory exceeded ``max_memory`` bytes; otpy polls this, so a
      child can overshoot.
    - "StartTimeout": the imports and ``init`` took longer than the class option ``start_timeout``
      (60 s).
    - "WorkerTimeout": a request took longer than the ``timeout`` of its pool.
    - "OutOfMemory": Linux killed the child for lack of memory; otpy asks the kernel to choose a
      child before the parent.
    - "LeaseExpired": the child ran a ``Task`` or a ``Command`` that had won an election, and its
      lease was renewed too late.
    - "ForkServerEnded": somebody killed the helper process from which the node forks its children.
    """

    type: str
    message: str
    traceback_text: str = ""
    __uncompared__ = ("traceback_text",)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Crash):
            return NotImplemented
        return (self.type, self.message) == (other.type, other.message)

    def __hash__(self) -> int:
        return hash((self.type, self.message))

    def __repr__(self) -> str:
        return f"Crash(type={self.type!r}, message={self.message!r})"

    def __str__(self) -> str:
        return f"({self.type}) {self.message}"

    def __reduce__(self) -> tuple[Any, ...]:
        return Crash, (self.type, self.message, self.traceback_text)

    @classmethod
    def of(cls, error: BaseException) -> "Crash":
        """Return the ``Crash`` of an exception, which unlike the exception can always be sent."""
        late: Any = late_traceback(error)
        return cls(type_name(error), text_of(error, MAX_TEXT), late)


# Python takes longer to print a traceback than a supervisor needs for a restart, and few are read.
# So a crash keeps a function that prints it, until someone reads the text.
_TRACEBACK: Any = Crash.__dict__["traceback_text"]  # the descriptor of the slot


def _traceback_text(crash: Crash) -> str:
    text = _TRACEBACK.__get__(crash)
    if callable(text):
        text = text()
        _TRACEBACK.__set__(crash, text)
    return str(text)


type.__setattr__(Crash, "traceback_text", property(_traceback_text, _TRACEBACK.__set__))


def is_word(reason: object, *words: str) -> bool:
    """Return whether the reason is one of these atoms.

    This never calls the comparison of a value that is not a str, because that may be user code that
    raises, and the caller may be on a thread that many processes share.
    """
    if type(reason) is str:
        return reason in words
    return issubclass(type(reason), str) and any(str.__eq__(word, reason) for word in words)


def is_shutdown(reason: object) -> bool:
    """Return whether the reason is a graceful end in OTP: normal, shutdown, ("shutdown", x)."""
    if is_word(reason, NORMAL, SHUTDOWN):
        return True
    return is_tuple(reason) and len(reason) == 2 and is_word(reason[0], SHUTDOWN)


def is_demotion(reason: Any) -> bool:
    """Return whether a child ended because it lost its cluster-wide name or the lease of it."""
    if not is_tuple(reason):
        return False
    return (len(reason) >= 3 and is_word(reason[0], "name_conflict")) or (
        len(reason) == 2 and is_word(reason[0], "lease_lost", "name_lost")
    )


def start_failure(reason: Any) -> str | None:
    """Return what the reason of a failed start means, if otpy gave the reason; else None."""
    if is_word(reason, "system_limit"):
        return (
            "system_limit: the operating system allows no more threads; "
            "a process with green=True needs none"
        )
    if not is_tuple(reason) or not reason:
        return None
    word, rest = reason[0], reason[1:]
    if len(rest) == 1 and is_word(word, "bad_return_value"):
        return (
            f"init returned {shown_result(rest[0])}; expected Ok(state), IGNORE or Stop(reason); "
            "a timeout= is seconds of at least 0, or None"
        )
    if len(rest) == 1 and is_word(word, "not_importable", "not_sendable", "system_limit"):
        return text_of(rest[0], MAX_TEXT)
    if len(rest) == 1 and is_word(word, "no_interpreter", "unreadable_row", "store_refused"):
        return text_of(rest[0], MAX_TEXT)
    if len(rest) == 1 and is_word(word, "name_refused", "election_refused"):
        return text_of(rest[0], MAX_TEXT)
    if len(rest) == 1 and is_word(word, "already_started"):
        return (
            f"{text_of(reason)}: that process has the name (stop it first; in tests, use the "
            "fixture start_supervised, which stops its child after each test)"
        )
    if len(rest) == 1 and is_word(word, "bad_return_from_init"):
        result = shown_result(rest[0])
        return f"init returned {result}; expected Ok(state, data), IGNORE or Stop(reason)"
    if len(rest) == 1 and is_word(word, "bad_return") and is_tuple(rest[0]) and len(rest[0]) == 3:
        module, function, got = rest[0]
        if is_word(function, "init"):
            owner = getattr(module, "__qualname__", None) or shown(module)
            return f"{owner}.init returned {shown(got)}; expected supervisor.init(...) or IGNORE"
    if len(rest) == 2 and is_word(word, "cluster_not_ready") and isinstance(rest[0], (list, tuple)):
        nodes: Any = rest[0]  # pyright: ignore[reportUnknownVariableType]
        names = ", ".join(map(str, nodes))
        return f"only {len(nodes)} of {shown(rest[1])} nodes were there in time: {names}"
    return None
