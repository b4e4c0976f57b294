"""What follows from the errors and settings of SQL servers, which these tests only imitate."""

from unittest.mock import Mock

import psycopg.errors
import pymysql
import pytest

from otpy._stores.creation import LOCK, create_in_postgres
from otpy._stores.mysql import mysql_url
from otpy._stores.mysql_connection import Primary, Result, _login_error
from otpy._stores.postgres_connection import Database
from otpy.terms.errors import StoreError, StoreRefused


@pytest.fixture
def primary():
    return Primary(mysql_url("mysql://user@127.0.0.1/shop"))


@pytest.mark.parametrize(
    ("codes", "kind", "leaves"),
    [
        pytest.param([1290, 1792, 1836], StoreError, True, id="read-only"),
        pytest.param([1047, 3100, 1053], StoreError, True, id="no quorum, or stopping"),
        pytest.param([0, 2000, 2006, 2013], StoreError, True, id="connection"),
        pytest.param([1205, 1213, 3000], StoreError, False, id="passing"),
        pytest.param([1044, 1142, 1143, 1227], StoreRefused, False, id="rights"),
        pytest.param([1054, 1064, 1273, 1406, 1665], StoreRefused, False, id="statement"),
    ],
)
def test_mysql_is_left_for_another_server_only_if_it_cannot_write(primary, codes, kind, leaves):
    left = []
    primary.failed = left.append
    for code in codes:
        assert type(primary.error(pymysql.OperationalError(code, "why"))) is kind
    assert len(left) == (len(codes) if leaves else 0)


@pytest.mark.parametrize(
    ("codes", "kind"),
    [
        pytest.param([1044, 1045, 1049, 1130, 1698], StoreRefused, id="access"),
        pytest.param([1820, 1862, 3118, 4151], StoreRefused, id="expired or locked"),
        pytest.param([1251, 2026, 2059, 3159], StoreRefused, id="protocol"),
        pytest.param([1040, 1053, 2003], StoreError, id="busy or away"),
    ],
)
def test_a_login_at_mysql_is_refused_only_if_waiting_cannot_help(codes, kind):
    assert {type(_login_error(pymysql.OperationalError(code, "why"))) for code in codes} == {kind}


@pytest.mark.parametrize(
    ("settings", "count"),
    [
        ({"log_bin": "OFF", "sync_binlog": "0"}, 0),
        ({"log_bin": "ON", "sync_binlog": "0", "innodb_flush_log_at_trx_commit": "2"}, 2),
        ({"wsrep_on": "ON"}, 1),
        ({"group_replication_single_primary_mode": "OFF"}, 1),
    ],
)
def test_settings_with_which_mysql_may_lose_a_commit_are_risks(primary, settings, count):
    primary.ask = lambda *_: [Result(list(settings.items()), 0)]
    assert len(primary.risks(0.0)) == count


def create_table(error):
    """Create a table on a server that answers the locking statement with this error."""
    done = []

    def ask(statements):
        if statements.startswith(LOCK):
            raise StoreError("it failed") from error
        done.append(statements)
        return []

    create_in_postgres(ask, "CREATE TABLE otpy_elections ()", "otpy_elections")
    return done[-1]


def test_postgres_gets_its_table_without_the_lock_only_if_it_has_no_such_locks():
    assert "CREATE TABLE" in create_table(psycopg.errors.UndefinedFunction())
    for passing in (psycopg.errors.LockNotAvailable(), TimeoutError()):
        with pytest.raises(StoreError, match="it failed"):
            create_table(passing)


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (psycopg.errors.InsufficientPrivilege, StoreRefused),
        (psycopg.errors.FeatureNotSupported, StoreRefused),
        (psycopg.errors.DeadlockDetected, StoreError),
    ],
)
def test_an_error_of_postgres_is_a_refusal_only_if_asking_again_cannot_help(error, kind):
    database = Database("host=127.0.0.1")
    database.connection = Mock(closed=False, ask=Mock(side_effect=error))
    with pytest.raises(StoreError) as raised:
        database.ask("SELECT 1", {}, 1.0)
    assert raised.type is kind
