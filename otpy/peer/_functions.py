"""Isolated functions, for tasks and jobs: the current process runs one in a child OS process."""

import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from otpy import process
from otpy.behaviours.isolation import TimeLimit
from otpy.distribution.codec import Form, encode, encode_apart
from otpy.distribution.codec.naming import is_named
from otpy.peer._loading import loaded
from otpy.peer._program import PATIENCE, Program, StartLimit, end_all
from otpy.peer._wire import Packed, pack
from otpy.runtime._current import current
from otpy.runtime.reports import function_name
from otpy.runtime.threads import ThreadProcess
from otpy.terms.errors import NotSendable, ProcessExit, StartError
from otpy.terms.values import type_of


class Workers:
    """The OS processes of a stream that wait for its next item, so that each starts only once."""

    def __init__(self, size: int) -> None:
        self.size = size
        self._lock = threading.Lock()
        self._idle: list[Program] | None = []  # None once the stream is over

    def take(self) -> Program | None:
        """Return an OS process that has no owner, if there is one."""
        with self._lock:
            while self._idle:
                program = self._idle.pop()
                if program.runs:
                    return program
        return None

    def keep(self, program: Program) -> bool:
        """Take an OS process from its owner; return False if it is not needed any more."""
        program.release()
        with self._lock:
            if self._idle is not None:
                self._idle.append(program)
            return self._idle is not None

    def close(self) -> None:
        """End the OS processes, and wait for that."""
        with self._lock:
            idle, self._idle = self._idle or [], None
        end_all(idle)


def check(fn: Callable[..., Any], args: tuple[Any, ...] = ()) -> None:
    """Raise ``NotSendable`` unless a child could get the function and its arguments."""
    function, args, keywords = _parts(fn, args)
    encode(function, "function")
    encode_apart(args, Form.MESSAGE)
    encode_apart(keywords, Form.MESSAGE)


def _parts(fn: Any, args: tuple[Any, ...]) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
    """Return the function, the arguments and the keywords of a call, as the child gets them.

    A callable that is no Python function, as those of NumPy, Cython and ``functools.cache`` are,
    is replaced by its module and name if it is found there.
    """
    keywords: dict[str, Any] = {}
    while type_of(fn) is partial:
        fn, args, keywords = fn.func, (*fn.args, *args), fn.keywords | keywords
    if not is_named(fn):
        module, name = getattr(fn, "__module__", None), getattr(fn, "__qualname__", None)
        if isinstance(module, str) and isinstance(name, str) and loaded(module, name) is fn:
            fn = module, name
    return fn, args, keywords


class Call:
    """A call that the process which makes it runs in a child. Raises ``NotSendable`` when made.

    The arguments are copied at once. Without ``wanted`` the result stays in the child. Reports
    show the function ``named``, if that is given.
    """

    def __init__(
        self,
        fn: Callable[..., Any],
        args: tuple[Any, ...],
        max_memory: int | None,
        wanted: bool = True,
        workers: Workers | None = None,
        named: Any = None,
        limit: TimeLimit | None = None,
    ) -> None:
        try:
            self._packed: Packed | None = pack(_parts(fn, args))
        except NotSendable:
            check(fn, args)  # raises with the path from the function or the arguments
            raise
        self._name = function_name(named or fn)
        self._max_memory = max_memory
        self._wanted = wanted
        self._workers = workers
        self._limit = limit

    def __call__(self) -> Any:
        """Run the function and return its result, or raise an exception like its own."""
        me, workers = current(), self._workers
        packed, self._packed = self._packed, None
        assert isinstance(me, ThreadProcess)
        assert packed is not None
        program = None if workers is None else workers.take()
        timed = program is None and self._limit is not None
        if program is None:
            program = self._start(me)
        else:
            program.belong_to(me)
            self._began(program)
        program.doing = lambda: f"Function: {self._name}"
        reused = False
        try:
            result = program.request("function", (me.pid, self._wanted, timed), packed)[1]
            if workers is not None and me.alive and not program.guests:
                reused = workers.keep(program)
        finally:
            if not reused:
                program.close(PATIENCE)
        return result

    def _start(self, me: ThreadProcess) -> Program:
        """Start an OS process. If the function has a time limit, its imports have their own."""
        limit = None
        if self._limit is not None:
            seconds = max(self._limit.import_seconds, self._limit.seconds)
            text = (
                f"the imports of {self._name} took longer than {seconds:g} s; if they need more "
                "time, raise timeout="
            )
            limit = StartLimit(seconds, text)
        try:
            size = self._workers.size if self._workers else None
            program = Program(me, self._max_memory, limit=limit, workers=size)
        except StartError as error:
            raise ProcessExit(error.reason) from None
        if limit is not None:
            program.began = partial(self._began, program)
        return program

    def _began(self, program: Program) -> None:
        program.began = lambda: None  # a reference cycle would keep its memory
        if self._limit is not None:
            program.started()
            process.send(self._limit.keeper, self._limit.message)
