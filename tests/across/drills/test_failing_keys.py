"""Keys that fail on real nodes while others have traffic: by a constraint, and in ``init``."""

import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from threading import Event

import pytest

from otpy import GenServer, NoReply, Ok, OtpyError, Reply, horde, process, self_pid

PATIENCE = 60.0  # seconds; for a busy machine
SETTINGS = {}
TABLES = (
    "CREATE TABLE owners (name TEXT PRIMARY KEY)",
    "CREATE TABLE accounts (name TEXT PRIMARY KEY REFERENCES owners,"
    " cents INTEGER CHECK (cents >= 0), version INTEGER)",
    "INSERT INTO owners VALUES ('ann'), ('busy')",
)
SAVE = """
    INSERT INTO accounts VALUES (?, ?, ?)
    ON CONFLICT (name) DO UPDATE SET cents = excluded.cents, version = excluded.version
    WHERE accounts.version = excluded.version - 1 RETURNING version"""


def execute(statement, *values):
    url = SETTINGS["url"]
    if url.startswith("postgresql"):
        import psycopg

        connection = psycopg.connect(url, autocommit=True)
        statement = statement.replace("?", "%s")
    else:
        connection = sqlite3.connect(url, timeout=PATIENCE, isolation_level=None)
        connection.execute("PRAGMA foreign_keys = ON")
    with closing(connection):
        cursor = connection.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


class Account(GenServer):
    def init(self, name):
        return Ok(0)

    def handle_call(self, cents, from_, balance):
        return Reply(balance + cents, balance + cents)

    def handle_cast(self, cents, balance):
        return NoReply(balance + cents)

    def load_state(self, name):
        rows = execute("SELECT cents, version FROM accounts WHERE name = ?", name)
        return rows[0] if rows else None

    def save_state(self, name, balance, version):
        try:
            return bool(execute(SAVE, name, balance, version))
        except Exception:
            note(f"failed {name}")
            raise


class Session(GenServer):
    def init(self, name):
        if name != "busy" and Path(SETTINGS["folder"], "outage").exists():
            raise LookupError("no such user")
        if name == "poller":
            process.send_after(self_pid(), "poll", 0.2)
        return Ok(0)

    def handle_call(self, cents, from_, balance):
        return Reply(balance + cents, balance + cents)

    def handle_info(self, message, balance):
        note(f"polled on {self_pid().node[0]}")
        process.send_after(self_pid(), "poll", 0.2)


def note(event):
    with Path(SETTINGS["folder"], event).open("a") as file:
        file.write(".")


def count(event):
    path = Path(SETTINGS["folder"], event)
    return path.stat().st_size if path.exists() else 0


def set_up(settings):
    SETTINGS.update(settings)


def book(cls, name, cents, casts=()):
    for one in casts:
        horde.cast("bank", (cls, name), one)
    try:
        return None if cents is None else horde.call("bank", (cls, name), cents, None)
    except OtpyError as error:
        return f"{type(error).__name__}: {error}"


def has_members(number):
    return len(horde.dynamic_supervisor.members("bank")) == number


def open_bank(nodes, folder, url, hosts, **options):
    set_up({"folder": str(folder), "url": url})
    for node in nodes.nodes:
        nodes.call(node, set_up, SETTINGS)
    for node in hosts:
        join(nodes, node, **options)


def join(nodes, node, **options):
    nodes.start(node, [horde.child_spec(name="bank", takeover_after=0.5, **options)])


@contextmanager
def traffic(nodes, node, cls):
    """Call another key all the while, and check that it counts each call."""
    is_over = Event()

    def send():
        answers = []
        while not is_over.wait(0.05):
            answers.append(nodes.call(node, book, cls, "busy", 1, timeout=PATIENCE))
        return answers

    with ThreadPoolExecutor() as pool:
        sending = pool.submit(send)
        try:
            yield
        finally:
            is_over.set()
    assert sending.result()
    assert sending.result() == [*range(1, len(sending.result()) + 1)]


@pytest.fixture(params=["sqlite", "postgres"])
def url(request, tmp_path, own_server):
    if request.param == "sqlite":
        return str(tmp_path / "bank.db")
    return own_server("postgres").url()


def test_a_constraint_costs_only_its_own_change_and_only_if_a_caller_waits(cluster, tmp_path, url):
    nodes = cluster(2)
    open_bank(nodes, tmp_path, url, "a")
    for statement in TABLES:
        execute(statement)

    def ask(*arguments):
        return nodes.call("b", book, Account, *arguments, timeout=PATIENCE)

    with traffic(nodes, "a", Account):
        ask("bob", None, [7, 1])  # he is no owner yet
        assert ask("ann", 5) == 5
        assert "MaybeHandled" in ask("ann", -9)
        assert ask("ann", 1, [-9, 2]) == 8
        if url.startswith("postgresql"):
            assert ask("ann", 1, [2**40]) == 9  # too large for the column, which is a ``DataError``
        nodes.wait_for(lambda: count("failed bob") >= 6, PATIENCE)
        execute("INSERT INTO owners VALUES ('bob')")
        assert ask("bob", 0) == 8


@pytest.mark.parametrize("how", ["kill", pytest.param("stop", marks=pytest.mark.long)])
def test_a_failing_session_ends_while_a_poller_outlasts_the_outage(cluster, tmp_path, how):
    nodes = cluster(3)
    options = {"store": f"sqlite:///{tmp_path}/keys.db", "idle_timeout": 2.0}
    open_bank(nodes, tmp_path, "", "a", **options)
    assert [nodes.call("c", book, Session, name, 1) for name in ("poller", "ann")] == [1, 1]
    join(nodes, "b", **options)
    nodes.wait_for(lambda: nodes.call("a", has_members, 2) and nodes.call("b", has_members, 2))
    assert nodes.call("c", book, Session, "ann", 1) == 2
    (tmp_path / "outage").touch()
    began = time.monotonic()
    getattr(nodes, how)("a")
    with traffic(nodes, "b", Session):
        error = nodes.call("c", book, Session, "ann", 1, timeout=PATIENCE)
        assert error.startswith("StartError")
        assert time.monotonic() - began >= 5.0
        nodes.wait_for(lambda: "'ann' of the horde bank is no longer" in nodes.logs("b"), PATIENCE)
        (tmp_path / "outage").unlink()
        nodes.wait_for(lambda: count("polled on b"), PATIENCE)
        assert nodes.call("c", book, Session, "ann", 1) == 3
