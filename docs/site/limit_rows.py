"""The limits of size and nesting, from which ``docs/reference/limits.md`` is generated.

Each figure is read from the code that enforces it.
"""

from inspect import signature
from typing import NamedTuple

from otpy._distribution.codec.format import MAX_DEPTH
from otpy._distribution.fragments import MAX_MESSAGE
from otpy.beam import Beam
from otpy.beam._machines import etf, frames
from otpy.cron import _arguments as arguments
from otpy.cron import _definition as definition
from otpy.cron import _entry as entry
from otpy.cron import _requests as requests
from otpy.cron import _timetable as timetable
from otpy.cron._machines.expressions import LONGEST_EXPRESSION
from otpy.election import _kubernetes as kubernetes
from otpy.election import _postgres as postgres
from otpy.election import store
from otpy.election._spread.bids import PREFIX
from otpy.horde._key.receipts import MAX_REPLY
from otpy.horde._storage.batches import MAX_BATCH
from otpy.horde._storage.table import MAX_STATE
from otpy.horde._tasks._machines import schedule
from otpy.observer._application import MAX_BODY_BYTES
from otpy.pg._server import LONGEST_NAME as LONGEST_GROUP
from otpy.presence import INT_LIMIT
from otpy.ra._requests import MAX_COMMAND_BYTES
from otpy.ra._store import Store as RaftStore
from otpy.terms._nesting import MAX_KEY_DEPTH
from otpy.terms.atom import MAX_ATOM
from otpy.terms.names import MAX_NAME

UNITS = {"GiB": 2**30, "MiB": 2**20, "KiB": 2**10, "MB": 10**6, "KB": 10**3}
LONGEST_HTTP_LINE = 2**16  # bytes; ``http.server`` has no name for it


class Limit(NamedTuple):
    """A row of the table."""

    what: str
    limit: str
    beyond: str  # what happens to a value that exceeds the limit


def size(count: int) -> str:
    """Return a number of bytes in the largest unit that divides it."""
    unit = max((one for one in UNITS if count % UNITS[one] == 0), key=UNITS.__getitem__)
    return f"{count // UNITS[unit]:,} {unit}"


LIMITS = [
    Limit("a message to another node", size(MAX_MESSAGE), "`NotSendable`"),
    Limit("the nesting of a message to another node", f"{MAX_DEPTH} levels", "`NotSendable`"),
    Limit("the name of a process or a node", f"{MAX_NAME} characters", "`NotAName` or `NodeError`"),
    Limit(
        "the nesting of a key, a `Global` name, a group of `pg` or the id of a child",
        f"{MAX_KEY_DEPTH} levels",
        "`BadArgument`",
    ),
    Limit("a group of `pg`", size(LONGEST_GROUP), "`BadArgument`"),
    Limit("an int as a key of `presence`", f"{INT_LIMIT.bit_length()} bits", "`BadArgument`"),
    Limit("the state of a durable server", size(MAX_STATE), "the change is not saved"),
    Limit("the nesting of that state", "none", ""),
    Limit(
        "the key, state and `horde.Row` of a durable server together",
        size(MAX_BATCH),
        "the change is not saved",
    ),
    Limit("a `request_id`", "none, because only its hash is saved", ""),
    Limit("the saved reply for a `request_id`", size(MAX_REPLY), "a repeat raises `MaybeHandled`"),
    Limit(
        "the pending tasks, timers and requests from `horde.tell` of one server",
        f"{schedule.MAX_TASKS:,}, with {size(schedule.MAX_BYTES)} of arguments in all",
        "`horde.TooManyTasks`",
    ),
    Limit(
        "the name of an election",
        f"{store.LONGEST_NAME:,} bytes; {store.LONGEST_NAME - len(PREFIX):,} with `spread=True`; "
        f"{kubernetes.LONGEST_NAME} characters in Kubernetes",
        "`BadArgument`",
    ),
    Limit("the name of a PostgreSQL schema", f"{postgres.LONGEST_SCHEMA} bytes", "`BadArgument`"),
    Limit("the name of a cron entry", f"{entry.LONGEST_NAME - 1} characters", "`BadArgument`"),
    Limit("a cron expression", f"{LONGEST_EXPRESSION:,} characters", "`BadArgument`"),
    Limit(
        "the arguments and options of `cron.add`",
        f"{size(definition.MAX_BYTES)}; {arguments.MAX_DEPTH} levels; ints of "
        f"{arguments.MAX_INT_BITS:,} bits",
        "`BadArgument`",
    ),
    Limit("the slots of one `cron.backfill`", f"{timetable.MAX_SLOTS:,}", "`BadArgument`"),
    Limit(
        "the result of one `cron.find` or `cron.runs`",
        f"{requests.MAX_FOUND:,} entries; {requests.MAX_ROWS:,} runs",
        "`BadArgument`",
    ),
    Limit("a Raft command", f"{size(MAX_COMMAND_BYTES)}, or `max_bytes`", "`ra.NotDone`"),
    Limit(
        "the state of a Raft machine",
        size(RaftStore.max_snapshot_bytes),
        "the node reports a problem, and its log keeps growing",
    ),
    Limit("a message to an Erlang node", size(frames.LARGEST_FRAME), "`NotSendable`"),
    Limit(
        "a message from an Erlang node",
        f"{size(signature(Beam).parameters['max_message'].default)}, or `max_message`",
        "the message is dropped and logged",
    ),
    Limit(
        "the nesting of an Erlang term",
        f"{etf.MAX_DEPTH} levels",
        "`NotSendable`; an incoming term is not decoded",
    ),
    Limit("an int for an Erlang node", f"{etf.MAX_BITS:,} bits", "`NotSendable`"),
    Limit(
        "the atoms that a node sends to Erlang nodes",
        f"{etf.MAX_SENT:,} different ones, of {MAX_ATOM} characters each",
        "`NotSendable`",
    ),
    Limit(
        "the first line and each header of a request to the port of `--ops`",
        size(LONGEST_HTTP_LINE),
        "the status 414 or 431",
    ),
    Limit("the request for an action of the observer", size(MAX_BODY_BYTES), "the status 413"),
]
