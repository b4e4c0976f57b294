"""The process that uses a ledger for programs which do not run ``Cron``.

A node has one for each ledger, with one connection, however many threads and tasks ask. It starts
with the first request and ends when it has been idle for a while.
"""

from contextlib import nullcontext, suppress
from pathlib import PurePath
from typing import Any

from otpy import gen_server, process
from otpy.behaviours.results import Ok, Reply, Stop
from otpy.cron.database import Database
from otpy.cron.ledger import Ledger
from otpy.cron.options import CronOptions, check_options, read_entries
from otpy.cron.requests import Requests
from otpy.cron.urls import ledger_of
from otpy.gen_server import GenServer
from otpy.runtime._current import current, current_or_none
from otpy.runtime._default import borrowed_node
from otpy.runtime.process_state import From
from otpy.terms.errors import AlreadyStarted, CallExit, CallTimeout, StoreError
from otpy.terms.reasons import NOPROC, NORMAL, is_word
from otpy.terms.values import is_mapping

IDLE_TIME = 60.0  # seconds without a request after which the process ends
IDLE = "idle"


class Connection:
    """A connection to a ledger, which is opened when it is needed."""

    def __init__(self, database: Database) -> None:
        self.ledger = Ledger(database)
        self.is_open = False

    def enter(self) -> None:
        """Connect, and create the tables if they are missing."""
        if not self.is_open:
            self.ledger.database.open()
            self.is_open = True

    def failed(self, error: StoreError) -> None:
        """Have the next request check the ledger."""
        self.is_open = False

    def changed(self) -> None:
        """Do nothing: the nodes poll the ledger."""


class Clients:
    """The names of the ``LedgerClient`` processes of one node, by their ledger."""

    def __init__(self) -> None:
        self.names: dict[object, str] = {}


class LedgerClient(GenServer[Requests]):
    """Answers requests one after the other."""

    def init(self, arg: Database) -> Ok[Requests]:
        self.name = str(current().name)
        current().node.on_demand[self.name] = current().node.clock.now()
        self.asked = False
        self.failure: tuple[float, StoreError] | None = None  # the latest one, with its time
        process.send_after(process.self_pid(), IDLE, IDLE_TIME)
        return Ok(Requests(Connection(arg), None))

    def handle_call(self, request: Any, from_: From, state: Requests) -> Reply[Requests]:
        self.asked, clock = True, current().node.clock
        sent, timeout, question = request
        # Callers that have queued up behind a failure would each wait for a timeout of their own.
        if self.failure is not None and sent < self.failure[0]:
            return Reply(type(self.failure[1])(*self.failure[1].args))
        if clock.now() > sent + timeout:  # its caller has given up, or is about to
            return Reply(
                StoreError("the ledger of cron was busy, so the request was not carried out")
            )
        answer = state.answer(question)
        if isinstance(answer, StoreError):
            self.failure = clock.now(), answer
        return Reply(answer)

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
        names = node.own(Clients).names
        for key, name in list(names.items()):
            if name == self.name:
                names.pop(key, None)
        state.ledger.database.close()


def ask(ledger: Any, request: tuple[Any, ...], timeout: float) -> Any:
    """Return the answer to a request. ``ledger`` may be all the options of a ``Cron``."""
    # A thread does not stay a process, so that a web server can still fork it.
    with nullcontext() if current_or_none() else borrowed_node().attached():
        node = current().node
        options = check_options(ledger if is_mapping(ledger) else {"crontab": [], "ledger": ledger})
        key = _key(options)
        while True:
            name = node.own(Clients).names.setdefault(key, f"otpy_cron_client_{next(node.numbers)}")
            if process.whereis(name) is None:
                with suppress(AlreadyStarted):
                    gen_server.start(LedgerClient, _database(options), name=name)
            try:
                return gen_server.call(name, (node.clock.now(), timeout, request), timeout)
            except CallTimeout:
                raise StoreError(
                    f"the ledger of cron has not answered within {timeout:g} s; it may still "
                    "carry out the request"
                ) from None
            except CallExit as error:
                if not is_word(error.reason, NOPROC, NORMAL):  # else it was idle, and has ended
                    raise


def _database(options: CronOptions) -> Database:
    return ledger_of(
        options, {} if options.get("ledger") is not None else read_entries(options).all
    )


def _key(options: CronOptions) -> object:
    """Return what identifies a ledger. Raises ``BadArgument``."""
    ledger = options.get("ledger")
    if not isinstance(ledger, (str, PurePath, Database)):
        database = _database(options)
        ledger = getattr(database, "path", None)  # of the default ledger
    return ledger, str(options.get("schema"))
