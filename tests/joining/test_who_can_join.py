"""The database's URL alone admits no node, and nodes with two cookies do not run side by side."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from otpy import NodeError, node
from otpy._distribution.transport import Timings
from otpy._joining.listing import TableListing
from otpy._joining.roster import FRESH_TIME
from tests.across.docs.output import shows
from tests.helpers import programs
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.waiting import until
from tests.joining.databases import each_store

COOKIE, OTHER = "a cookie that the database never sees", "the cookie of a laptop"
POSTGRES, MYSQL = "postgresql://shop@127.0.0.1:1/shop", "mysql://shop@127.0.0.1:1/shop"
FILES = {
    "service.py": "from otpy import GenServer\nclass Idle(GenServer): ...\nchildren = [Idle]",
    "script.py": f"import otpy\notpy.start_node('script', cluster=lambda: {MYSQL!r})",
    "of_asgi.py": "from otpy import asgi\napp = asgi.Lifespan(print, [], node='web')",
    "of_wsgi.py": "from otpy import wsgi\napp = wsgi.Lifespan(print, [])",
    "of_function.py": f"""
from otpy import asgi, wsgi
app = wsgi.Lifespan(print, [], node=asgi.worker_node("web", cluster=lambda: {POSTGRES!r}))
""",
    "short.py": f"""
from otpy import asgi, wsgi
from service import children
node = asgi.worker_node("web@127.0.0.1", host="0.0.0.0", cookie="...", cluster={POSTGRES!r})
wsgi.Lifespan(lambda *_: [], children, node=node, start_wait=2)({{}}, print)
print(wsgi.tree_runs())
""",
    "site_settings.py": """
SECRET_KEY, INSTALLED_APPS = "for tests", ["otpy.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "PORT": 1}}
OTPY = {"CHILDREN": "service.children", "NODE": {"cluster": "default"}}
""",
}
GUNICORN = "-m gunicorn --bind=127.0.0.1:0"
# The command, and its ``OTPY_CLUSTER``.
STARTS = {
    "service": ("-m otpy run service:children", POSTGRES),
    "service of MySQL": ("-m otpy run service:children", MYSQL),
    "command": ("-m otpy eval web 1", POSTGRES),
    "script": ("script.py", None),
    "ASGI": ("-m uvicorn --port=0 of_asgi:app", POSTGRES),
    "WSGI": (f"{GUNICORN} of_wsgi:app", POSTGRES),
    "WSGI with a function": (f"{GUNICORN} of_function:app", None),
    "Django": (f"{GUNICORN} django.core.wsgi:get_wsgi_application()", None),
    "manage.py otpy": ("-m django otpy run", None),
}


@pytest.fixture
def run_without_cookie(tmp_path):
    pytest.importorskip("django")
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)

    def run(command, url=None):
        env = own_home(tmp_path, OTPY_CLUSTER=url, OTPY_COOKIE=None, PGHOST="127.0.0.1")
        if "django" in command:
            env["DJANGO_SETTINGS_MODULE"] = "site_settings"
        return programs.run([PYTHON, *command.split()], cwd=tmp_path, env=env, code=None)

    return run


@pytest.mark.linux
@pytest.mark.parametrize("start", STARTS)
def test_no_program_starts_without_a_cookie(run_without_cookie, start):
    done = run_without_cookie(*STARTS[start])
    assert done.returncode != 0
    assert "the same secret in OTPY_COOKIE" in done.stderr


def test_the_command_in_the_error_makes_a_cookie(run_without_cookie):
    error = run_without_cookie(*STARTS["service"]).stderr
    _, *words = shlex.split(re.search(r"python -c .*", error)[0])
    assert len(programs.run([PYTHON, *words]).stdout) > 20


def test_a_wsgi_worker_with_a_short_cookie_runs_no_children(run_without_cookie):
    done = run_without_cookie("short.py")
    assert done.stdout == "False\n"
    assert "runs no children: the cookie has 3 characters" in done.stderr


def test_djangos_own_commands_need_no_cookie(run_without_cookie):
    assert run_without_cookie("-m django check").returncode == 0


def test_the_nodes_of_a_test_need_no_cookie_and_sign_their_rows(db):
    first, second = db.service(), db.script()
    assert second.run(node.list_) == [first.name]
    assert db.names("proof = ''") == set()


def test_a_script_takes_the_cookie_from_the_environment(db, monkeypatch):
    service = db.service(cookie=COOKIE)
    monkeypatch.setenv("OTPY_COOKIE", COOKIE)
    assert db.script().run(node.list_) == [service.name]


@each_store
@pytest.mark.parametrize("start", ["service", "script"])
def test_a_node_with_another_cookie_does_not_start_and_writes_no_row(db, hasty, start):
    production = db.service(cookie=COOKIE)
    with pytest.raises(NodeError) as raised:
        getattr(db, start)(cookie=OTHER)
    shows("stranger", str(raised.value))
    assert db.names() == {production.name}
    assert db.service(cookie=COOKIE).run(node.list_) == [production.name]


def test_scripts_and_hidden_nodes_with_another_cookie_keep_no_node_from_starting(db, hasty):
    db.script(cookie=OTHER)
    db.service(cookie=OTHER, hidden=True)
    assert db.service(cookie=COOKIE).run(node.list_) == []


def test_the_row_of_a_killed_node_without_a_cookie_only_delays_the_start(db):
    db.service().stop()
    written = f"now() - interval '{FRESH_TIME - 1.5} s'"
    db.sql(
        f"INSERT INTO otpy_nodes VALUES ('{0:064}', '', 'old@gone', '127.0.0.1', 1, FALSE, FALSE, "
        f"'', 1, {written})"
    )
    db.service(cookie=COOKIE)
    assert "old@gone" in db.names(f"seen_at < now() - interval '{FRESH_TIME} s'")


def test_a_live_node_counts_although_an_outage_has_made_its_row_stale(db):
    db.timings = Timings(row_interval=3600.0)
    production = db.service(cookie=COOKIE)
    db.sql("UPDATE otpy_nodes SET seen_at = seen_at - INTERVAL '1' MINUTE")
    listing = production.router.listing
    with ThreadPoolExecutor() as pool:
        start = pool.submit(db.service, cookie=OTHER)
        readers = f"datname = '{db.name}' AND query LIKE '%ABS(%' AND state = 'idle'"
        until(lambda: len(db.sql(f"SELECT 1 FROM pg_stat_activity WHERE {readers}")) == 2)
        listing.table.write(listing._me)
        with pytest.raises(NodeError, match="it has another cookie"):
            start.result()


def test_parallel_tests_may_share_a_database(db, cluster):
    db.service()
    first, second = cluster(1, cluster=db.url), cluster(1, cluster=db.url)
    assert first.call("a", node.list_) == second.call("a", node.list_) == []


def test_of_two_cookies_that_start_at_the_same_moment_one_is_refused(db, monkeypatch):
    outwait = TableListing._outwait_strangers

    def outwait_and_be_overtaken(listing):
        outwait(listing)
        monkeypatch.setattr(TableListing, "_outwait_strangers", outwait)
        db.service(cookie=COOKIE)

    monkeypatch.setattr(TableListing, "_outwait_strangers", outwait_and_be_overtaken)
    with pytest.raises(NodeError, match="it has another cookie"):
        db.service(cookie=OTHER)
    assert len(db.names()) == 1
