"""The process that uses a ledger for programs which do not run ``Cron``.

A node has one for each ledger, with one connection, however many threads and tasks ask. It starts
with the first request and ends when it has been idle for a while.
"""

from contextlib import closing, nullcontext, suppress
from pathlib import PurePath
from typing import Any

from otpy import gen_server, process
from otpy._behaviours.results import Ok, Reply, Stop
from otpy._runtime._current import current, current_or_none, why_no_threads
from otpy._runtime._default import borrowed_node
from otpy._runtime.process_state import From
from otpy._stores.address import function_key, is_function
from otpy.cron._database import Database
from otpy.cron._ledger import Ledger
from otpy.cron._options import CronOptions, check_options, read_entries
from otpy.cron._requests import Requests
from otpy.cron._urls import ledger_of
from otpy.gen_server import GenServer
from otpy.terms.errors import AlreadyStarted, CallExit, CallTimeout, StoreError
from otpy.terms.reasons import NOPROC, NORMAL, is_word
from otpy.terms.values import is_mapping

IDLE_TIME = 60.0  # seconds without a request after which the process ends
IDLE = "idle"


class Connection:
    def __init__(self, database: Database) -> None:
        self.ledger = Ledger(database)
        self.move = database.move
        self.is_open = False

    def enter(self) -> None:
        if self.move is not None:
            self.ledger.database = self.move.advance()
        if not self.is_open:
            self.ledger.database.open()
            self.is_open = True

    def failed(self, error: StoreError) -> None:
        """Have the next request check the ledger."""
        self.is_open = False

    def changed(self) -> None:
        """Do nothing: the nodes poll the ledger."""

    def close(self) -> None:
        (self.move or self.ledger.database).close()


class Clients(dict[object, str]):
    """The names of the ``LedgerClient`` processes of one node, by their ledger."""


class LedgerClient(GenServer[Requests]):
    def init(self, arg: Database) -> Ok[Requests]:
        self.name = str(current().name)
        current().node.on_demand[self.name] = current().node.clock.now()
        self.asked = False
        process.send_after(process.self_pid(), IDLE, IDLE_TIME)
        self.connection = Connection(arg)
        return Ok(Requests(self.connection, None))

    def handle_call(self, request: Any, from_: From, state: Requests) -> Reply[Requests]:
        self.asked = True
        return Reply(state.answer(request, from_))

    def handle_info(self, message: Any, state: Requests) -> Stop[Requests] | None:
        if not is_word(message, IDLE):
            return None
        if not self.asked:
            return Stop(NORMAL)
        self.asked = False
        process.send_after(process.self_pid(), IDLE, IDLE_TIME)
        return None

    def terminate(self, reason: Any, state: Requests) -> None:
        node = current().node
        node.on_demand.pop(self.name, None)
        names = node.own(Clients)
        for key, name in list(names.items()):
            if name == self.name:
                names.pop(key, None)
        self.connection.close()


def call(server: Any, request: tuple[Any, ...], timeout: float) -> Any:
    """Return the answer of a ``Cron`` or a ``LedgerClient``. Both leave it to ``Requests``."""
    try:
        return gen_server.call(server, request, timeout)
    except CallTimeout:
        raise StoreError(
            f"the ledger of cron has not answered within {timeout:g} s; it may still carry out "
            "the request"
        ) from None


def ask(ledger: Any, request: tuple[Any, ...], timeout: float) -> Any:
    """Return the answer to a request. ``ledger`` may be all the options of a ``Cron``."""
    options = check_options(ledger if is_mapping(ledger) else {"crontab": [], "ledger": ledger})
    if why_no_threads():  # no process can run, so each greenlet connects for itself
        with closing(Connection(_database(options))) as connection:
            return Requests(connection, None).carry_out(request)
    # A thread does not stay a process, so that a web server can still fork it.
    with nullcontext() if current_or_none() else borrowed_node().attached():
        node = current().node
        key = _key(options)
        while True:
            name = node.own(Clients).setdefault(key, f"otpy_cron_client_{next(node.numbers)}")
            if process.whereis(name) is None:
                with suppress(AlreadyStarted):
                    gen_server.start(LedgerClient, _database(options), name=name)
            try:
                return call(name, request, timeout)
            except CallExit as error:
                if not is_word(error.reason, NOPROC, NORMAL):  # else it was idle, and has ended
                    raise


def _database(options: CronOptions) -> Database:
    has_ledger = options.get("ledger") is not None
    return ledger_of(options, {} if has_ledger else read_entries(options).all)


def _key(options: CronOptions) -> object:
    """Return what identifies a ledger. Raises ``BadArgument``."""
    ledger = options.get("ledger")
    if is_function(ledger):
        ledger = function_key(ledger)
    elif not isinstance(ledger, (str, PurePath, Database)):
        database = _database(options)
        default = database if database.move is None else database.move.file
        ledger = getattr(default, "path", None)  # the file of the default ledger
    return ledger, str(options.get("schema"))
