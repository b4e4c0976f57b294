"""Marked secrets reach no log, error tracker, metric or probe of programs that follow the manual.

Each secret is a word in capitals that begins with ``MARK``. The programs make these words with
``upper``, because tracebacks show lines of source.
"""

import json
import re
from subprocess import STDOUT
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from tests.across.docs import shop
from tests.across.docs.terminal import PRELOAD, run_python
from tests.helpers.ports import free_port
from tests.helpers.programs import PYTHON, TIMEOUT, own_home
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

NODE = "a@127.0.0.1"
PAGES = ("metrics", "problemz", "livez", "readyz", "startupz")
# Each library writes all records to a file of its own. Sentry's transport is a mock.
COLLECTORS = """
import logging, sentry_sdk, structlog
from pythonjsonlogger.json import JsonFormatter

class Mock(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        with open("sentry.log", "ab") as file:
            file.write(envelope.serialize())

sentry_sdk.get_client().transport = Mock()
structured = structlog.stdlib.ProcessorFormatter(
    foreign_pre_chain=[structlog.stdlib.ExtraAdder(), structlog.processors.format_exc_info],
    processor=structlog.processors.JSONRenderer(),
    pass_foreign_args=True,
)
formatters = {"text": logging.Formatter(), "json": JsonFormatter(), "structlog": structured}
for name, formatter in formatters.items():
    handler = logging.FileHandler(f"{name}.log")
    handler.setFormatter(formatter)
    logging.root.addHandler(handler)
"""
# The shop with some bugs, a table that refuses an order, and two commands.
SERVICE = """
import orders
from otpy import Command, GenServer, Ok, gen_server, process

class Buggy(orders.Order):
    @gen_server.request
    def log_in(self, order, password1):
        process.put("session", "mark_dictionary".upper())
        process.send(process.self_pid(), "mark_mailbox".upper())
        raise KeyError("no such user")

    def handle_call(self, request, from_, order):
        return order

class Scanner(GenServer, name="scanner", isolated=True):
    def init(self, arg):
        return Ok({"card": "mark_isolated".upper()})

    def handle_call(self, request, from_, state):
        inner = gen_server.start(Inner, None)
        gen_server.call(inner, {"private_key_pem": "mark_forwarded".upper()})

class Inner(GenServer):
    def init(self, arg):
        return Ok("mark_inner".upper())

    def handle_call(self, request, from_, state):
        raise KeyError("inner")

ENV = {"LICENCE": "mark_env".upper()}

def children():
    return [
        *orders.children,
        Scanner,
        (Command, ["sh", "-c", "exec sleep 600", "--secret-key=" + "mark_flag".upper()]),
        (Command, {"args": ["false", "--password", "mark_word".upper()], "env": ENV}),
    ]
"""
CUSTOMERS = """
import service
from orders import Order
from otpy import CallExit, horde, gen_server

def visit():
    def call(number, request, timeout=60):
        try:
            horde.call("shop", (service.Buggy, number), request, timeout=timeout)
        except CallExit:
            pass

    for number, request in enumerate([service.Buggy.log_in("mark_request".upper()), "unknown"]):
        call(str(number), Order.place("mark_customer".upper(), 500))
        call(str(number), request)
    try:
        gen_server.call("scanner", "scan", timeout=60)
    except CallExit:
        pass
    call("refused", Order.place("mark_row".upper(), -1), timeout=0.5)
"""


def sentry_setup():
    """Return the manual's setup, without the integrations that take long to import."""
    (setup,) = shop.blocks("metrics", "python sentry")
    return setup.replace("integrations=", "auto_enabling_integrations=False, integrations=")


def page(address, name):
    try:
        with urlopen(f"http://{address}/{name}", timeout=TIMEOUT) as answer:
            return answer.read().decode()
    except HTTPError as error:
        with error:
            return error.read().decode()


@pytest.fixture
def collectors():
    for name in ("sentry_sdk", "structlog", "pythonjsonlogger"):
        pytest.importorskip(name)
    return COLLECTORS


def test_no_log_metric_or_probe_of_the_shop_has_a_secret(tmp_path, collectors, postgres_url):
    import psycopg

    with psycopg.connect(postgres_url) as database:
        database.execute(shop.files_after("rows")["schema.sql"])
        database.execute("ALTER TABLE orders ADD CHECK (cents > 0)")
    shop.write_files(tmp_path, "refunds")
    (tmp_path / "complete_orders.py").replace(tmp_path / "orders.py")
    (tmp_path / "service.py").write_text(SERVICE)
    (tmp_path / "main.py").write_text(sentry_setup() + collectors + "from service import children")
    (tmp_path / "customers.py").write_text(CUSTOMERS)
    url = postgres_url.replace("@", ":MARK_URL@", 1)
    env = own_home(tmp_path, DATABASE_URL=url, OTPY_COOKIE="MARK_COOKIE_" * 3, SENTRY_DSN="")
    address = f"127.0.0.1:{free_port()}"
    command = f"-m otpy run main:children --name {NODE} --ops {address} --log-format json".split()

    with Terminal([PYTHON, *command], preload=PRELOAD, cwd=tmp_path, env=env, stderr=STDOUT) as run:
        run.prints("runs main:children")
        run_python("-m", "otpy", "eval", NODE, "__import__('customers').visit()", env=env)
        run.prints("violates check constraint")
        until(lambda: "child_failing of false of" in page(address, "problemz"), TIMEOUT)
        found = {name: page(address, name) for name in PAGES}
        found["events"] = run_python("-m", "otpy", "events", "--json", env=env).stdout
        assert "MARK_ISOLATED" in run_python("-m", "otpy", "inspect", "scanner", env=env).stdout
    logs = {file.name: file.read_text() for file in tmp_path.glob("*.log")} | {"stderr": run.text}

    assert len(logs) == 5
    for log in logs.values():
        for crash in ("no such user", "bad_return_value", "Inner.handle_call", "check constraint"):
            assert crash in log
    assert 'child="sh"' in found["metrics"]
    leaks = {name: re.findall(r".{0,200}MARK_\w+", text) for name, text in (logs | found).items()}
    assert not any(leaks.values()), leaks


# Sentry's default is to send the variables of each frame. This callback has deleted its own.
CRASH = """
from otpy import CallExit, GenServer, Ok, gen_server

class Accounts(GenServer):
    def init(self, arg):
        return Ok("mark_state".upper())

    @gen_server.request
    def log_in(self, state, password):
        del state, password
        own = "visible".upper()
        try:
            gen_server.call("nobody", {"password": "mark_nested".upper()})
        except Exception as error:
            raise KeyError(own) from error

try:
    gen_server.call(gen_server.start(Accounts, None), Accounts.log_in("mark_request".upper()), None)
except CallExit:
    pass
"""


def test_sentry_gets_no_variables_of_the_frames_of_otpy(tmp_path, collectors):
    program = re.sub(r"data_collection=.*", "", sentry_setup()) + collectors + CRASH
    run_python("-c", program, env=own_home(tmp_path, SENTRY_DSN=""))
    sent = (tmp_path / "sentry.log").read_text()
    (event,) = [one for one in map(json.loads, sent.splitlines()) if "exception" in one]
    cause, error = event["exception"]["values"]
    *of_otpy, own = error["stacktrace"]["frames"]
    assert own["vars"]["own"] == "'VISIBLE'"
    assert of_otpy
    assert all(frame["module"].startswith("otpy.") and frame["context_line"] for frame in of_otpy)
    assert len(cause["stacktrace"]["frames"]) > 1
    assert "MARK_" not in sent


# These records have no exception, so Sentry sends the stack of the thread that logs them.
WITHOUT_EXCEPTION = """
import atexit
from otpy import CallExit, Command, GenServer, Ok, Stop, gen_server, process
from otpy._runtime.logger import logger

class Accounts(GenServer, hide_state=True):
    def init(self, arg):
        return Ok("mark_state".upper())

    def handle_call(self, request, from_, state):
        return Stop("broken", state) if request == "stop" else 1 / 0

for request in ("stop", "raise"):
    try:
        gen_server.call(gen_server.start(Accounts, None), request, None)
    except CallExit:
        pass
process.flag(trap_exit=True)
Command.start_link({"args": ["false"], "env": {"PGPASSWORD": "mark_env".upper()}})
process.receive()
atexit.register(logger("otpy.node").error, "logged at exit")
"""


def test_sentry_gets_no_live_stack_of_otpy(tmp_path, collectors):
    program = re.sub(r"data_collection=.*", "attach_stacktrace=True,", sentry_setup())
    run_python(
        "-c", program + collectors + WITHOUT_EXCEPTION, env=own_home(tmp_path, SENTRY_DSN="")
    )
    sent = (tmp_path / "sentry.log").read_text()
    for text in ('"threads"', "broken", "ZeroDivisionError", "`false` exited", "logged at exit"):
        assert text in sent
    assert not re.findall(r".{0,200}MARK_\w+", sent)
