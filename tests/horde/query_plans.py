"""Records the statements that reach a database, and asks it how it runs them.

The name of a plan proves little, because an "index scan" may walk through the whole index. So each
statement also runs in a transaction that is rolled back, and the database counts its work.
"""

import inspect
import re
import sqlite3
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from typing import NamedTuple

STEPS_PER_ROW = 4  # the least that SQLite's virtual machine needs to test a row and skip it


class Plan(NamedTuple):
    text: str
    has_scan: bool
    rows: float  # how many rows the statement has visited


class Recorder:
    """Collects what otpy hands to the driver, and the lines of code that have led there."""

    def __init__(self, kind, monkeypatch):
        self.messages = []  # the text and the values of each
        self.lines = set()  # the file and the number of each
        self.is_paused = False
        if kind == "sqlite":
            connection = type("Connection", (sqlite3.Connection,), {})
            monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, factory=connection))
            method = "execute"
        else:
            driver = "postgres" if kind == "postgres" else "mysql"
            connection = import_module(f"otpy._stores.{driver}_connection").Connection
            method = "ask"
        self._record(connection, method, monkeypatch)
        if kind == "postgres":
            self._record(connection, "send", monkeypatch)

    def _record(self, connection, method, monkeypatch):
        send = getattr(connection, method)

        def recording(self_, text, *rest):
            more = [one.replace("%", "%%") for one in rest if isinstance(one, str)]
            values = next((one for one in rest if isinstance(one, (dict, tuple))), {})
            self._note(";".join([text, *more]), values)
            return send(self_, text, *rest)

        monkeypatch.setattr(connection, method, recording)

    @contextmanager
    def paused(self):
        """Ignore what is sent inside the block."""
        self.is_paused = True
        yield
        self.is_paused = False

    def _note(self, text, values):
        if self.is_paused:
            return
        self.messages.append((text, values))
        frame = inspect.currentframe()
        while frame := frame.f_back:
            self.lines.add((frame.f_code.co_filename, frame.f_lineno))


def plans(kind, cursor, text, values):
    """Yield each statement of a message that uses the rows of a table, with its plan."""
    explain = {"sqlite": _sqlite_plan, "postgres": _postgres_plan}.get(kind, _mysql_plan)
    cursor.execute("BEGIN")
    for statement in map(str.strip, re.findall(r"(?:'(?:[^'\\]|\\.)*'|[^;'])+", text)):
        if statement.startswith("SET LOCAL") and "timeout" not in statement:
            cursor.execute(statement)  # it may concern the planner
        elif re.search(r"(FROM|JOIN|UPDATE|INTO)\W+(otpy_keys|listing)", statement):
            yield statement, explain(cursor, statement, values)
    cursor.execute("ROLLBACK")


def _sqlite_plan(cursor, statement, values):
    text = "; ".join(row[-1] for row in cursor.execute(f"EXPLAIN QUERY PLAN {statement}", values))
    ticks = []
    cursor.connection.set_progress_handler(lambda: ticks.append(None), STEPS_PER_ROW)
    cursor.execute(statement, values).fetchall()
    cursor.connection.set_progress_handler(None, 0)
    return Plan(text, "SCAN otpy_keys" in text, len(ticks))


def _postgres_plan(cursor, statement, values):
    from psycopg import ClientCursor

    explain = f"EXPLAIN (ANALYZE, FORMAT JSON) {statement}"
    (((found,),),) = ClientCursor(cursor.connection).execute(explain, values)
    texts = []
    has_scan = False
    rows = 0
    for node in _nodes(found["Plan"]):
        kind = node["Node Type"]
        if "Scan" in kind and ("Relation Name" in node or "Index Name" in node):
            index = node.get("Index Name", "")
            condition = node.get("Index Cond") or node.get("Recheck Cond", "")
            texts.append(f"{kind} {index} {condition:.200}")
            # Without its first column an index is read in full, which no counter of rows shows.
            has_scan |= not condition or ("alarm" in index and "horde_id" not in condition)
            visited = node["Actual Rows"] + node.get("Rows Removed by Filter", 0)
            rows = max(rows, visited * node["Actual Loops"])
    return Plan("; ".join(texts), has_scan, rows)


def _nodes(node):
    yield node
    for child in node.get("Plans", ()):
        yield from _nodes(child)


def _mysql_plan(cursor, statement, values):
    statement = statement.replace("INSERT INTO", "INSERT IGNORE INTO")  # the row exists by now
    cursor.execute(f"EXPLAIN {statement}")
    steps = [row for row in cursor.fetchall() if row[2] == "otpy_keys" and row[1] != "INSERT"]
    cursor.execute("FLUSH STATUS")
    cursor.execute(statement)
    cursor.execute("SHOW SESSION STATUS WHERE Variable_name RLIKE '^Handler_(read|icp_attempts)'")
    # The omitted counter includes temporary tables, and a scan of the real one shows in the plan.
    rows = max(int(count) for name, count in cursor.fetchall() if name != "Handler_read_rnd_next")
    return Plan(str(steps), any("ALL" in step or "index" in step for step in steps), rows)
