"""A program that stops itself while casts wait. Its arguments name a server and what is cast."""

import asyncio
import os
import signal
import sys

import otpy
from otpy import (
    GenServer,
    GenStatem,
    Ok,
    Task,
    election,
    gen_server,
    gen_statem,
    horde,
    pool,
    process,
    supervisor,
)
from otpy.testing import eventually

LOOP = "loop"  # a server that handles this casts it to itself again, twice at first
SECONDS = {"backlog": 0.05, "few": 0, LOOP: 0.05}  # that each kind of cast takes
BACKLOG = 2000  # casts, which take far longer than any stop may


def step(event):
    """Cast the next steps of a loop, and return the seconds that this event takes."""
    if event == "start":
        gen_server.cast(process.self_pid(), LOOP)
    if event in ("start", LOOP):
        gen_server.cast(process.self_pid(), LOOP)
    return SECONDS.get(event, 0)


class Audit(GenServer, shutdown=0.3):
    def init(self, arg):
        if arg != "worker":
            process.register(process.self_pid(), "audit")
        return Ok(None)

    def handle_call(self, request, from_, state):
        return otpy.Reply(process.self_pid())

    def handle_cast(self, event, state):
        process.sleep(step(event))


class GreenAudit(Audit, green=True):
    pass


class AsyncAudit(Audit):
    async def handle_cast(self, event, state):
        await asyncio.sleep(step(event))


class IsolatedAudit(Audit, isolated=True):
    pass


class HastyAudit(Audit, terminate_on_shutdown=False):
    pass


class Door(GenStatem, callback_mode="handle_event_function", name="audit", shutdown=0.3):
    def init(self, arg):
        return gen_statem.Ok("open", None)

    def handle_event(self, event, content, state, data):
        if isinstance(event, gen_statem.Call):
            gen_statem.reply(event.from_, None)
        else:
            process.sleep(step(content))
        return gen_statem.KeepState(data)


class Key(Audit):
    def handle_cast(self, event, state):
        if event in ("start", LOOP):
            horde.cast("keys", (Key, "worker"), LOOP)
        process.sleep(SECONDS.get(event, 0))


def start_alone(cls):
    return supervisor.child_spec((Task, lambda: gen_server.start(cls, None)), id="starter")


def keys():
    return horde.child_spec(name="keys", store="sqlite:///keys.db")


SERVERS = {
    "thread": lambda: Audit,
    "green": lambda: GreenAudit,
    "async": lambda: AsyncAudit,
    "isolated": lambda: IsolatedAudit,
    "statem": lambda: Door,
    "hasty": lambda: HastyAudit,
    "killed": lambda: supervisor.child_spec(Audit, shutdown="brutal_kill"),
    "elected": lambda: supervisor.child_spec(
        Audit, election=election.in_database("audit", "sqlite:///elections.db")
    ),
    "pool": lambda: pool.child_spec(Audit, "worker", size=1, name="audit"),
    "unsupervised": lambda: start_alone(Audit),
    "unsupervised and hasty": lambda: start_alone(HastyAudit),
    "durable": keys,
    "durable by pid": keys,
}


def cast_and_stop(server, casts):
    events = {"backlog": ["backlog"] * BACKLOG, "few": ["few"] * 3, LOOP: ["start"]}[casts]
    if server == "durable":
        for event in events:
            horde.cast("keys", (Key, "worker"), event)
        if casts != "backlog":
            horde.call("keys", (Key, "worker"), "wait", 60)
    else:
        if server == "durable by pid":
            pid = horde.call("keys", (Audit, "worker"), "pid", 60)
        else:
            pid = eventually(lambda: process.whereis("audit"), 60)
        for event in events:
            gen_server.cast(pid, event)
        if casts != "backlog":
            gen_server.call(pid, "wait", 60)
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    server, casts = sys.argv[1:]
    otpy.run([SERVERS[server](), (Task, lambda: cast_and_stop(server, casts))], shutdown=3)
