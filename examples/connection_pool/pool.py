"""A pool of connections, which clients check out and in, as with Erlang's poolboy.

    children = [(PoolSupervisor, Options("db", lambda: sqlite3.connect("shop.db"), size=5))]

    with connection("db") as shop:
        rows = run(shop, lambda db: db.execute("select * from orders").fetchall())

Each connection lives in a process of its own, which alone uses it. The pool lends these processes.
A client asks with a ticket, and always hands the ticket in afterwards, even if its block has failed
or its wait has timed out. So a connection that was on its way to a client that no longer waits
comes back like any other, and a late ticket cannot release the connection of another client.

A connection whose block failed, or whose client died, may be in the middle of a transaction. The
pool closes that connection and opens another, as NimblePool does. The pool also replaces a
connection that breaks. If a connection cannot be opened, the pool tries again after ``retry``
seconds, and the clients wait.
"""

from collections import deque
from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol

from otpy import (
    Down,
    From,
    GenServer,
    InitResult,
    Next,
    NoReply,
    Ok,
    Pid,
    Ref,
    Reply,
    Stop,
    Supervisor,
    dynamic_supervisor,
    gen_server,
    make_ref,
    process,
    self_pid,
    supervisor,
)

Phase = Literal["opening", "open", "closing"]


class Closable(Protocol):
    """All that the pool asks of a connection."""

    def close(self) -> Any: ...


@dataclass(frozen=True, slots=True)
class Options:
    """A pool called ``name`` of ``size`` connections, each what ``connect()`` returns."""

    name: str
    connect: Callable[[], Closable]
    size: int
    retry: float = 1.0  # seconds

    @property
    def connections(self) -> str:
        """The name of the connections' supervisor."""
        return f"{self.name}.connections"


@dataclass(frozen=True, slots=True)
class Status:
    """The numbers of free connections, lent connections and waiting clients."""

    free: int = 0
    lent: int = 0
    waiting: int = 0


@dataclass(slots=True)
class Client:
    """A process that waits, or has a ``connection``; ``monitor`` reports its end."""

    from_: From
    monitor: Ref
    connection: Pid | None = None


@dataclass(slots=True)
class State:
    """Clients are known by their tickets; those that wait are in the order in which they came."""

    options: Options
    connections: dict[Pid, Phase] = field(default_factory=dict[Pid, Phase])
    free: deque[Pid] = field(default_factory=deque[Pid])
    waiting: dict[Ref, Client] = field(default_factory=dict[Ref, Client])
    lent: dict[Ref, Client] = field(default_factory=dict[Ref, Client])


class Pool(GenServer[State], green=True):
    @classmethod
    def start_link(cls, options: Options, /) -> Pid:
        return gen_server.start_link(cls, options, name=options.name)

    def init(self, options: Options) -> InitResult[State]:
        state = State(options)
        for _ in range(options.size):
            open_one(state)
        return Ok(state)

    @gen_server.request
    def check_out(self, state: State, ticket: Ref) -> Pid | NoReply[State]:
        """Reply with a connection, as soon as one is free."""
        caller = gen_server.caller()
        state.waiting[ticket] = Client(caller, process.monitor(caller.pid, tag=ticket))
        lend(state)
        return NoReply()

    @gen_server.request
    def check_in(self, state: State, ticket: Ref, whole: bool) -> None:
        """End a client's wait or loan. ``whole`` says whether others may use the connection."""
        take_back(state, ticket, whole)
        lend(state)

    @gen_server.request
    def add(self, state: State, connection: Pid) -> None:
        """Begin to lend a connection that has just been opened."""
        state.connections[connection] = "open"
        state.free.append(connection)
        lend(state)

    @gen_server.request
    def status(self, state: State) -> Status:
        return Status(len(state.free), len(state.lent), len(state.waiting))

    def handle_info(self, message: Any, state: State) -> Next[State]:
        match message:
            case Down(tag=Ref() as ticket):  # a client
                take_back(state, ticket, whole=False)
            case Down(pid=Pid() as connection):
                replace(state, connection)
            case "open":
                open_one(state)
            case _:
                super().handle_info(message, state)
        return NoReply()


def lend(state: State) -> None:
    """As long as there is a connection and somebody waits: to the one that came first."""
    while state.free and state.waiting:
        ticket = next(iter(state.waiting))
        client = state.lent[ticket] = state.waiting.pop(ticket)
        client.connection = state.free.popleft()
        gen_server.reply(client.from_, client.connection)


def take_back(state: State, ticket: Ref, whole: bool) -> None:
    """The client has left. A pool that came after a crash does not know the tickets from before."""
    client = state.waiting.pop(ticket, None) or state.lent.pop(ticket, None)
    if client is None:
        return
    process.demonitor(client.monitor, flush=True)
    connection = client.connection
    if connection is None or state.connections.get(connection) != "open":
        return  # it waited, or the connection has ended meanwhile
    if whole:
        state.free.append(connection)
    else:
        state.connections[connection] = "closing"
        gen_server.cast(connection, Connection.close())


def open_one(state: State) -> None:
    """Start a connection; it reports when it is ready."""
    child = (Connection, state.options)
    connection: Pid = dynamic_supervisor.start_child(state.options.connections, child)
    process.monitor(connection)
    state.connections[connection] = "opening"


def replace(state: State, connection: Pid) -> None:
    """A connection has ended. After one that could not be opened there is a pause."""
    if state.connections.pop(connection) == "opening":
        process.send_after(self_pid(), "open", state.options.retry)
        return
    if connection in state.free:
        state.free.remove(connection)
    open_one(state)


class Connection(GenServer[Closable | None], restart="temporary"):
    """The process that is lent. It has its own thread, so ``connect()`` and its use may block."""

    def init(self, options: Options) -> InitResult[Closable | None]:
        process.flag(trap_exit=True)  # so that ``terminate`` runs even if the supervisor is killed
        return Ok(None, continue_=options)

    def handle_continue(self, options: Options, state: Closable | None) -> Next[Closable | None]:
        opened = options.connect()
        gen_server.cast(options.name, Pool.add(self_pid()))
        return NoReply(opened)

    @gen_server.request
    def run(
        self, state: Closable | None, function: Callable[[Any], Any]
    ) -> Reply[Closable | None, Any]:
        return Reply(function(state))

    @gen_server.request
    def close(self, state: Closable | None) -> Stop[Closable | None, None]:
        return Stop("normal", reply=None)

    def terminate(self, reason: Any, state: Closable | None) -> None:
        if state is not None:
            state.close()


class PoolSupervisor(Supervisor):
    """The whole pool: ``(PoolSupervisor, Options(...))``. A new pool has new connections."""

    def init(self, options: Options) -> Any:
        children = [dynamic_supervisor.child_spec(name=options.connections), (Pool, options)]
        return supervisor.init(children, strategy="one_for_all")


# What clients of the pool call.


@contextmanager
def connection(pool: str, timeout: float | None = 5.0) -> Generator[Pid]:
    """A connection that nobody else has, for a block. Raises ``CallTimeout`` if none is free.

    If the block fails, the connection is closed, and another takes its place.
    """
    ticket = make_ref()
    whole = True
    try:
        lent = gen_server.call(pool, Pool.check_out(ticket), timeout)
        whole = False
        yield lent
        whole = True
    finally:
        gen_server.cast(pool, Pool.check_in(ticket, whole))


def run[R](connection: Pid, function: Callable[[Any], R], timeout: float | None = 5.0) -> R:
    """The result of ``function(connection)``, called in the connection's process.

    What it raises ends the connection: ``CallExit`` with a ``Crash``. Raises ``CallTimeout``.
    """
    result: R = gen_server.call(connection, Connection.run(function), timeout)
    return result


def status(pool: str) -> Status:
    """Return the status of the pool."""
    return gen_server.call(pool, Pool.status())
