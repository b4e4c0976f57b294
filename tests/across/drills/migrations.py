"""Projects of Django and Alembic whose migration must not be applied twice, and their database.

The database server is started by a node, so that it is in that node's network namespace.
"""

import fcntl
import shutil
import sys
from pathlib import Path

from otpy import MySQL, Postgres, election, node, process, supervisor
from otpy._runtime._current import current
from tests.helpers.servers import module_of

SERVERS = []
DJANGO = """
from django.db import migrations
from tests.across.drills.migrations import to_cents

def forwards(apps, editor):
    to_cents(editor.connection.cursor().execute, {folder!r})

class Migration(migrations.Migration):
    operations = [migrations.RunPython(forwards, atomic=True)]
"""
ALEMBIC = """
from alembic import op
from tests.across.drills.migrations import to_cents

revision = "1"
down_revision = None

def upgrade():
    to_cents(op.execute, {folder!r})
"""


def to_cents(execute, folder):
    """Change the prices, and stay in the transaction for as long as the test locks the gate."""
    Path(folder, f"began.{node.self_()[0]}").touch()
    execute("UPDATE prices SET price = price * 100")
    with Path(folder, "gate").open() as gate:
        Path(folder, "updated").touch()
        fcntl.flock(gate, fcntl.LOCK_SH)


def start_database(kind, folder):
    """Start a server with one price; return its URL."""
    module = module_of(kind)
    host = node.self_().partition("@")[2]
    if kind == "postgres":
        with (module.empty_data() / "pg_hba.conf").open("a") as rules:
            rules.write("host all all samenet trust\n")
        SERVERS.append(module.Server(settings={**module.SETTINGS, "listen_addresses": "*"}))
        shutil.rmtree(module.empty_data().parent)
        url = f"postgresql+psycopg://postgres@{host}:{SERVERS[0].port}/postgres"
    else:
        SERVERS.append(module.Server(Path(folder), "--bind-address=0.0.0.0", "--skip-name-resolve"))
        url = f"mysql+pymysql://root@{host}:{SERVERS[0].port}/jobs"
    sql("CREATE TABLE prices AS SELECT 5 AS price")
    return url


def stop_database():
    SERVERS.pop().close()


def sql(statement):
    return SERVERS[0].sql(statement)


def write_projects(folder):
    from alembic.config import main

    main(["-c", str(folder / "alembic.ini"), "init", str(folder / "alembic_scripts")])
    (folder / "alembic_scripts/versions/1.py").write_text(ALEMBIC.format(folder=str(folder)))
    (package := folder / "prices/migrations").mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "0001_cents.py").write_text(DJANGO.format(folder=str(folder)))


def with_alembic(folder, url, ttl):
    from alembic import command, config

    settings = config.Config(f"{folder}/alembic.ini")
    settings.set_main_option("sqlalchemy.url", url)
    if url.startswith("mysql"):
        chosen = MySQL("migration", url, ttl)
    else:  # each of these limits would end the session of the lock during the fault
        server = "-c%20idle_session_timeout%3D2000%20-c%20tcp_user_timeout%3D1000"
        chosen = Postgres("migration", f"{url}?tcp_user_timeout=1000&options={server}", ttl)
    return election.once(chosen, command.upgrade, settings, "head")


def with_django(folder, url, ttl):
    import django
    import pymysql
    from django.conf import settings
    from django.core.management import call_command
    from sqlalchemy import make_url

    from otpy.django import DatabaseElection

    pymysql.install_as_MySQLdb()
    sys.path.append(folder)
    parts = make_url(url)
    database = {
        "ENGINE": f"django.db.backends.{parts.get_backend_name()}",
        "HOST": parts.host,
        "PORT": parts.port,
        "USER": parts.username,
        "NAME": parts.database,
    }
    settings.configure(INSTALLED_APPS=["prices", "otpy.django"], DATABASES={"default": database})
    django.setup()
    return election.once(DatabaseElection("migration", ttl=ttl), call_command, "migrate")


def begin_start(tool, folder, url, ttl):
    child = {"alembic": with_alembic, "django": with_django}[tool](folder, url, ttl)

    def start():
        supervisor.start_link([child])
        Path(folder, f"started.{node.self_()[0]}").touch()

    process.spawn(start)


def waits_for_the_lock():
    """Return whether this node does, even before that has lasted long enough to be shown."""
    problems = list(current().node.problems.open.values())
    return any("still has its lock" in one.text for one in problems)
