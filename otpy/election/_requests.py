"""The processes that talk to a store.

The *requester* makes the requests of one elector, and the *watcher* waits until the holder may have
changed. ``ask_once`` runs in a third. The connections of each close when it ends.

Each has a thread of its own, unless the election's class says that its store and its watch wait
only for messages. Even creating these may block, so ``prepare`` does that on the node's pool.

The elector gives a request up by killing the requester, before it makes the next request. The
requester's thread may run on, but it calls no further method of the store.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy import process
from otpy._runtime._current import check_thread, current
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.offload import as_own_process
from otpy._runtime.thread_starter import ThreadStarter
from otpy.election._machine import FOREVER
from otpy.election._messages import Answer, CheckHolder
from otpy.election._stand_ins import in_tests
from otpy.election.store import Holder, Store, StoreElection, Watch
from otpy.terms._doubling import Doubling
from otpy.terms.errors import NotDistributed, ReceiveTimeout, StoreError, StoreRefused
from otpy.terms.messages import Down
from otpy.terms.names import pid_to_stored
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import shown, text_of

LOG = logger("otpy.election")
LOOKUP_GRACE = 1.0  # seconds for which ``ask_once`` waits for a store that ignores its timeout
LONGEST_LOOKUP = 86_400.0  # seconds; sockets take no infinite timeout
PAUSES = Doubling(0.05, 1.0)  # seconds that the watcher waits when changes follow each other
WATCH_LEASES = 12  # ttls of one wait of the watcher, which costs a request in some stores
WATCH_TIMEOUT = 60.0  # seconds of one wait in an election without a ttl


@dataclass(frozen=True, slots=True)
class Prepared:
    """The election that a candidate takes part in, with its store and watch if they need no thread.

    Otherwise each requester and each watcher creates its own.
    """

    election: StoreElection
    store: Store[Any] | None = None
    watch: Watch | None = None


def ensure_starter(node: Node) -> None:
    """Let another thread start threads for the node's kernel scheduler, which renews the leases."""
    warn = partial(LOG.warning, "%s: its elections wait for a thread: %s", node.name)
    with node.lock, suppress(RuntimeError):  # without a thread, the next election tries again
        if node.kernel.starter is None and node.state == "running" and not node.simulated:
            node.kernel.starter = ThreadStarter(f"otpy-starter-{node.name}", warn)


def prepare(election: StoreElection, candidate: str, number: int) -> None:
    """Begin a job that answers the elector with ``Prepared``, or fails its request ``number``."""
    me = current()
    node, now = me.node, me.node.clock.boottime

    def create() -> Prepared:
        chosen = in_tests(election)
        resolved = chosen._resolved()
        if resolved._otpy_needs_thread:
            return Prepared(chosen)
        # ``election.once`` replaces the watch of its own election, not that of the resolved one.
        return Prepared(chosen, resolved.store(candidate, now), chosen.watch(candidate, now))

    def report(result: Callable[[], Prepared]) -> None:
        try:
            node.delivery.put_message(me.pid, result())
        except BaseException as error:  # noqa: BLE001 - a job of the pool must not raise
            failure = error if isinstance(error, Exception) else StoreError(shown(error))
            node.delivery.put_message(me.pid, Answer(number, failure))

    as_own_process(node, create)(report)


def serve(
    election: StoreElection, leader: Pid, elector: Pid, store: Store[Any] | None = None
) -> None:
    process.link(elector)
    candidate = pid_to_stored(leader)
    while True:
        number, what, session, timeout = process.receive(tuple)
        result: Any = None
        try:
            if store is None:
                store = in_tests(election).store(candidate, current().node.clock.boottime)
            check_thread()
            match what:
                case "acquire":
                    result = store.acquire(session, timeout)
                case "renew":
                    result = store.renew(session, timeout)
                case "release":
                    result = store.release(session, timeout)
                case "withdraw":
                    result = _withdraw(store, candidate, timeout)
                case _:
                    result = store.holder(timeout)
        except Exception as error:  # noqa: BLE001 - the elector reports it
            result = error
        process.send(elector, Answer(number, result))


def _withdraw(store: Store[Any], candidate: str, timeout: float) -> Holder | None:
    """Give the key back if a request whose answer was lost has left it with this candidate.

    Return the holder if that is another candidate. Raises ``ProcessExit`` between two steps if the
    request was given up, because the key may then belong to a new term of this candidate.
    """
    clock = current().node.clock
    until = clock.now() + timeout
    holder = store.holder(timeout)
    if holder is None or holder.candidate != candidate:
        return holder
    check_thread()
    session = store.acquire(None, until - clock.now()).session
    check_thread()
    if session is not None:
        store.release(session, until - clock.now())
    return None


def watch(
    election: StoreElection, candidate: str, elector: Pid, changes: Watch | None = None
) -> None:
    """Notify the elector when the holder may have changed."""
    node = current().node
    seconds = WATCH_LEASES * election.seconds if election.seconds < FOREVER else WATCH_TIMEOUT
    pause = 0.0
    while True:
        began = node.clock.now()
        try:
            if changes is None:
                changes = in_tests(election).watch(candidate, node.clock.boottime)
                if changes is None:
                    return
            changed = changes.wait(seconds)
        except StoreError, NotDistributed:  # the requester reports it
            changed, pause = False, max(PAUSES.first, pause)
        except Exception:
            if pause < PAUSES.longest:  # then it has been logged often enough
                LOG.exception("the wait for another holder of %r raised", election.name)
            changed, pause = False, max(PAUSES.first, pause)
        if changed:
            process.send(elector, CheckHolder())
        if changed and node.clock.now() - began > PAUSES.longest:
            pause = 0.0
        elif changed or pause:
            process.sleep(pause)
            pause = PAUSES.after(pause)


def look_up(election: StoreElection, timeout: float) -> Holder | None:
    """Return the holder, and leave no connection open. Raises what ``Store.holder`` does."""
    if election.is_local:
        me = current()
        return election.store(pid_to_stored(me.pid), me.node.clock.boottime).holder(timeout)
    return ask_once(election, _holder, min(timeout, LONGEST_LOOKUP))


def ask_once[T](election: StoreElection, use: Callable[[Any, float], T], timeout: float) -> T:
    """Return ``use(store, timeout)``, and leave no connection open. Raises ``StoreError``."""
    me = current()
    candidate, now = pid_to_stored(me.pid), me.node.clock.boottime
    outcome: list[T | Exception] = []

    def ask() -> None:
        try:
            outcome.append(use(in_tests(election).store(candidate, now), timeout))
        except Exception as error:  # noqa: BLE001 - the caller raises it
            outcome.append(error)

    ensure_starter(me.node)
    pid, ref = process.spawn(ask, monitor=True)
    try:
        reason = process.receive(
            Down, where=lambda down: down.ref == ref, timeout=timeout + LOOKUP_GRACE
        ).reason
        why = f"the request ended with {text_of(reason)}"
    except ReceiveTimeout:
        why = "no answer in time"
    finally:
        process.demonitor(ref, flush=True)
        process.exit(pid, KILL)
    if not outcome:
        raise StoreError(f"the store of {shown(election.name)}: {why}")
    (result,) = outcome
    if isinstance(result, Exception):
        raise result
    return result


def _holder(store: Store[Any], timeout: float) -> Holder | None:
    """Ask one server after the other, each for its share of the time."""
    clock = current().node.clock
    until, servers = clock.now() + timeout, store.server_count()
    failures: list[StoreError] = []
    while len(failures) < servers and (not failures or clock.now() < until):
        try:
            return store.holder((until - clock.now()) / (servers - len(failures)))
        except StoreError as error:
            failures.append(error)
        servers = max(servers, store.server_count())  # a name has been resolved by now
    if len(failures) == 1:
        raise failures[0]
    is_refused = any(isinstance(error, StoreRefused) for error in failures)
    raise (StoreRefused if is_refused else StoreError)("; ".join(dict.fromkeys(map(str, failures))))
