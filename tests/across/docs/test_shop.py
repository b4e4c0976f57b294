"""The shop of the manual gives the answers that its pages show."""

import re
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing

from otpy.testing import eventually
from tests.across.docs import shop
from tests.across.docs.shop import TIMEOUT
from tests.across.docs.terminal import Terminal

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


def run(command, env):
    done = subprocess.run(
        command, cwd=env["HOME"], env=env, capture_output=True, text=True, timeout=2 * TIMEOUT
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_reader_gets_the_answers_of_the_pages(tmp_path, own_cluster):
    env = {**own_cluster, "PYTHONDONTWRITEBYTECODE": "1"}
    env.pop("DATABASE_URL", None)
    for page in shop.PAGES[:-1]:
        shop.write_files(tmp_path, page)
        assert shop.sessions(page)
        for session in shop.sessions(page):
            run([sys.executable, shop.__file__, session], env)
    assert "2 passed" in run([sys.executable, "-m", "pytest"], env)

    terminal = Terminal(tmp_path, "orders:children", None, env)
    try:
        terminal.prints("runs orders:children", TIMEOUT)
        for command in "".join(shop.blocks("rows", "sh")).splitlines():
            run([sys.executable, "-m", *command.partition(" > ")[0].split()], env)
    finally:
        terminal.end()
    with closing(sqlite3.connect(tmp_path / "orders.db")) as database:
        statuses = dict(database.execute("SELECT number, status FROM orders"))
    assert statuses == {"A-1": "placed", "A-2": "refunded", "A-3": "refund failed"}


class Host:
    """A web server with its own copy of the files. It listens only on loopback."""

    def __init__(self, folder, env, cleanup):
        import httpx2

        folder.mkdir()
        shop.write_files(folder, "process-per-key")
        (folder / "complete_orders.py").replace(folder / "orders.py")
        with (folder / "provider.py").open("a") as provider:
            provider.write(NOTING_PROVIDER)
        with (folder / "app.py").open("a") as app:
            app.write("import events\napp.router.routes += events.app.routes\n")
        self.env = env | dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))
        self.log = log = folder / "log"
        command = [sys.executable, "-m", "uvicorn", "app:app", "--port", "0"]
        with log.open("w") as file:
            self.process = subprocess.Popen(
                command, cwd=folder, env=self.env, stdout=file, stderr=file
            )
        cleanup.enter_context(self.process)
        cleanup.callback(self.process.kill)
        address = eventually(lambda: re.search(r"running on (http\S+)", log.read_text()), TIMEOUT)
        client = httpx2.Client(base_url=address[1], timeout=TIMEOUT, trust_env=False)
        self.client = cleanup.enter_context(client)

    def answers(self, method, path, expected):
        def ask():
            return self.client.request(method, path).raise_for_status().text == expected

        assert eventually(ask, TIMEOUT) if method == "GET" else ask()


def test_two_hosts_share_the_orders_and_repeat_a_killed_charge(tmp_path, own_cluster, postgres_url):
    import psycopg

    with psycopg.connect(postgres_url) as database:
        database.execute(shop.files_after("rows")["schema.sql"])
    env = own_cluster | dict.fromkeys(("DATABASE_URL", "OTPY_CLUSTER"), postgres_url)
    env["OTPY_HOST"] = "127.0.0.1"
    with ExitStack() as cleanup:
        hosts = {number: Host(tmp_path / number, env, cleanup) for number in "12"}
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
        run([sys.executable, "-m", *report.split()], survivor.env)
        assert "[('paid', 1200)]" in survivor.log.read_text()
