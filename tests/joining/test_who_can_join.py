"""Both ways that ``docs/cluster.md`` recommends keep the application's role out of the cluster."""

import re
from contextlib import ExitStack

import pytest

from otpy import NodeError, node
from tests.helpers.paths import DOCS
from tests.joining.databases import Database

COOKIE = "a cookie that the database never sees"


def create_the_role_of_the_page(db):
    """Run the page's SQL under a name that no other test uses, and return that name."""
    title = "PostgreSQL" if db.kind == "postgres" else "MySQL and MariaDB"
    script = re.search(rf"-- {title}\n(.*?)```", (DOCS / "cluster.md").read_text(), re.DOTALL)[1]
    name = f"own{db.name}"
    for statement in script.replace("shop_nodes", name).splitlines():
        db.sql(statement)
    return name


def create_the_role_of_the_application(db):
    """Create a role that has all privileges in the test's database, and return its name."""
    name = f"app{db.name}"
    db.sql(f"CREATE USER {name}")
    if db.kind == "postgres":
        db.sql(f"ALTER DATABASE {db.name} OWNER TO {name}")
    else:
        db.sql(f"GRANT ALL ON {db.name}.* TO {name}")
    return name


def url_of(db, user, database):
    return db.url_at(db.server.port, user).removesuffix(db.name) + database


def check_that_the_application_stays_out(db):
    application = create_the_role_of_the_application(db)
    own = create_the_role_of_the_page(db)
    url = url_of(db, f"{own}:PASSWORD", own)
    first, second = db.service(cluster=url), db.service(cluster=url)
    with pytest.raises(NodeError, match=r"denied .*database"):
        db.script(cluster=url_of(db, application, own))
    assert db.script(cluster=url_of(db, application, db.name)).run(node.list_) == []
    assert second.run(node.list_) == [first.name]


def test_a_role_of_its_own_keeps_the_application_out(db):
    check_that_the_application_stays_out(db)


@pytest.mark.long
def test_a_user_of_its_own_keeps_the_application_out_of_mariadb(own_server):
    with ExitStack() as stack:
        server = own_server("mariadb", accounts=True)
        check_that_the_application_stays_out(Database("mariadb", server, stack))


def test_with_a_cookie_a_row_in_the_table_is_not_enough(db):
    first, second = db.service(cookie=COOKIE), db.service(cookie=COOKIE)
    stranger = db.script()
    assert stranger.name in db.names()
    assert stranger.run(node.list_) == []
    assert second.run(node.list_) == [first.name]
