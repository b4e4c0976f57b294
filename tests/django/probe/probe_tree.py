"""A server that writes down its start and its end, and views that call it."""

import os
import threading
from pathlib import Path

from django.db import connection
from django.http import HttpResponse
from django.urls import path

from otpy import GenServer, Global, Ok, Reply, aio, cron, gen_server, horde, process, task
from otpy.django import DatabaseStore


def note(text):
    with Path(os.environ["HOME"], "events").open("a") as events:
        events.write(f"{text}\n")


class Counter(GenServer):
    def init(self, key):
        return Ok(0)

    def handle_call(self, request, from_, count):
        return Reply(count + 1, count + 1)


def count_in_a_new_horde():
    pid = horde.dynamic_supervisor.start_link(name="counters", store=DatabaseStore())
    try:
        return horde.call("counters", (Counter, "ann"), "add", timeout=60)
    finally:
        gen_server.stop(pid)


def count_connections_of_hordes(query):
    """Keep twelve hordes busy, and print the result of a query for the number of connections."""
    names = [f"h{number}" for number in range(12)]
    pids = [horde.dynamic_supervisor.start_link(name=x, store=DatabaseStore()) for x in names]
    calls = [task.async_(horde.call, x, (Counter, key), "add", 60) for x in names for key in "abc"]
    assert task.await_many(calls, 60) == [1] * 36
    with connection.cursor() as cursor:
        cursor.execute(query)
        print("connections:", cursor.fetchone()[0])
    for pid in pids:
        gen_server.stop(pid)


class Probe(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("probe"))

    def init(self, arg):
        process.flag(trap_exit=True)
        note("started")
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(os.getpid())

    def terminate(self, reason, state):
        process.await_coroutine(aio.blocking(note, f"stopped: {reason}"))  # needs new threads


class Isolated(GenServer, isolated=True):
    def handle_call(self, request, from_, state):
        was_open = connection.connection is not None
        connection.cursor().execute("SELECT 1")
        return Reply((was_open, connection.settings_dict["NAME"]))


def job():
    note("ran")


def children():
    return [(Probe, None), (cron.Cron, {"jobs": [job]})]


def export():
    note("exports")
    threading.Event().wait()


only_cron = [(cron.Cron, {"jobs": [job]})]
exporting = [(cron.Cron, {"crontab": [("@reboot", export, {"name": "export"})]})]


def plain(request):
    return HttpResponse(f"{gen_server.call(Global('probe'), 'pid')} {os.getpid()}")


async def awaiting(request):
    await aio.cron.add("once", job, every=1)
    return HttpResponse(await aio.call(Global("probe"), "pid"))


def give_up(request):
    process.exit(process.info(gen_server.whereis(Global("probe")), "links")["links"][0], "kill")
    return HttpResponse("ended")


urlpatterns = [path("plain", plain), path("async", awaiting), path("give-up", give_up)]
urlpatterns.append(path("threads", lambda request: HttpResponse(threading.active_count())))
urlpatterns.append(path("add", lambda request: HttpResponse(cron.add("once", job, every=1))))
urlpatterns.append(path("up", lambda request: HttpResponse("up")))
