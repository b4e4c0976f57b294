"""``horde.Row`` with Django's models and admin. The project and its tests are in ``rows/``."""

from pathlib import Path

import pytest

from tests.helpers.servers import postgres

ROWS = Path(__file__).with_name("rows")
LONG = pytest.mark.long
# All cases run in memory. Elsewhere they take longer, so the short form has those that differ.
SHORT = {
    "sqlite": "admin_lists or saved_tasks or twin",
    "postgres": "as_django or defaults or cascade or Numbered or Seat or default_may or alias",
    "mariadb": "as_django or defaults or cascade or Numbered or alias or (converts and Async)",
    "pgbouncer": "as_django or migrated",
}


@pytest.mark.parametrize(
    ("kind", "cases"),
    [
        pytest.param("memory", "", id="memory-all"),
        *(pytest.param(kind, cases, id=f"{kind}-some") for kind, cases in SHORT.items()),
        *(pytest.param(kind, "", id=f"{kind}-all", marks=LONG) for kind in (*SHORT, "mysql")),
    ],
)
def test_the_cases_pass(project, request, kind, cases):
    shop = project({"memory": "sqlite", "pgbouncer": "postgres"}.get(kind, kind))
    if kind == "memory":
        shop.variables["IN_MEMORY"] = "1"
    if kind == "pgbouncer":
        pooler = postgres.Pooler(shop.server)
        request.addfinalizer(pooler.close)
        shop.variables["DB_PORT"] = str(pooler.port)
    # The database is kept, because it cannot be dropped while PgBouncer is connected to it.
    options = ["--ds", "rows_settings", "--no-migrations", "--reuse-db", "-k", cases]
    print(shop.pytest(*options, ROWS / "rows_cases.py"))
