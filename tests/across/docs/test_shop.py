"""The shop of the manual gives the answers that its pages show."""

import re
import shutil
import sqlite3
from contextlib import ExitStack, closing

from otpy.testing import eventually
from tests.across.docs import shop
from tests.across.docs.shop import TIMEOUT
from tests.across.docs.terminal import OtpyRun, address_of, run_pytest, run_python, uvicorn
from tests.helpers.programs import COOKIE, own_home
from tests.helpers.waiting import until

COMMANDS = (
    "otpy inspect A-2",
    "otpy keys shop Order",
    "otpy keys shop Order --export",
    "otpy keys shop Order A-4 --delete",
)
# This provider notes each charge, and never answers the first one for the card "slow".
NOTING_PROVIDER = """
import os, pathlib, threading

def charge(card, cents, idempotency_key):
    if card == "slow":
        notes = pathlib.Path("../charges")
        is_first = not notes.exists()
        with notes.open("a") as file:
            file.write(f"{os.getpid()} {idempotency_key}\\n")
        if is_first:
            threading.Event().wait()
"""


def test_a_reader_gets_the_answers_of_the_pages(tmp_path):
    env = own_home(tmp_path, DATABASE_URL=None)
    for page in shop.PAGES[:-1]:
        shop.write_files(tmp_path, page)
        shutil.rmtree(tmp_path / "__pycache__", ignore_errors=True)  # it may miss a quick change
        assert shop.sessions(page)
        for session in shop.sessions(page):
            run_python(shop.__file__, session, env=env)
    assert "2 passed" in run_pytest(env=env)

    with OtpyRun(tmp_path, "orders:children", None, env) as terminal:
        terminal.prints("runs orders:children")
        for command in [*shop.blocks("rows", "sh"), *COMMANDS]:
            run_python("-m", *command.split(), env=env)
    with closing(sqlite3.connect(tmp_path / "orders.db")) as database:
        statuses = dict(database.execute("SELECT number, status FROM orders"))
    assert statuses == {"A-1": "placed", "A-2": "refunded", "A-3": "refund failed"}


class Host:
    """A web server with its own copy of the files. It listens only on loopback."""

    def __init__(self, folder, variables, cleanup):
        import httpx2

        folder.mkdir()
        shop.write_files(folder, "process-per-key")
        (folder / "complete_orders.py").replace(folder / "orders.py")
        with (folder / "provider.py").open("a") as provider:
            provider.write(NOTING_PROVIDER)
        with (folder / "app.py").open("a") as app:
            app.write("import events\napp.router.routes += events.app.routes\n")
        self.env = own_home(folder, **variables)
        self.server = cleanup.enter_context(uvicorn("app:app", self.env))
        self.process = self.server.process
        client = httpx2.Client(base_url=address_of(self.server), timeout=TIMEOUT, trust_env=False)
        self.client = cleanup.enter_context(client)

    def answers(self, method, path, expected):
        def ask():
            return self.client.request(method, path).raise_for_status().text == expected

        assert until(ask, TIMEOUT) if method == "GET" else ask()


def test_two_hosts_share_the_orders_and_repeat_a_killed_charge(tmp_path, postgres_url):
    import psycopg

    with psycopg.connect(postgres_url) as database:
        database.execute(shop.files_after("rows")["schema.sql"])
    variables = dict.fromkeys(("DATABASE_URL", "OTPY_CLUSTER"), postgres_url)
    variables |= {"OTPY_HOST": "127.0.0.1", "OTPY_COOKIE": COOKIE}
    with ExitStack() as cleanup:
        hosts = {number: Host(tmp_path / number, variables, cleanup) for number in "12"}
        (console,) = shop.blocks("process-per-key", "console")
        requests = re.findall(r'curl (?:-X (\w+) )?"10.0.0.(\d):8000(.+)".*\n([^$]*)', console)
        assert len(requests) == console.count("$")
        for method, number, path, answer in requests:
            hosts[number].answers(method or "GET", path, answer.strip())
        for card, status in (("visa", 409), ("visa", 409), ("another", 422)):
            path = f"/orders/A-1/payment?card={card}"
            assert (
                hosts["2"].client.post(path, headers={"Idempotency-Key": "a"}).status_code == status
            )

        hosts["1"].answers("POST", "/orders/A-2?customer=bob&cents=700", "")
        hosts["1"].answers("POST", "/orders/A-2/payment?card=slow", '"paying"')
        charges = tmp_path / "charges"
        pid, task_id = eventually(lambda: charges.exists() and charges.read_text(), TIMEOUT).split()
        survivor, victim = sorted(hosts.values(), key=lambda host: host.process.pid == int(pid))
        with survivor.client.stream("GET", "/orders/A-2/events") as stream:
            events = filter(None, stream.iter_lines())
            assert next(events) == "data: paying"
            victim.process.kill()
            assert next(events) == "data: paid"
        assert charges.read_text().split()[2:] == [str(survivor.process.pid), task_id]

        report = re.search(r"`(otpy cron run .+?)`", shop.text_of("process-per-key"))[1]
        run_python("-m", *report.split(), env=survivor.env)
        survivor.server.prints("[('paid', 1200)]")
