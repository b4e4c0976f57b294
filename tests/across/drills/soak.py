"""The application of ``test_soak.py``: a little of everything, under names that never return."""

import os
import uuid
from datetime import UTC, datetime

from msgspec.structs import replace

from otpy import (
    GenServer,
    Global,
    Ok,
    Presence,
    PubSub,
    Reply,
    Via,
    aio,
    cron,
    gen_server,
    horde,
    metrics,
    pool,
    presence,
    process,
    pubsub,
    ra,
    self_pid,
    supervisor,
)
from otpy._runtime._current import current
from otpy.cron import Cron

# The default heartbeats would be most of the load, and the default log would take hours to fill.
TIMINGS = ra.Timings(heartbeat=0.5, election=2, snapshot_entries=20, kept_entries=5)


class Session(GenServer, green=True):
    def init(self, key):
        pubsub.subscribe("news", key)
        presence.track("users", self_pid(), key, "guest", {})
        return Ok(0)

    def handle_call(self, request, from_, count):
        return Reply(count + 1, count + 1)

    def handle_info(self, message, count):
        pass


class Square(GenServer, isolated=True):
    def handle_call(self, number, from_, state):
        return Reply(number * number)


class Leading(GenServer, green=True):
    pass


class Sum(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + command, state + command


def job():
    pass


def visit(count):
    """Use each subsystem so many times."""
    for _ in range(count):
        key = uuid.uuid4().hex
        horde.call("sessions", (Session, key), "hit", 60)
        process.await_coroutine(aio.horde.call("sessions", (Session, key), "hit", 60))
        pubsub.broadcast("news", key, "hello")
        gen_server.call("squares", 3, timeout=60)
        ra.process_command("hits", 1, timeout=60)
    for name in (Global(key), Via(horde.registry, ("names", key))):
        process.exit(gen_server.start(Session, key, name=name), "kill")
    cron.add(key, job, at=datetime.now(UTC))
    list(metrics.registry().collect())


def children():
    mesh = current().node.router
    mesh.timings = replace(mesh.timings, departed_nodes=3, mentioned_timeout=30)
    clusters = [ra.ClusterSpec("hits", Sum, nodes=3)]
    return [
        (PubSub, {"name": "news"}),
        (Presence, {"name": "users"}),
        horde.child_spec(name="sessions", idle_timeout=3),
        horde.registry.child_spec(name="names"),
        supervisor.child_spec(Leading, election=Global("leading")),
        pool.child_spec(Square, name="squares", size=1, max_requests=30),
        ra.child_spec(os.environ["RAFT"], clusters=clusters, timings=TIMINGS),
        (Cron, {"crontab": [("* * * * * *", job)], "ledger": os.environ["LEDGER"], "keep": 30}),
    ]
