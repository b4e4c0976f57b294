"""No statement of a horde reads a large part of the table, in any database.

If you add a query, add a call of it to ``operations``. The test fails until you do, because it
compares the statements that were sent with the source code.
"""

import ast
import re
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import otpy
from otpy import GenServer, horde
from otpy.horde._routing.key_values import identity
from otpy.horde._storage import archive, browsing, class_notes, refresh, task_rows
from otpy.horde._storage._machines.books import Books, Receipt, Task
from otpy.horde._storage.proof_rows import remove_leftovers
from otpy.horde._storage.row_body import Body, packed
from otpy.horde._storage.row_names import RowNames, renamed
from otpy.horde._storage.table import LAST_TIME, StateRow, Write
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.query_plans import Recorder, plans
from tests.horde.row_shop import save_with_row

NOW = 2e9
GROUP = 2000  # rows of each kind
PAGE = 8
FEW_ROWS = 300  # what a statement may visit beyond the rows that it asks for
MAX_ASKED = 1100
DIALECTS = {"sqlite": "Sqlite", "postgres": "Postgres", "mariadb": "MySQL"}
SENDERS = {"ask", "_ask", "_write", "_commit", "execute"}  # the functions that take SQL
HAVE_TEMPLATES = {"sql.py", "sqlite.py"}  # their strings are not sent as they stand
KEYWORD = re.compile(r"\b(SELECT|UPDATE|DELETE|FROM|WHERE|AND|OR|IS|ORDER BY|GROUP BY)\b")
# Only a failure leads to these statements, and they read no rows of a table.
AFTER_FAILURES = re.compile(r"ROLLBACK|@@|self\.columns|dry_run|'SELECT 1'|\[lock\]")


class Cart(GenServer):
    pass


class Other(GenServer):
    pass


class Listed(GenServer):
    row = horde.Row("listing", lambda cents: {"cents": cents})


def of(key):
    return identity((Cart, key))


def put(key, expected=None, tag="1", alarm=None, cls=Cart):
    return Write(
        identity((cls, key)), (cls, key), expected, tag and StateRow(b"state", tag, alarm, 0)
    )


def with_task(key, at, **fields):
    task = Task("1", "charge", b"", None, None, at, **fields)
    row = StateRow(packed(Body(b"state", None, Books({task.id: task}))), "1", at or LAST_TIME, 0)
    return Write(of(key), (Cart, key), None, row, task.is_troubled)


def fill(table, analyze):
    """Add many rows of each kind. Those of a kind have the same alarm, as they may at midnight."""
    table.write([put("first"), put("second")])
    analyze()  # the planner now believes that the table is tiny, and that no row has an alarm
    table.write([put(("idle", n)) for n in range(500)])
    for start in range(0, GROUP, 500):
        numbers = range(start, start + 500)
        table.write([with_task(("overdue", n), NOW - 60) for n in numbers])
        table.write([put(("later", n), alarm=NOW + 60) for n in numbers])
        table.write([with_task(("failed", n), None, error="timeout") for n in numbers])
        archive.add(table, [(of(0), {str(n): Receipt(NOW, b"", None) for n in numbers})])
    with table._request() as sql:
        sql.ask(f"UPDATE otpy_keys SET alarm = '2020-01-01' WHERE class_name = '{archive.FORMAT}'")
    of_script = put(0)._replace(identity=renamed(of(0), "__main__:Unknown"))
    table.write([of_script, *(put(n, cls=Other) for n in range(PAGE))])


def operations(table):
    """Return a call for each form of each statement. Cursors point into the middle of a group."""
    names = RowNames("carts")
    carts, *_ = browsing.prefixes(names, table, Cart)
    others, *_ = browsing.prefixes(names, table, Other)
    keys = [of(("idle", n)) for n in range(500)]
    middle = table.keys(Cart, None, GROUP)[-1]
    overdue = table.due(NOW, None, GROUP // 2)[-1]
    failed = table.due(LAST_TIME, None, GROUP // 2, troubled=True)[-1]
    receipts = archive.row_ids(table, of(0), ["1", "2", "3", "4"])
    done = Receipt(NOW, b"", None, b"reply")
    return {
        "load one": lambda: table.load(keys[:1]),
        "load many": lambda: table.load(keys),
        "check": lambda: table.tags([[table._id(key)] for key in keys]),
        "insert": lambda: table.write([put("new")]),
        "update": lambda: table.write([put("new", "1", "2")]),
        "lose a race": lambda: table.write([put("new", "0", "2")]),
        "delete": lambda: table.write([put(("idle", 20), "1", None)]),
        "batch": lambda: table.write([put(1), put("new", "2", "3"), put(("idle", 21), "1", None)]),
        "remove": lambda: task_rows.remove_row(table, of(("idle", 22)), Cart),
        "first alarms": lambda: table.due(NOW, None, PAGE),
        "further alarms": lambda: table.due(NOW, overdue, PAGE),
        "alarms since a time": lambda: table.due(NOW + 300, None, PAGE, since=NOW),
        "alarms of some keys": lambda: table.due_among(NOW, [overdue.identity, *keys[:PAGE]]),
        "no alarms": lambda: table.due(NOW - 3600, None, PAGE),
        "troubled alarms": lambda: table.due(NOW, None, PAGE, troubled=True),
        "failing alarm": lambda: table.failing(NOW + 300, 3, since=NOW),
        "first keys": lambda: table.keys(Cart, None, PAGE),
        "further keys": lambda: table.keys(Cart, middle, PAGE),
        "proofs": lambda: remove_leftovers(table, NOW),
        "note a class": lambda: class_notes.add(table, "shop:Cart", ["shop:Order"]),
        "find notes": lambda: class_notes.find(table, ["shop:Cart", "shop:Order"]),
        "find receipts": lambda: archive.find(table, [(of(0), ["1", "missing"])]),
        "add receipts": lambda: archive.add(table, [(of(0), {"1": done, "new": done})]),
        "renew receipts": lambda: archive.renew(table, NOW, receipts[:2], receipts[2:]),
        "expire receipts": lambda: archive.expire(table, NOW, PAGE),
        "troubled task": lambda: task_rows.first_troubled(table),
        "first tasks": lambda: browsing.task_page(table, False, None),
        "further tasks": lambda: browsing.task_page(table, False, (*overdue.cursor, PAGE)),
        "first failed tasks": lambda: browsing.task_page(table, True, None),
        "further failed tasks": lambda: browsing.task_page(table, True, (*failed.cursor, PAGE)),
        "first page": lambda: browsing.page(names, table, carts, None, True),
        "later page": lambda: browsing.page(names, table, carts, (table._id(middle), PAGE), False),
        "search": lambda: browsing.rows_of_keys(names, table, ["new"]),
        # These two have to visit all rows of one class, but must leave the other classes alone.
        "count": lambda: browsing.count(table, others),
        "classes": lambda: browsing.samples(names, table),
    }


def row_operations(db, table):
    """Fill a table of the user, and return a call for each form of the statements that use it."""
    db.sql(
        "CREATE TABLE listing (name VARCHAR(9), n INT, cents INT, PRIMARY KEY (name, n))",
        "INSERT INTO listing VALUES " + ", ".join(f"('{n}', 0, 0)" for n in range(3 * GROUP)),
    )
    queue = SimpleNamespace(table=table, query=lambda function: function(table))

    def save(names, expected=None, tag="1"):
        table.write([save_with_row(table, (x, 0), 5, Listed, expected, tag) for x in names])

    def save_locked():
        if db.kind != "sqlite":
            holder = db.hold("UPDATE listing SET cents = 1 WHERE name = 'a'")
            save("ab", "1", "2")
            holder.execute("ROLLBACK")

    def save_refused():
        if db.kind == "mariadb":  # only there does a refusal lead to a further query
            table.write([save_with_row(table, ("d", 0), 2**40, Listed)])

    def step(cursor):
        refresh.Refresh(queue, RowNames("carts"), Listed, Listed.row).step(cursor)

    return {
        "one user row": lambda: save("a"),
        "user rows": lambda: save("bc"),
        "locked user row": save_locked,
        "refused user row": save_refused,
        "remove user row": lambda: task_rows.remove_row(
            table, identity((Listed, ("c", 0))), Listed
        ),
        "refresh": lambda: step(None),
        "first orphans": lambda: step(([], None)),
        "further orphans": lambda: step(([], ("4", 0))),
    }


def unused_sql(kind, recorder):
    """Yield the calls in the source that have sent nothing, and the SQL that was never sent."""
    sent = "\n".join({text for text, _ in recorder.messages})
    sent = sent.replace(" INDEXED BY otpy_keys_tag", "")
    for path in Path(otpy.__file__).parent.rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        if not re.search(r"\._request\(\) as|\bDialect\b|(FROM|UPDATE|INTO) otpy_keys", source):
            continue
        if path.name == "sqlite.py" and kind != "sqlite":
            continue
        if path.parent.name == "django":  # it only asks which server an alias leads to
            continue
        lines = {line for file, line in recorder.lines if file == str(path)}
        for node in nodes_for(kind, ast.parse(source)):
            if isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] in SENDERS:
                is_unused = lines.isdisjoint(range(node.lineno, node.end_lineno + 1))
            elif isinstance(node, ast.Constant) and path.name not in HAVE_TEMPLATES:
                pieces = re.split(r":\w*", str(node.value))
                is_unused = any(KEYWORD.search(one) and one not in sent for one in pieces)
            else:
                continue
            if is_unused and not AFTER_FAILURES.search(ast.unparse(node)):
                yield f"not exercised: {path.name}:{node.lineno}: {ast.unparse(node)}"


def nodes_for(kind, parent):
    """Walk through a syntax tree, without docstrings and the classes for other databases."""
    for node in ast.iter_child_nodes(parent):
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        is_dialect = isinstance(node, ast.ClassDef) and node.name in DIALECTS.values()
        if not is_docstring and (not is_dialect or node.name == DIALECTS[kind]):
            yield node
            yield from nodes_for(kind, node)


def allowed_rows(kind, statement):
    """Return how many rows a statement may visit, given its limits and the ids that it lists."""
    limits = map(int, re.findall(r"LIMIT (\d+)", statement))
    asked = max([*limits, len(re.findall(r"'\w{72}'", statement))])
    if "<= (:last0" in statement:  # the range of a page that is read again
        asked = refresh.PAGE
    weight = 6 if kind == "sqlite" else 1  # SQLite needs more steps for a row that it returns
    return FEW_ROWS + weight * min(asked, MAX_ASKED)


def scans(database, messages):
    """Yield a description of each statement that reads too much."""
    with closing(database.connect()) as connection:
        for name, message in messages:
            for statement, plan in plans(database.kind, connection.cursor(), *message):
                if plan.has_scan or plan.rows > allowed_rows(database.kind, statement):
                    yield f"{name} visits {plan.rows} rows: {statement:.300}\n    {plan.text}"


@only(*DIALECTS)
def test_every_statement_is_served_by_an_index(db, monkeypatch):
    recorder = Recorder(db.kind, monkeypatch)
    messages = []

    def record(name, operation):
        known = len(recorder.messages)
        operation()
        messages.extend((name, one) for one in recorder.messages[known:])

    def analyze():
        db.sql("ANALYZE TABLE otpy_keys" if db.kind == "mariadb" else "ANALYZE otpy_keys")

    table = db.table()
    record("connect", lambda: table.load([of(0)]))
    if db.kind == "sqlite":
        db.sql("DROP INDEX otpy_keys_tag")
        record("check after a restore", lambda: table.tags([["0"]]))
        table.close()
    elif db.kind == "postgres":
        db.sql("ALTER TABLE otpy_keys SET (autovacuum_enabled = off)")
        table._compared_at = float("inf")  # or the comparison might be the one that reconnects
        table._dialect.close()
        record("check after a lost connection", lambda: table.tags([["0"]]))
    with recorder.paused():
        fill(table, analyze)
        calls = operations(table) | row_operations(db, table)
    for name, call in calls.items():
        record(name, call)

    faults = [*unused_sql(db.kind, recorder)]
    faults += [f"with outdated statistics, {one}" for one in scans(db, messages)]
    analyze()
    faults += scans(db, messages)
    assert not faults, "\n".join(faults)
