"""The forms that a job can take, none of which asks for a fence.

Each form reads the last invoice number, and writes the next one. On the host "a", it waits between
the two until the test lets it go on.
"""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import NamedTuple

from otpy import Cron, GenServer, Global, Leader, Supervisor, Task, election, process, supervisor
from tests.helpers.waiting import until

LAST = "SELECT coalesce(max(number), 0) FROM invoice"
INSERT = "INSERT INTO invoice VALUES ({})"


class Plan(NamedTuple):
    form: str
    url: str
    folder: str
    host: str
    is_atomic: bool  # False if the read and the write are two transactions

    def note(self, what):
        Path(self.folder, f"{self.host} {what}").touch()

    def has_read(self):
        self.note("read")
        until(lambda: self.host == "b" or Path(self.folder, "go").exists(), 120)
        self.note("goes on")

    def engine(self, driver="psycopg", **options):
        from sqlalchemy import create_engine
        from sqlalchemy.ext.asyncio import create_async_engine

        create = create_async_engine if driver == "asyncpg" else create_engine
        level = "READ COMMITTED" if self.is_atomic else "AUTOCOMMIT"
        url = self.url.replace("postgresql", f"postgresql+{driver}")
        return create(url, isolation_level=level, **options)


def bill_through(plan, transaction, execute):
    try:
        with transaction() as connection:
            ((last,),) = execute(connection, LAST)
            plan.has_read()
            execute(connection, INSERT.format(last + 1))
        plan.note("billed")
    except BaseException as error:
        plan.note(type(error).__name__)
        raise
    finally:
        plan.note("ended")


def bill(plan, engine=None):
    bill_through(plan, (engine or plan.engine()).begin, lambda one, sql: one.exec_driver_sql(sql))


def bill_on_a_second_engine(plan):
    election.fence(plan.engine())
    bill(plan, plan.engine(connect_args={"host": "localhost"}))


def bill_in_an_executor(plan):
    ThreadPoolExecutor().submit(bill, plan).result()


def bill_in_a_thread(plan):
    thread = threading.Thread(target=bill, args=(plan,))
    thread.start()
    thread.join()


async def bill_in_the_loops_executor(plan):
    await asyncio.get_running_loop().run_in_executor(None, bill, plan)


async def bill_with_asyncpg(plan):
    from sqlalchemy.util import await_only, greenlet_spawn

    class Patient(Plan):
        def has_read(self):
            await_only(asyncio.get_running_loop().run_in_executor(None, plan.has_read))

    await greenlet_spawn(bill, Patient(*plan), plan.engine("asyncpg").sync_engine)


def set_up_django(plan):
    import django
    from django.conf import settings
    from sqlalchemy import make_url

    url = make_url(plan.url)
    alias = {"ENGINE": "django.db.backends.postgresql", "HOST": url.host, "PORT": url.port}
    alias |= {"NAME": url.database, "USER": url.username}
    databases = {"default": alias, "billing": dict(alias)}
    settings.configure(DATABASES=databases, INSTALLED_APPS=["otpy.django"])
    django.setup()


def bill_with_django(plan):
    from django.db import connections, transaction

    def execute(_, sql):
        with connections["billing"].cursor() as cursor:
            cursor.execute(sql)
            return cursor.description and cursor.fetchall()

    atomic = partial(transaction.atomic, "billing") if plan.is_atomic else nullcontext
    bill_through(plan, atomic, execute)


def chosen(plan):
    return election.in_database("billing", plan.url, ttl=1)


def leader(job, plan):
    class Billing(Leader, election=chosen(plan), every=3600):
        def handle_tick(self, state):
            job(plan)

    return Billing


def async_leader(job, plan):
    class Billing(Leader, election=chosen(plan), every=3600):
        async def handle_tick(self, state):
            await job(plan)

    return Billing


def timer(job, plan):
    """The leader's timer comes after its term, and ``surrendered`` does not cancel it."""

    class Billing(Leader, election=chosen(plan)):
        def elected(self, state, lease):
            self.engine = plan.engine()
            with self.engine.begin() as connection:
                self.last = connection.exec_driver_sql(LAST).scalar()
            plan.has_read()
            process.send_after(process.self_pid(), "write", 0)

        def handle_info(self, message, state):
            job(plan, self.engine, self.last + 1)

    return Billing


def write(plan, engine, number):
    def execute(connection, sql):
        return [(number - 1,)] if sql == LAST else connection.exec_driver_sql(sql)

    bill_through(plan, engine.begin, execute)


def global_server(job, plan):
    class Billing(GenServer, name=Global("billing"), every=3600):
        def handle_tick(self, state):
            job(plan)

    return Billing


def elected_task(job, plan):
    return supervisor.child_spec(
        (Task, partial(job, plan)), election=chosen(plan), restart="transient"
    )


def cron(job, plan, has_ledger=True, **options):
    entry = ("* * * * * *", partial(job, plan), {"name": "billing", **options})
    return Cron, {"crontab": [entry], "claim_time": 1} | (
        {"ledger": plan.url} if has_ledger else {}
    )


FORMS = {
    "leader": (leader, bill),
    "second_engine": (leader, bill_on_a_second_engine),
    "django_second_alias": (leader, bill_with_django),
    "executor": (leader, bill_in_an_executor),
    "thread": (leader, bill_in_a_thread),
    "run_in_executor": (elected_task, bill_in_the_loops_executor),
    "asyncpg": (async_leader, bill_with_asyncpg),
    "timer": (timer, write),
    "global": (global_server, bill),
    "cron": (cron, bill),
    "cron_executor": (cron, bill_in_an_executor),
    "cron_asyncpg": (cron, bill_with_asyncpg),
    "cron_isolated": (partial(cron, isolated=True), bill),
    "django_cron": (partial(cron, has_ledger=False), bill_with_django),
}


class Tree(Supervisor):
    def init(self, plan):
        if plan.form.startswith("django"):
            set_up_django(plan)
        child, job = FORMS[plan.form]
        return supervisor.init([child(job, plan)])
