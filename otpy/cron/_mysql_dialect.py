"""The ledger's statements, which are written for SQLite and PostgreSQL, in MySQL's dialect.

This relies on their style: keywords are in upper case, and identifiers in lower case.
"""

import re

from otpy.cron._tables import SCHEMA

# Columns in an index need a length. InnoDB takes 768 characters for all columns of one.
LENGTHS = {"name": 400, "holder": 390, "slot": 200, "state": 16}
UPSERT = (
    r"(?s)ON CONFLICT(?: \((?P<key>\w+)[^)]*\))? DO "
    r"(?:NOTHING|UPDATE SET (?P<sets>.*?)(?: WHERE (?P<condition>.*))?)$"
)
DELETE_CHOSEN = r"(?s)^DELETE FROM (\w+) WHERE \((\w+), (\w+)\) IN (\(SELECT .*\))$"
UPDATE_CHOSEN = r"(?s)^(UPDATE .* WHERE \(\w+, \w+\) IN )(\(SELECT .*\))$"
UPDATE_BY_KEY = r"(?s)^UPDATE otpy_cron_slot(?= SET .* WHERE .*\bslot = \?)"
TOKEN = r"'[^']*'|excluded\.(?P<new>\w+)|(?P<identifier>\b[a-z]\w*)|(?P<place>\?)"


def translated(sql: str) -> str:
    sql = re.sub(UPSERT, _upsert, sql)
    # MySQL takes a subquery with a limit, or on the table that it changes, only as a derived table.
    sql = re.sub(
        DELETE_CHOSEN,
        r"DELETE \1 FROM \4 AS chosen STRAIGHT_JOIN \1 ON \1.\2 = chosen.\2 AND \1.\3 = chosen.\3",
        sql,
    )
    sql = re.sub(UPDATE_CHOSEN, r"\1(SELECT * FROM \2 AS chosen)", sql)
    # Through another index the update could deadlock with the commit of a job.
    sql = re.sub(UPDATE_BY_KEY, r"\g<0> FORCE INDEX (PRIMARY)", sql)
    sql = sql.replace("COALESCE(at, 0), slot", "at, slot")  # NULL sorts first, and an index helps
    return re.sub(TOKEN, _token, sql.replace("%", "%%"))


def _upsert(found: re.Match[str]) -> str:
    key, condition = found["key"] or "name", found["condition"]
    sets = re.split(r", (?=\w+ = )", found["sets"] or f"{key} = {key}")
    if condition:
        # Each assignment sees those before it, so a column of the condition is assigned last.
        pairs = [one.split(" = ", 1) for one in sets]
        pairs.sort(key=lambda pair: pair[0] in re.findall(r"\w+", condition))
        sets = [f"{column} = IF({condition}, {value}, {column})" for column, value in pairs]
    return f"ON DUPLICATE KEY UPDATE {', '.join(sets)}"


def _token(found: re.Match[str]) -> str:
    if found["new"]:
        return f"VALUES(`{found['new']}`)"
    if found["identifier"]:
        return f"`{found[0]}`"  # some are reserved, such as "change"
    return "%s" if found["place"] else found[0]


def tables(is_mariadb: bool, schema: tuple[str, ...] = SCHEMA) -> list[str]:
    """Return the statements that create the tables, each with its indexes."""
    definitions: dict[str, list[str]] = {}
    for statement in schema:
        one = translated(" ".join(statement.partition(" WHERE ")[0].split()))
        if table := re.fullmatch(r"CREATE TABLE IF NOT EXISTS (\S+) \( ?(.*)\)", one):
            definitions[table[1]] = [re.sub(r"`(\w+)` TEXT", _text_column, table[2])]
        elif index := re.fullmatch(r"CREATE INDEX IF NOT EXISTS (\S+) ON (\S+) (.*)", one):
            definitions[index[2]].append(f"INDEX {index[1]} {index[3]}")
    # These tell apart names that differ only in case, or in blanks at the end.
    collation = "utf8mb4_nopad_bin" if is_mariadb else "utf8mb4_0900_bin"
    return [
        f"CREATE TABLE IF NOT EXISTS {name} ({', '.join(parts)}) "
        f"ENGINE = InnoDB ROW_FORMAT = DYNAMIC COLLATE = {collation}"
        for name, parts in definitions.items()
    ]


def _text_column(found: re.Match[str]) -> str:
    length = LENGTHS.get(found[1])
    return f"`{found[1]}` {'LONGTEXT' if length is None else f'VARCHAR({length})'}"
