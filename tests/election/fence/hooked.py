"""A program that prints what the hooks of the fence do. Its arguments are steps, after a URL."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec

from otpy import Cron, Leader, Reply, cron, election, gen_server, start_node, supervisor

URL, *STEPS = sys.argv[1:]
MARKS = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"


def methods():
    return threading.Thread.start, ThreadPoolExecutor.submit, list(sys.meta_path)


class Clerk(Leader, election=election.in_database("hooks", URL)):
    def handle_call(self, function, from_, state):
        return Reply(function())


def elect():
    gen_server.start(Clerk, None)
    election.call(Clerk, int, 60)


def schedule():
    supervisor.start_link([(Cron, {"crontab": [("0 0 1 1 *", print)], "ledger": URL})])
    cron.entries()


def sentry():
    import sentry_sdk

    sentry_sdk.init(traces_sample_rate=1.0, auto_enabling_integrations=False)


def opentelemetry():
    from opentelemetry.instrumentation.threading import ThreadingInstrumentor

    ThreadingInstrumentor().instrument()


def observe():
    """Return the marks of a transaction, and what the two libraries have passed on."""
    from sqlalchemy import create_engine

    with create_engine(URL.replace("postgresql", "postgresql+psycopg")).begin() as connection:
        found = [connection.exec_driver_sql(MARKS).scalar()]
    if "sentry" in STEPS:
        found.append(sys.modules["sentry_sdk"].get_isolation_scope()._tags.get("job"))
    if "opentelemetry" in STEPS:
        found.append(sys.modules["opentelemetry.context"].get_value("job"))
    return found


def on_threads():
    if "sentry" in STEPS:
        sys.modules["sentry_sdk"].set_tag("job", "sentry")
    if "opentelemetry" in STEPS:
        context = sys.modules["opentelemetry.context"]
        context.attach(context.set_value("job", "opentelemetry"))
    found = []
    thread = threading.Thread(target=lambda: found.append(observe()))
    thread.start()
    thread.join()
    with ThreadPoolExecutor() as threads:
        return [*found, threads.submit(observe).result()]


def work():
    assert "sqlalchemy" not in sys.modules
    assert find_spec("sqlalchemy")  # a look that imports nothing must not use the hook up
    print(election.call(Clerk, on_threads, 60))


def report():
    print("unchanged" if methods() == BEFORE else "hooked")


with start_node("hooks@127.0.0.1") as node, node.attached():
    BEFORE = methods()
    for step in STEPS:
        globals()[step]()
