"""The programs of ``docs/outbox.md`` keep each tenant's events in order, on real nodes."""

import re
import runpy
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import groupby

import pytest
from sqlalchemy import text
from sqlalchemy.orm import Session

from otpy.testing import eventually
from tests.across.docs.terminal import OtpyRun
from tests.helpers.paths import DOCS
from tests.helpers.programs import COOKIE, TIMEOUT

FILES = dict(re.findall(r"(?s)```python\n# (\w+\.py)\n(.*?)```", (DOCS / "outbox.md").read_text()))
WAIT = 2 * TIMEOUT
HEALTHY, FLAKY, DEAD, HANGING = range(4)  # tenants


class Endpoints(ThreadingHTTPServer):
    """Notes what each tenant accepts. The events in ``refused`` fail once each."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Endpoint)
        self.accepted, self.attempts = defaultdict(list), Counter()
        self.refused = {(FLAKY, "0"), (FLAKY, "2")}
        self.is_mended = threading.Event()

    def order(self, tenant):
        """Return the events of a tenant, without immediate repetitions."""
        return [body for body, _ in groupby(self.accepted[tenant])]


class Endpoint(BaseHTTPRequestHandler):
    def do_POST(self):
        server, tenant = self.server, int(self.path[1:])
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        server.attempts[tenant] += 1
        is_down = tenant in (DEAD, HANGING) and not server.is_mended.is_set()
        if is_down and tenant == HANGING:
            server.is_mended.wait()
        fails = is_down or (tenant, body) in server.refused
        server.refused.discard((tenant, body))
        if not fails:
            server.accepted[tenant].append(body)
        with suppress(ConnectionError):  # the sender may have been killed
            self.send_response(503 if fails else 204)
            self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def endpoints():
    with Endpoints() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.is_mended.set()
        server.shutdown()


class Service:
    """The files of the page, the nodes that run them, and a program that publishes."""

    def __init__(self, folder, env, stack):
        self.folder, self.env, self.stack = folder, env, stack
        for name, program in FILES.items():
            (folder / name).write_text(program)
        self.outbox = runpy.run_path(str(folder / "outbox.py"))
        self.engine = self.outbox["engine"]
        stack.callback(self.engine.dispose)

    def start(self, module, name, **env):
        node = OtpyRun(self.folder, f"{module}:children", name, self.env | env)
        self.stack.enter_context(node).prints(f"runs {module}:children")
        return node

    def publish(self, tenants, numbers):
        with Session(self.engine) as db, db.begin():
            for tenant in tenants:
                for number in numbers:
                    self.outbox["publish"](db, tenant, str(number))

    def rows(self, query):
        with self.engine.connect() as db:
            return db.execute(text(query)).all()

    def await_empty_outbox(self):
        eventually(lambda: not self.rows("SELECT 1 FROM outbox LIMIT 1"), WAIT)


@pytest.fixture
def service(tmp_path, own_cluster, postgres_url, monkeypatch):
    url = postgres_url.replace("postgresql", "postgresql+psycopg")
    monkeypatch.setenv("DATABASE_URL", url)
    with ExitStack() as stack:
        variables = {"DATABASE_URL": url, "OTPY_CLUSTER": url, "OTPY_COOKIE": COOKIE}
        yield Service(tmp_path, own_cluster | variables, stack)


def numbers(count):
    return [*map(str, range(count))]


def test_webhooks_keep_their_order_through_failures_and_a_kill(service, endpoints):
    env = {"WEBHOOK_URL": f"http://127.0.0.1:{endpoints.server_port}", "no_proxy": "127.0.0.1"}
    a = service.start("webhooks", "a", **env)
    service.publish(range(4), range(5))
    eventually(lambda: endpoints.order(HEALTHY) == endpoints.order(FLAKY) == numbers(5), WAIT)
    eventually(lambda: endpoints.attempts[DEAD] and endpoints.attempts[HANGING], WAIT)
    service.start("webhooks", "b", **env)
    service.publish(range(4), range(5, 30))
    eventually(lambda: len(endpoints.accepted[HEALTHY]) > 7, WAIT)
    a.close()
    endpoints.is_mended.set()
    service.await_empty_outbox()
    assert [endpoints.order(tenant) for tenant in range(4)] == [numbers(30)] * 4


def test_a_later_event_of_a_tenant_cannot_be_committed_first(service):
    service.outbox["Base"].metadata.create_all(service.engine)
    with ThreadPoolExecutor() as pool, Session(service.engine) as slow:
        service.outbox["publish"](slow, 7, "first")
        slow.flush()
        later = pool.submit(service.publish, [7], ["second"])
        service.publish([8], ["other"])
        waits = "SELECT 1 FROM pg_locks WHERE NOT granted"
        eventually(lambda: later.done() or service.rows(waits), WAIT)
        assert service.rows("SELECT body FROM outbox") == [("other",)]
        slow.commit()
    in_order = "SELECT body FROM outbox WHERE tenant = 7 ORDER BY id"
    assert service.rows(in_order) == [("first",), ("second",)]


def test_partitions_spread_and_number_each_event_once_through_a_kill(service):
    def shares():
        leaders = "SELECT candidate FROM otpy_elections WHERE name LIKE 'part-%' AND until > now()"
        return Counter(one.partition("-")[0] for (one,) in service.rows(leaders))

    tenants = range(24)
    a = service.start("partitions", "a")
    service.publish(tenants, range(5))
    service.start("partitions", "b")
    eventually(lambda: shares() == {"a": 6, "b": 6}, WAIT)
    service.publish(tenants, range(5, 20))
    a.close()
    service.publish(tenants, range(20, 25))
    service.await_empty_outbox()
    feed = service.rows("SELECT tenant, number, body FROM feed ORDER BY tenant, number")
    assert feed == [(tenant, n + 1, str(n)) for tenant in tenants for n in range(25)]
