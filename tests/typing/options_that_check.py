"""Options and times that both type checkers must accept."""

from datetime import timedelta
from typing import Any

from otpy import (
    Agent,
    Backoff,
    ClusterReady,
    ConsumerSupervisor,
    Cron,
    DynamicSupervisor,
    Etcd,
    GenServer,
    GenStage,
    GenStatem,
    Global,
    Leader,
    PartitionSupervisor,
    Presence,
    PubSub,
    Reply,
    Supervisor,
    Task,
    TaskSupervisor,
    aio,
    asgi,
    cron,
    dynamic_supervisor,
    ets,
    gen_server,
    horde,
    ra,
    registry,
    supervisor,
    timer,
)
from otpy.django import DatabaseStore

MINUTE = timedelta(minutes=1)


class Server(
    GenServer[int],
    name="x",
    hide_state=True,
    green=True,
    backoff=MINUTE,
    shutdown=MINUTE,
    max_queue=9,
    overflow="wait",
    every=MINUTE,
    interrupt="never",
):
    pass


class Heavy(GenServer[int], isolated=True, max_memory=1 << 30):
    pass


class Machine(
    GenStatem[str, int],
    name="x",
    hide_state=True,
    green=True,
    backoff=MINUTE,
    shutdown=MINUTE,
    max_queue=9,
    overflow="wait",
    state_enter=True,
):
    pass


class Stage(
    GenStage[int],
    name="x",
    hide_state=True,
    green=True,
    backoff=MINUTE,
    shutdown=MINUTE,
    max_queue=9,
    overflow="wait",
    every=MINUTE,
):
    pass


class Chief(Leader[int], election=Global("x"), every=MINUTE, stall_limit=MINUTE, hide_state=True):
    pass


class Value(
    Agent,
    name="x",
    hide_state=True,
    green=True,
    backoff=MINUTE,
    shutdown=MINUTE,
    max_queue=9,
    overflow="wait",
):
    pass


class Job(Task[int], isolated=True, max_memory=1 << 30, backoff=True, max_queue=9, overflow="wait"):
    pass


class Tree(Supervisor, name="x", hide_state=True, green=True, backoff=MINUTE, shutdown=MINUTE):
    pass


class Workers(
    DynamicSupervisor, name="x", hide_state=True, green=True, backoff=MINUTE, shutdown=MINUTE
):
    pass


class Readers(
    ConsumerSupervisor, name="x", hide_state=True, green=True, backoff=MINUTE, shutdown=MINUTE
):
    pass


class Users(Presence[int], green=True, hide_state=True):
    pass


class Numbered(GenServer[int]):
    @classmethod
    def child_spec(cls, arg: int, /) -> Any:
        return super().child_spec(arg)


def dicts() -> None:
    Cron.child_spec({"crontab": [("* * * * *", print)], "poll": MINUTE})
    supervisor.child_spec((Cron, {"crontab": [("* * * * *", print)], "poll": MINUTE}))
    Cron.start_link({"crontab": []})
    ClusterReady.child_spec({"min_nodes": 2, "timeout": MINUTE})
    PubSub.child_spec({"name": "news"})
    supervisor.child_spec((PubSub, {"name": "news"}))
    PubSub.start_link({"name": "news"})
    Presence.child_spec({"name": "users"})
    ets.Table.child_spec({"name": "rows", "type": "bag"})
    registry.Registry.child_spec({"keys": "unique", "name": "names"})
    supervisor.child_spec((registry.Registry, {"keys": "unique", "name": "names"}))
    horde.registry.Registry.child_spec({"name": "names"})
    horde.dynamic_supervisor.DynamicSupervisor.child_spec({"name": "rooms"})
    PartitionSupervisor.child_spec({"name": "parts", "child_spec": Agent})
    TaskSupervisor.child_spec({"max_seconds": MINUTE})
    supervisor.child_spec((TaskSupervisor, {"max_seconds": MINUTE}))
    dynamic_supervisor.child_spec({"max_children": 3})


def other_children(options: dict[str, Any], unknown: Any) -> None:
    Cron.child_spec(options)
    Cron.start_link(options)
    supervisor.child_spec((Cron, options), id=1)
    supervisor.child_spec((Server, {"whatever": 1}))
    supervisor.child_spec((Workers, {"whatever": 1}))
    supervisor.child_spec((Numbered, 1))
    supervisor.child_spec((Task, print))
    supervisor.child_spec((Presence, None))
    supervisor.child_spec(Server)
    supervisor.child_spec(unknown)
    supervisor.child_spec({"id": 1, "start": (print, ())})
    children = [(Cron, {"crontab": [("* * * * *", print)]}), Server]
    supervisor.start_link(children)


async def times() -> None:
    gen_server.call("x", "get", MINUTE, wait=True)
    await aio.call("x", "get", MINUTE, wait=True)
    await aio.supervisor.stop("x", timeout=MINUTE)
    timer.send_after(MINUTE, "tick")
    asgi.lifespan([], shutdown=MINUTE, max_seconds=MINUTE)
    Reply(1, 2, timeout=MINUTE)
    Backoff(first=MINUTE)
    Etcd("x", ttl=MINUTE)
    ra.Timer("x", after=MINUTE)
    ra.Timings(heartbeat=MINUTE, election=MINUTE, disk=MINUTE, snapshot=MINUTE)
    cron.Entry(job=print, every=MINUTE, grace=MINUTE, backoff=MINUTE, timeout=MINUTE)


horde.child_spec(name="carts", store=DatabaseStore())
horde.dynamic_supervisor.start_link(name="carts", store=DatabaseStore("other"))
