"""All Django code of the manual, pasted into a new project together with the code of the shop.

Each block begins with the name of its file, and is added to that file.
"""

import os
import re
import shutil
import signal

import pytest

from tests.across.docs import shop
from tests.django.projects import HERE, WAIT, fetch
from tests.helpers.ports import free_port
from tests.helpers.programs import COOKIE
from tests.helpers.waiting import until

PAGE = shop.text_of("django")
ROWS = shop.text_of("rows").partition("\n## With Django")[2]
METRICS = re.search(r"(?s)```python\n# shop/views.py.*?```", shop.text_of("metrics"))[0]
BLOCK = r"(?s)```python.*?\n(.*?)\n(.*?)```"
# This section needs commands that the project has only in one test.
COMMANDS = re.search(r"(?s)## An existing management command.*?\n## ", PAGE)[0]
BLOCKS = re.findall(BLOCK, PAGE.replace(COMMANDS, "") + ROWS + METRICS)
SHELL = "# python manage.py shell"
# The page describes the following parts only in words.
DATABASES = {
    "sqlite": """
DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}
DATABASES["default"]["TEST"] = {"NAME": BASE_DIR / "test.sqlite3"}
""",
    "postgres": """
import os
DATABASES["default"] = {key: os.environ[f"DB_{key}"] for key in ("NAME", "USER", "HOST", "PORT")}
DATABASES["default"]["ENGINE"] = "django.db.backends.postgresql"
""",
}
READY = """
from django.http import HttpResponse
from otpy import wsgi
from shop import views
urlpatterns.append(path("ready", lambda request: HttpResponse(str(wsgi.tree_runs()))))
"""
EXISTING_COMMANDS = {
    "sendreports": """
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        print("reported", Subscription.objects.count(), flush=True)
""",
    "sendalerts": """
        stopping = []
        signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
        with connection.cursor() as cursor, transaction.atomic():
            cursor.execute(LOCKS)
            print("alerts begin with", cursor.fetchone()[0], "marks", flush=True)
        while not stopping:
            time.sleep(0.01)
        Subscription.objects.create(customer="the last alert")
""",
}
COMMAND = """
import signal, time
from django.core.management.base import BaseCommand
from django.db import connection, transaction
from shop.models import Subscription

LOCKS = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"

class Command(BaseCommand):
    def handle(self, **options):"""
PYTEST_INI = f"""
[pytest]
DJANGO_SETTINGS_MODULE = mysite.settings
otpy_eventually_timeout = {WAIT}
"""


def append(file, code):
    with file.open("a") as opened:
        opened.write(f"\n{code}\n")


def paste_the_pages(folder):
    files = shop.files_after("refunds")
    orders = files["complete_orders.py"].rpartition("children = ")[0]
    for comment, code in BLOCKS:
        if comment == "# shop/orders.py, above the class Order":
            orders = orders.replace("class Order(", f"{code}\n\nclass Order(")
        elif comment == "# shop/orders.py, in the class Order":
            orders = shop.with_members(orders, code)
        elif comment != SHELL:
            assert re.fullmatch(r"# \S+\.py", comment), "this block names no file"
            append(folder / comment.removeprefix("# "), code)
    append(folder / "shop/orders.py", orders)
    append(folder / "provider.py", files["provider.py"].replace("time.sleep(2)", ""))
    append(folder / "pytest.ini", PYTEST_INI)
    append(folder / "mysite/urls.py", READY)
    for view, route in re.findall(r'def (\w+)\(.*# at (".+")', PAGE + METRICS):
        append(folder / "mysite/urls.py", f"urlpatterns.append(path({route}, views.{view}))")


@pytest.fixture
def site(project, tmp_path, kind):
    """The reader's project, whose migrations are written but not yet applied."""
    pytest.importorskip("prometheus_client")
    folder = tmp_path / "site"
    folder.mkdir()
    made = project(kind, folder, OTPY_HOST="127.0.0.1", OTPY_COOKIE=COOKIE)
    made.run("-m", "django", "startproject", "mysite", ".")
    (folder / "shop").mkdir()
    (folder / "shop/__init__.py").touch()
    paste_the_pages(folder)
    append(folder / "mysite/settings.py", DATABASES[kind])
    made.run("manage.py", "makemigrations", "shop")
    return made


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
def test_the_project_bills_charges_and_refunds(site):
    shutil.copy(HERE / "manual_cases.py", site.folder)
    assert "3 passed" in site.pytest("test_trial.py", "manual_cases.py", OTPY_COOKIE=None)


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
def test_the_shell_and_the_commands_reach_the_web_workers(site):
    pytest.importorskip("gunicorn")
    port = free_port()
    migrate, serve = shop.blocks("django", "sh")[-1].splitlines()
    site.run(*migrate.split()[1:])
    site.start(f"-m {serve.replace('0.0.0.0:8000', f'127.0.0.1:{port}')} --timeout {WAIT:.0f}")
    until(lambda: fetch(port, "/ready") == "True", WAIT)
    assert "new" in site.run("manage.py", "shell", "-c", dict(BLOCKS)[SHELL]).splitlines()
    until(lambda: len(set(re.findall(r'worker="(.+?)"', fetch(port, "/metrics")))) == 2, WAIT)

    listing, run = re.findall(r"`python (manage.py otpy cron .+?)`", PAGE)
    assert "shop.jobs:write_invoices" in site.run(*listing.split())
    assert fetch(port, "/subscribe/ada/14") == "welcome"
    site.run("manage.py", "shell", "-c", "import shop.jobs; shop.jobs.end_trial('ada')")
    site.run(*run.split())
    until(lambda: "mailing Invoice object (1)" in site.log, WAIT)


@pytest.mark.parametrize("kind", ["postgres"])
def test_the_nodes_of_a_cluster_use_the_test_database(site):
    shutil.copy(HERE / "cluster_cases.py", site.folder)
    assert "1 passed" in site.pytest("cluster_cases.py")
    assert site.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'") == []


@pytest.mark.parametrize("kind", ["postgres"])
def test_ls_reports_a_crashing_tick_that_the_readiness_check_misses(site):
    pytest.importorskip("gunicorn")
    port = free_port()
    # The mailer crashes, because nothing has been migrated.
    site.start(f"-m gunicorn mysite.wsgi --bind 127.0.0.1:{port} --timeout {WAIT:.0f}")
    until(lambda: site.log.count("Mailer.handle_tick raised") > 3, WAIT)
    until(lambda: fetch(port, "/ready") == "True", WAIT)

    def reports_the_mailer():
        code = site.start("manage.py otpy ls").wait(WAIT)
        return code == 1 and re.search(r"! .*Mailer", site.log)

    until(reports_the_mailer, WAIT)


@pytest.mark.parametrize("kind", ["postgres"])
def test_another_host_mails_while_the_leader_is_frozen(site, tmp_path):
    def start(host):
        (tmp_path / host).mkdir()
        site.start(f"manage.py otpy run --name {host}", home=tmp_path / host)
        return int(logged(rf"{host}-\S+ runs \S+ as process (\d+)")[1])

    def logged(pattern):
        return until(lambda: re.search(pattern, site.log), WAIT)

    site.run("manage.py", "migrate")
    site.sql("INSERT INTO shop_subscription (customer, in_trial) VALUES ('ada', TRUE)")
    leader = start("first")
    logged(r"first-\S+ leads 'mailer'")
    start("second")
    os.kill(leader, signal.SIGSTOP)
    try:
        logged(r"second-\S+ leads 'mailer'")
        site.sql("INSERT INTO shop_invoice (subscription_id, mails) VALUES (1, 0)")
        until(lambda: site.sql("SELECT mails FROM shop_invoice") == [(1,)], WAIT)
    finally:
        os.kill(leader, signal.SIGCONT)
    logged(r"first-\S+ no longer leads 'mailer'")
    assert site.log.count("mailing Invoice") == 1


@pytest.mark.parametrize("kind", ["postgres"])
def test_existing_commands_run_in_cron_and_as_a_fenced_loop_through_a_deploy(site, tmp_path):
    def start(host):
        (tmp_path / host).mkdir()
        program = site.start(f"manage.py otpy run --name {host}", home=tmp_path / host)
        until(lambda: re.search(rf"{host}-\S+ runs ", site.log), WAIT)
        return program

    (folder := site.folder / "shop/management/commands").mkdir(parents=True)
    for name, body in EXISTING_COMMANDS.items():
        (folder / f"{name}.py").write_text(COMMAND + body)
    append(site.folder / "shop/jobs.py", re.search(BLOCK, COMMANDS)[2])
    site.run("manage.py", "migrate")
    first = start("first")
    until(lambda: "alerts begin with 1 marks" in site.log, WAIT)
    start("second")
    first.terminate()
    assert first.wait(WAIT) == 0
    assert site.sql("SELECT customer FROM shop_subscription") == [("the last alert",)]
    until(lambda: site.log.count("alerts begin") == 2, WAIT)
    site.run("manage.py", "otpy", "cron", "run", "shop.jobs:send_reports", home=tmp_path / "second")
    until(lambda: "reported 1" in site.log, WAIT)


@pytest.mark.parametrize("kind", ["sqlite"])
def test_manage_py_leaves_the_words_of_a_program_alone(site):
    lead = "manage.py otpy lead job -- echo --settings its.own -- last"
    site.start(lead, OTPY_ELECTION=f"sqlite:///{site.folder}/elections.db")
    until(lambda: "--settings its.own -- last" in site.log.splitlines(), WAIT)
