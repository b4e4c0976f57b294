"""A row holds exactly its text, or is refused alone, whatever the encodings are."""

import json
from contextlib import closing
from enum import Enum
from functools import partial
from random import Random

import pytest
import sqlalchemy as sa
from sqlalchemy.dialects.postgresql import ARRAY

from otpy import horde
from otpy.horde._rows.vendors import PostgresVendor
from otpy.horde._storage.sql import RowRefused
from tests.helpers.seeds import seed
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import Thing, save_with_row, settled, table_of

pytestmark = pytest.mark.usefixtures("node")
SYNTAX = ["'", "''", "\\", "\\'", '"', "%s", ":id", "?", "$$", ";", "--", "{", ",", "\n", "\\x27"]
# In some encodings these end in the byte of a backslash, become one, or turn into a similar sign.
LETTERS = "aé€Ж中郎表功한😀¥\N{OVERLINE}\N{WAVE DASH}"
CLIENTS = ["UTF8", "LATIN1", "SQL_ASCII", "SJIS", "SHIFT_JIS_2004", "GBK", "BIG5", "EUC_JP", "UHC"]
# The letters that each encoding of a database has.
POSTGRES = {"UTF8": LETTERS, "SQL_ASCII": LETTERS, "LATIN1": "aé¥", "EUC_JP": "aéЖ中郎表功"}
MYSQL = {"utf8mb4": LETTERS, "latin1": "aé€¥", "gbk": "aéЖ中郎表功"}


@pytest.fixture
def random():
    chosen = seed("OTPY_TEXT_SEED")
    print(f"OTPY_TEXT_SEED={chosen}")
    return Random(chosen)


def text_with(letter, random):
    return "".join(letter * random.randint(1, 2) + random.choice(SYNTAX) for _ in range(4))


def open_other_connection(db, encoding, random):
    """Open a connection as the application would. libpq remembers the settings of the last one."""
    options = f"-c standard_conforming_strings={random.choice(['on', 'off'])}"
    db.connect(client_encoding=encoding, options=options).close()


def new_database(db, encoding):
    db.sql(f"CREATE DATABASE {db.name} ENCODING {encoding} LOCALE 'C' TEMPLATE template0")
    return partial(db.server.sql, database=db.name, client_encoding="utf8")


def write_texts(table, known_letters, random, prefix="", state_of=lambda text: {"name": text}):
    """Save a batch with each letter in a key or a value. Return the texts that must be stored."""
    writes, outcomes, stored = [], {}, {}
    for number, letter in enumerate(LETTERS):
        key, text = (text_with(one, random) for one in random.sample([letter, "a"], 2))
        key = f"{prefix}{number}{key}"
        writes.append(save_with_row(table, key, state_of(text), Thing))
        outcomes[key] = letter in known_letters or RowRefused
        if letter in known_letters:
            stored[key] = text
    assert settled(table, writes) == outcomes
    return stored


@only("postgres")
@pytest.mark.parametrize("encoding", POSTGRES)
def test_random_texts_in_postgres(db, monkeypatch, random, encoding):
    def state_of(text):
        return {"name": text, "tags": [text, None], "data": text.encode()}

    sql = new_database(db, encoding)
    sql("CREATE TABLE things (id text PRIMARY KEY, name text, tags text[], data bytea)")
    things = table_of(
        sa.Column("id", sa.Text, primary_key=True),
        sa.Column("name", sa.Text),
        sa.Column("tags", ARRAY(sa.Text)),
        sa.Column("data", sa.LargeBinary),
    )
    monkeypatch.setattr(Thing, "row", horde.Row(things, dict))
    own = {"UTF8": CLIENTS, "EUC_JP": ["SJIS", "EUC_JP"], "LATIN1": ["LATIN1"]}.get(encoding, [])
    stored = {}
    for number, other in enumerate(CLIENTS):
        conforming = random.choice(["on", "off"])
        sql(f"ALTER DATABASE {db.name} SET standard_conforming_strings = {conforming}")
        in_url = {"client_encoding": own[number]} if number < len(own) else {}
        table = db.table("shop", db.server.url(database=db.name, **in_url))
        with closing(table), monkeypatch.context() as patch:
            patch.setenv("PGCLIENTENCODING", other)
            table.user_table(Thing.row)
            open_other_connection(db, other, random)
            stored |= write_texts(table, POSTGRES[encoding], random, other, state_of)
    found = {key: values for key, *values in sql("SELECT * FROM things")}
    assert found == {key: [*state_of(text).values()] for key, text in stored.items()}


@only("postgres")
def test_literals_of_all_types_equal_bound_parameters(db, random):
    from psycopg import Binary
    from psycopg.types.json import Jsonb
    from psycopg.types.range import Range

    db.sql("CREATE TYPE words AS RANGE (subtype = text); CREATE TYPE pair AS (a text, b bytea)")
    reader = db.closed_later(db.connect(client_encoding="utf8"))
    vendor = PostgresVendor()
    for other in CLIENTS:
        open_other_connection(db, other, random)
        for letter in LETTERS:
            text = text_with(letter, random)
            document = Jsonb({text: text}, partial(json.dumps, ensure_ascii=False))
            casts, values = zip(
                ("%s::text[]", [[text], [None]]),
                ("%s", document),
                ("%s", [document]),
                ("%s", [Binary(text.encode())]),
                ("%s::words", Range(text, None)),
                ("%s::pair", (text, text.encode())),
                ("%s::text", Enum("Word", [letter + "'"])(1)),
                strict=True,
            )
            query = f"SELECT {', '.join(casts)}"
            written = vendor.bound(query, tuple(map(vendor.parameter, values)))
            assert reader.execute(written).fetchall() == reader.execute(query, values).fetchall()


@only("postgres")
def test_a_database_without_an_encoding_gets_that_of_the_url(db, monkeypatch):
    sql = new_database(db, "SQL_ASCII")
    sql("CREATE TABLE things (id int PRIMARY KEY, name text)")
    monkeypatch.setattr(Thing, "row", horde.Row("things", dict))
    table = db.table("shop", db.server.url(database=db.name, client_encoding="EUC_JP"))
    texts = enumerate(["中's", "😀", "¥'s"])
    writes = [save_with_row(table, key, {"name": text}, Thing) for key, text in texts]
    assert settled(table, writes) == {0: True, 1: RowRefused, 2: RowRefused}
    assert sql("SELECT name FROM things", client_encoding="EUC_JP") == [("中's",)]


@only("sqlite", "mariadb", "mysql")
def test_random_texts_in_other_databases(db, monkeypatch, random):
    is_sqlite = db.kind == "sqlite"
    table = db.table("shop", db.url if is_sqlite else f"{db.url}?charset=gbk")
    for name, letters in ({"utf16": LETTERS} if is_sqlite else MYSQL).items():
        create = f"CREATE TABLE {name} (id VARCHAR(99) PRIMARY KEY, name TEXT)"
        if is_sqlite:
            db.sql(f"PRAGMA encoding = {name}", create)
        else:
            db.sql(f"{create} CHARACTER SET {name}")
        monkeypatch.setattr(Thing, "row", horde.Row(name, dict))
        stored = write_texts(table, letters, random, name)
        assert dict(db.sql(f"SELECT * FROM {name}")) == stored
