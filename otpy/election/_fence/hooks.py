"""Every change that the fence makes to Python and to other libraries.

Nothing is changed until the program has an election or a ledger that can fence, or calls
``election.fence``. Each wrapper calls the method that it has found, so it may come before or after
the wrappers of Sentry and OpenTelemetry. ``docs/internals.md`` lists the hooks.
"""

import sys
import threading
import weakref
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING, Any

from otpy._behaviours.isolation import repeat_in_isolated_terms
from otpy._runtime._ending import origins
from otpy._runtime._ending.loans import lend_to_thread, run_in_terms
from otpy._runtime._ending.term import Term
from otpy._runtime._watch.interrupt import package_of
from otpy.election._fence import leases
from otpy.election._fence.mark import Mark, ReadOnly
from otpy.election._fence.places import PLACES, Place
from otpy.election._reports import LOG
from otpy.terms.errors import BadArgument, LeaseLost
from otpy.terms.texts import shown
from otpy.terms.values import type_of

if TYPE_CHECKING:
    from otpy.election._fence.for_sqlalchemy import DialectFence

# The names of modules.
DJANGO = "django.db.backends.base.base"
DJANGO_POSTGRES = "django.db.backends.postgresql.base"
POOLS = "multiprocessing.pool"
PROCESSES = "multiprocessing.process"
# Each of these has a ``ProcessPoolExecutor``. joblib and scikit-learn use the last one.
PROCESS_EXECUTORS = (
    "concurrent.futures.process",
    "loky.process_executor",
    "joblib.externals.loky.process_executor",
)
# The OS processes of these packages serve anybody, so only their jobs are fenced.
POOL_PACKAGES = ("concurrent", "joblib", "loky", "multiprocessing")
# The same goes for the threads of these. A process of otpy has terms of its own.
THREAD_PACKAGES = (*POOL_PACKAGES, "aiosqlite", "anyio", "otpy", "psycopg_pool", "trio")

POOL_METHODS = (
    "apply_async",
    "imap",
    "imap_unordered",
    "map",
    "map_async",
    "starmap",
    "starmap_async",
)
FENCE = "otpy_fence"  # the attribute in which a dialect of SQLAlchemy stores its ``DialectFence``
_LOCK = threading.RLock()  # nothing is imported under it
_DONE = set[str]()
_INSISTED = set[str]()  # the addresses of the engines for which an isolated child's parent insists


def protect(place: Place) -> None:
    """Turn the fence on for the table of an election or a ledger."""
    PLACES.add(place)
    install()


def install(_argument: str = "") -> None:
    """Hook into threads, into the libraries that are loaded, and into the others once they are."""
    with _LOCK:
        if _is_first("threads"):
            repeat_in_isolated_terms(install, "")
            _wrap(ThreadPoolExecutor, "submit", _submit)
            _wrap(Future, "add_done_callback", _add_done_callback)
            _wrap(threading.Thread, "start", _start)
            sys.meta_path.insert(0, _AfterImport())
    for library, hook in LIBRARIES.items():
        if library in sys.modules and library not in _DONE:
            hook()


def _is_first(name: str) -> bool:
    is_first = name not in _DONE
    _DONE.add(name)
    return is_first


def _wrap(cls: type, name: str, wrapper: Callable[..., Any]) -> None:
    method = getattr(cls, name)

    @wraps(method)
    def wrapped(*args: Any, **named: Any) -> Any:
        return wrapper(method, *args, **named)

    setattr(cls, name, wrapped)


def _hook_class(module: str, name: str, methods: Sequence[str], wrapper: Any) -> None:
    cls = getattr(import_module(module), name)
    with _LOCK:
        if _is_first(module):
            for method in methods:
                _wrap(cls, method, wrapper)


# Threads and pools.


def _submit(submit: Any, pool: Any, job: Any, /, *args: Any, **named: Any) -> Any:
    """Let a job carry its terms, because the pool's worker may serve other code too."""
    if is_instance(pool, "concurrent.futures.interpreter.InterpreterPoolExecutor"):
        return submit(pool, job, *args, **named)  # otpy cannot be imported in a subinterpreter
    terms = origins.current_terms()
    has_threads = isinstance(pool, ThreadPoolExecutor) or is_instance(pool, f"{POOLS}.ThreadPool")
    # Isolated code has no terms here, but its parent has.
    job = partial(_run, terms, job) if has_threads and _has_fence(terms) else _for_os_process(job)
    if not _has_fence(terms):
        return submit(pool, job, *args, **named)
    # A thread that the pool starts now does not belong to the caller.
    result: Any = run_in_terms([], submit, pool, job, *args, **named)
    for term in terms if isinstance(pool, Executor) else ():
        if term.is_leadership and term.fence is not None:
            term.add_job(result)
    return result


def _submit_to_pool(submit: Any, pool: Any, /, func: Any, *args: Any, **named: Any) -> Any:
    """Submit a job to a ``Pool``, whose methods take their callbacks after three arguments."""
    args = (*args[:2], *map(_callback, args[2:]))
    named |= {name: _callback(named[name]) for name in named if name.endswith("callback")}
    return _submit(submit, pool, func, *args, **named)  # ``func`` may be given by its name


def _add_done_callback(add: Any, future: Any, /, fn: Any) -> Any:
    return add(future, _callback(fn))


def _callback(callback: Any) -> Any:
    """Let a callback carry its terms, because it may write, or submit more jobs as joblib's do."""
    terms = origins.current_terms()

    def call(result: Any) -> None:
        with suppress(LeaseLost):  # it is logged, and would end the thread that serves a ``Pool``
            _run(terms, callback, result)

    return call if callback is not None and _has_fence(terms) else callback


def _for_os_process(job: Callable[..., Any]) -> Callable[..., Any]:
    marks = origins.with_terms(leases.marks_of)
    return partial(_run_copied, marks, job) if marks else job


def _run(terms: list[Term], job: Callable[..., Any], /, *args: Any, **named: Any) -> Any:
    try:
        return run_in_terms(terms, job, *args, **named)
    except LeaseLost as error:  # perhaps nobody asks for the job's result
        LOG.warning("the fence has refused a job of an executor: %s", error)
        raise


def _run_copied(marks: leases.Marks, job: Callable[..., Any], /, *args: Any, **named: Any) -> Any:
    install()
    return _run([CopiedTerm(mark) for mark in marks], job, *args, **named)


class CopiedTerm(leases.Claim):
    """A term in an OS process without a node, where only the database can check it."""

    __slots__ = ()
    has_node = False

    def __init__(self, mark: Mark | ReadOnly) -> None:  # pyright: ignore[reportMissingSuperCall]
        self.fence, self.name, self.is_over = mark, mark.name, False

    def is_confirmed(self) -> bool:
        return False

    def lost(self, consequence: str) -> LeaseLost:
        return LeaseLost(
            f"the term of {shown(self.name)} is over, or the role of this job in another "
            f"OS process may not read {self.fence.place.table}, {consequence}"
        )


def is_instance(value: object, *paths: str) -> bool:
    """Return whether a value has one of these classes, without importing their libraries."""
    for path in paths:
        module, _, name = path.rpartition(".")
        if isinstance(value, getattr(sys.modules.get(module), name, ())):
            return True
    return False


def _start_process(start: Any, process: Any, /) -> Any:
    """Let a ``multiprocessing.Process`` work for the terms of its starter, for its whole life."""
    run = process.run
    module = getattr(getattr(process, "_target", None) or run, "__module__", None) or ""
    if module.partition(".")[0] in POOL_PACKAGES or (job := _for_os_process(run)) is run:
        return start(process)
    process.run = job
    try:
        return start(process)
    finally:
        del process.run  # the child has its copy


def _start(start: Any, thread: threading.Thread, /, *args: Any, **named: Any) -> Any:
    if _has_fence(terms := origins.current_terms()) and not _is_worker(thread):
        lend_to_thread(thread, terms)
    if origins.LOAN.get() is None:
        return start(thread, *args, **named)
    return run_in_terms([], start, thread, *args, **named)  # else it may inherit the loan


def _is_worker(thread: threading.Thread) -> bool:
    package = package_of(getattr(thread, "_target", None) or type(thread))
    return package in THREAD_PACKAGES or thread.name.startswith("otpy")


def _has_fence(terms: list[Term]) -> bool:
    return any(term.fence is not None for term in terms)


# SQLAlchemy.


def insist_on_engine(engine: Any) -> None:
    """Do what ``election.fence`` does for an engine. Raises ``BadArgument``."""
    from otpy.election._fence.for_sqlalchemy import address_of, check_engine

    check_engine(engine)
    install()
    _fence_of(engine).insists = True
    repeat_in_isolated_terms(insist_on_address, address_of(engine))


def insist_on_address(address: str) -> None:
    """Do the same in an isolated child, for each engine that it creates with this address."""
    _INSISTED.add(address)
    install()


def _hook_sqlalchemy() -> None:
    from sqlalchemy.engine.default import DefaultExecutionContext

    with _LOCK:
        if not _is_first("sqlalchemy"):
            return
        create_cursor = DefaultExecutionContext.create_cursor

        # Each statement of a web request passes here, and an event would cost it more.
        @wraps(create_cursor)
        def wrapped(context: Any) -> Any:
            if not hasattr(context.dialect, FENCE):
                _find_engine(context)
            return create_cursor(context)

        setattr(DefaultExecutionContext, "create_cursor", wrapped)  # noqa: B010 - for type checkers


def _find_engine(context: Any) -> None:
    """Fence an engine just before its first statement."""
    if not (_INSISTED or context.dialect.name == "postgresql"):
        return
    from otpy.election._fence.for_sqlalchemy import address_of

    engine = context.root_connection.engine
    insists = address_of(engine) in _INSISTED
    if insists or context.dialect.name == "postgresql":
        _fence_of(engine).insists |= insists


def _fence_of(engine: Any) -> "DialectFence":
    from sqlalchemy import event

    from otpy.election._fence.for_sqlalchemy import DialectFence

    dialect = engine.dialect
    with _LOCK:
        if not hasattr(dialect, FENCE):
            made = DialectFence(dialect)
            for name, wrapper in made.wrappers().items():
                setattr(dialect, name, partial(wrapper, getattr(dialect, name)))
            event.listen(engine, "handle_error", made.explain_error, retval=True)
            setattr(dialect, FENCE, made)
    fence: DialectFence = getattr(dialect, FENCE)
    return fence


# Django.


def insist_on_alias(alias: str) -> None:
    """Do what ``election.fence`` does for an alias of ``DATABASES``."""
    from otpy.election._fence.for_django import INSISTED

    INSISTED.add(alias)
    install()
    repeat_in_isolated_terms(insist_on_alias, alias)


def _hook_django() -> None:
    from django.db.backends.base.base import BaseDatabaseWrapper
    from django.db.backends.utils import CursorWrapper

    from otpy.election._fence import for_django

    with _LOCK:
        if _is_first(DJANGO):
            for name in ("execute", "executemany", "callproc"):
                _wrap(CursorWrapper, name, for_django.execute)
            _wrap(CursorWrapper, "__getattr__", for_django.get_attribute)
            _wrap(BaseDatabaseWrapper, "commit", for_django.commit)
            for name in ("rollback", "connect"):
                _wrap(BaseDatabaseWrapper, name, for_django.end_transaction)


def _hook_debug_cursor() -> None:
    from django.db.backends.postgresql.base import CursorDebugWrapper

    from otpy.election._fence import for_django

    with _LOCK:
        if _is_first(DJANGO_POSTGRES):
            for name in for_django.COPY_METHODS.keys() & vars(CursorDebugWrapper):
                _wrap(CursorDebugWrapper, name, partial(for_django.copy_with_debug, name))


# Libraries that a job imports only when it runs.

LIBRARIES: dict[str, Callable[[], None]] = {
    "sqlalchemy": _hook_sqlalchemy,
    DJANGO: _hook_django,
    DJANGO_POSTGRES: _hook_debug_cursor,
    POOLS: partial(_hook_class, POOLS, "Pool", POOL_METHODS, _submit_to_pool),
    PROCESSES: partial(_hook_class, PROCESSES, "BaseProcess", ["start"], _start_process),
    **{
        module: partial(_hook_class, module, "ProcessPoolExecutor", ["submit"], _submit)
        for module in PROCESS_EXECUTORS
    },
}


class _AfterImport:
    """The finder that hooks into a library when its import has finished."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in LIBRARIES:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        spec = next(filter(None, (finder.find_spec(name, path, target) for finder in later)), None)
        if spec is not None and spec.loader is not None:
            loader: Any = spec.loader
            loader.exec_module = partial(_load_and_hook, loader.exec_module)
        return spec


def _load_and_hook(load: Callable[[ModuleType], None], module: ModuleType) -> None:
    load(module)
    if hook := LIBRARIES.get(module.__name__):  # a loader may serve many modules
        hook()


# Plain connections.


def refuse_block(connection: Any) -> None:
    """Refuse ``connection.transaction()`` until the transaction that the fence began has ended.

    psycopg commits such a block only if the block has begun the transaction.
    """
    names = ("transaction", "commit", "rollback")
    if not hasattr(type_of(connection), "transaction") or connection.__dict__.keys() & names:
        return  # the connection is a proxy or one of psycopg2, or has replaced methods
    alive = weakref.ref(connection)  # a connection that the user drops must release its locks

    def call(name: str, *args: Any, **named: Any) -> Any:
        own: Any = alive()
        if name == "transaction" and own.info.transaction_status:
            raise BadArgument(
                "election.fence(connection) has begun a transaction, so this block would be only "
                "a savepoint, and commit nothing. Call election.fence inside the block"
            )
        for one in names:
            delattr(own, one)
        return getattr(own, name)(*args, **named)

    for name in names:
        setattr(connection, name, partial(call, name))
