"""Alembic's autogenerate leaves otpy's tables alone, through a plugin that it loads by itself."""

import logging
from types import SimpleNamespace

import pytest

from tests.helpers import programs

pytest.importorskip("alembic", "1.18")

import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.autogenerate.api import AutogenContext
from alembic.migration import MigrationContext

from otpy._alembic import PLUGIN

NO_PLUGIN = ["alembic.autogenerate.*", "~alembic.autogenerate.otpy"]


@pytest.fixture
def changes():
    """Return what autogenerate would do to a database with two schemas."""

    def changes(models=None, **options):
        context = MigrationContext.configure(connection, opts=options)
        return sorted(map(described, compare_metadata(context, models or sa.MetaData())))

    with sa.create_engine("sqlite://", poolclass=sa.NullPool).connect() as connection:
        connection.exec_driver_sql("ATTACH ':memory:' AS jobs")
        for table in ("otpy_keys", "otpy_notes", "jobs.otpy_keys"):
            connection.exec_driver_sql(f"CREATE TABLE {table} (n INTEGER)")
        yield changes


def described(change):
    match change:
        case ("add_column", schema, table, column):
            return "add_column " + ".".join(filter(None, (schema, table, column.name)))
        case (kind, table):
            return f"{kind} {table.fullname}"


def model(name, schema=None):
    metadata = sa.MetaData()
    sa.Table(name, metadata, sa.Column("n", sa.Integer), sa.Column("m", sa.Integer), schema=schema)
    return metadata


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]


def test_only_the_users_tables_are_dropped(changes, caplog):
    caplog.set_level(logging.INFO)
    assert changes(include_schemas=True) == ["remove_table otpy_notes"]
    assert "otpy_keys" not in caplog.text


def test_a_list_of_plugins_can_leave_it_out(changes):
    assert "remove_table otpy_keys" in changes(autogenerate_plugins=NO_PLUGIN)


def test_the_users_filters_see_and_decide_as_before(changes):
    def seen_by_filter(**options):
        seen = []

        def include_name(name, kind, parents):
            seen.append((name, kind, dict(parents)))
            return name != "otpy_notes"

        found = changes(include_name=include_name, **options)
        return sorted((one for one in seen if one[1] == "table"), key=str), found

    assert seen_by_filter() == (seen_by_filter(autogenerate_plugins=NO_PLUGIN)[0], [])
    assert changes(include_object=lambda *_: False) == []


@pytest.mark.parametrize(
    ("schema", "expected"),
    [(None, "otpy_keys.m"), ("main", "otpy_keys.m"), ("jobs", "jobs.otpy_keys.m")],
)
def test_a_model_of_otpys_table_counts_only_in_its_own_schema(changes, caplog, schema, expected):
    found = changes([model("orders"), model("otpy_keys", schema)], include_schemas=True)
    assert found == [f"add_column {expected}", "add_table orders", "remove_table otpy_notes"]
    assert warnings(caplog) == []


def test_importing_alembic_loads_no_more_of_otpy():
    code = """
import sys, otpy
before = {*sys.modules}
import alembic.config, alembic.autogenerate
print([name for name in {*sys.modules} - before if name.startswith("otpy")])
"""
    ran = programs.run([programs.PYTHON, "-W", "error", "-c", code])
    assert (ran.stdout, ran.stderr) == ("['otpy._alembic']\n", "")


def test_another_interface_for_plugins_costs_only_a_warning(caplog):
    PLUGIN.setup(SimpleNamespace())
    (text,) = warnings(caplog)
    assert "include_name=otpy.alembic_filter" in text


@pytest.mark.parametrize("setter", [None, lambda self, value: None], ids=["refused", "ignored"])
def test_a_filter_that_cannot_be_added_costs_only_a_warning(changes, caplog, monkeypatch, setter):
    method = AutogenContext.run_name_filters
    monkeypatch.setattr(AutogenContext, "run_name_filters", property(method.__get__, setter))
    assert changes() == ["remove_table otpy_keys", "remove_table otpy_notes"]
    assert "not hidden otpy_keys" in warnings(caplog)[-1]
    assert all("include_name=otpy.alembic_filter" in one for one in warnings(caplog))
