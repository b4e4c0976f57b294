"""One program for every host. The variable TREE chooses its children.

It prints what the children do, and what the log says about the stop, in lines that begin with ">".
"""

import asyncio
import logging
import os
import re
import signal
import sys
import threading
from contextlib import suppress

import otpy
from otpy import GenServer, Global, Ok, Reply, election, gen_server, process, supervisor
from otpy._behaviours._singleton.claims import is_leaving
from otpy._runtime._default import default_node, set_default_node
from otpy.testing import eventually

PATIENCE = 60.0
SHUTDOWN = float(os.environ["OTPY_SHUTDOWN"])
ABOUT_THE_STOP = re.compile(r"which was still starting|held up|did not stop|run on after")
DECLINED = threading.Event()


def tell(text):
    os.write(1, f"> {text}\n".encode())


class Log(logging.Handler):
    def emit(self, record):
        text = record.getMessage()
        if "does not take over" in text:
            DECLINED.set()
        elif ABOUT_THE_STOP.search(text):
            tell(f"{record.name}: {text}")


logging.getLogger("otpy").addHandler(Log())
logging.getLogger("otpy").setLevel(logging.INFO)


class First(GenServer, name="first", shutdown=PATIENCE):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply("answers")

    def terminate(self, reason, state):
        tell(f"{type(self).__name__} stops")


class Second(First, name="second"):
    pass


class Singleton(GenServer, name=Global("job")):
    pass


class Rival(GenServer, name="rival"):
    """Holds the name of a later sibling."""

    def init(self, arg):
        otpy.global_.register_name("job", process.spawn(process.receive))
        return Ok(None)


class Resigner(First, name="resigner"):
    """Frees that name during the stop."""

    def terminate(self, reason, state):
        process.exit(otpy.global_.whereis_name("job"), "shutdown")
        if DECLINED.wait(PATIENCE / 2):
            tell("the standby declines")


class Starting(GenServer, name="starting"):
    def init(self, arg):
        tell("ready")
        process.receive()


def migrate():
    tell("ready")
    process.sleep(float(os.environ["MIGRATION"]))
    tell("the migration ends")


class Late(First, name="late"):
    def terminate(self, reason, state):
        process.receive(int)


class Spawner(GenServer):
    """Leaves a process outside the tree, whose thread cannot be stopped."""

    def init(self, arg):
        process.spawn(threading.Event().wait, name="blocked")
        return Ok(None)


children = {
    "plain": [First, Second],
    "standby": [Rival, Singleton, Resigner],
    "starting": [First, Starting],
    "migrating": [First, election.once(Global("migration"), migrate)],
    "late": [Late, Second],
    "orphan": [Spawner],
}[os.environ["TREE"]]


def last_request():
    """Stay in a request until the tree is leaving, and then call a child."""
    node = default_node()
    first = node.procs[node.names.whereis("first")]
    tell("ready")
    eventually(lambda: is_leaving(first), PATIENCE)
    tell(f"the leaving tree {gen_server.call('first', 'ask', PATIENCE)}")


def view():
    if "LAST_REQUEST" in os.environ:
        last_request()
    else:
        tell("ready")


# The hosts.


def for_run():
    class Ready(logging.Handler):
        def emit(self, record):
            if " runs " in record.getMessage():
                threading.Thread(target=view, daemon=True).start()

    logging.getLogger("otpy.run").addHandler(Ready())
    return children


def run_function():
    otpy.run(for_run())


def for_asgi():
    async def app(scope, receive, send):
        if scope["type"] == "http":
            await otpy.aio.blocking(view)
            await send({"type": "http.response.start", "status": 200})
            await send({"type": "http.response.body"})

    return otpy.asgi.Lifespan(app, children, node="web", shutdown=SHUTDOWN)


def for_wsgi():
    def app(environ, start_response):
        eventually(otpy.wsgi.tree_runs, PATIENCE)
        view()
        start_response("200 OK", [])
        return []

    return otpy.wsgi.Lifespan(app, children, start_wait=0, shutdown=SHUTDOWN)


urlpatterns = []


def for_django():
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import path

    def page(request):
        eventually(otpy.wsgi.tree_runs, PATIENCE)
        view()
        return HttpResponse()

    urlpatterns.append(path("", page))
    settings.configure(
        INSTALLED_APPS=["otpy.django"],
        ROOT_URLCONF=__name__,
        OTPY={"CHILDREN": children, "START_WAIT": 0, "SHUTDOWN": SHUTDOWN},
    )
    return get_wsgi_application()


def cancel_block():
    async def main():
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
        async with otpy.asgi.running(children, node="web", shutdown=SHUTDOWN):
            tell("ready")
            await asyncio.Event().wait()

    with suppress(asyncio.CancelledError):
        asyncio.run(main())


def stop_node():
    def keep():
        process.flag(trap_exit=True)
        supervisor.start_link(children)
        tell("ready")
        process.receive(int)

    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    node = otpy.start_node("web@127.0.0.1")
    set_default_node(node)
    process.spawn(keep)
    signal.sigwait([signal.SIGTERM])
    if left := node.stop(SHUTDOWN):
        tell(f"stop returns {left}")


if __name__ == "__main__":
    globals()[sys.argv[1]]()
