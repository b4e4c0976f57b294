"""Options that both type checkers must refuse: each on a line that ends with ``# wrong``."""

from datetime import timedelta

from otpy import (
    Agent,
    ClusterReady,
    ConsumerSupervisor,
    Cron,
    DynamicSupervisor,
    GenServer,
    GenStage,
    GenStatem,
    Leader,
    PartitionSupervisor,
    Presence,
    PubSub,
    Supervisor,
    Task,
    TaskSupervisor,
    cron,
    dynamic_supervisor,
    ets,
    gen_server,
    horde,
    pool,
    registry,
    supervisor,
)

MINUTE = timedelta(minutes=1)


class Server(GenServer[int], evry=1):  # wrong
    pass


class Heavy(GenServer[int], isolatd=True):  # wrong
    pass


class Machine(GenStatem[str, int], hide_stat=True):  # wrong
    pass


class Stage(GenStage[int], max_queu=1):  # wrong
    pass


class Chief(Leader[int], electon=None):  # wrong
    pass


class Value(Agent, gren=True):  # wrong
    pass


class Job(Task[int], max_memry=1):  # wrong
    pass


class Tree(Supervisor, nme="x"):  # wrong
    pass


class Workers(DynamicSupervisor, backof=True):  # wrong
    pass


class Readers(ConsumerSupervisor, shutdwn=1):  # wrong
    pass


class Users(Presence[int], hide_state="yes"):  # wrong
    pass


def dicts() -> None:
    Cron.child_spec({"crontabb": [("* * * * *", print)], "poll": MINUTE})  # wrong
    supervisor.child_spec((Cron, {"crontabb": [("* * * * *", print)]}))  # wrong
    Cron.start_link({"crontabb": []})  # wrong
    ClusterReady.child_spec({"min_nodesb": 2, "timeout": MINUTE})  # wrong
    PubSub.child_spec({"nameb": "news"})  # wrong
    supervisor.child_spec((PubSub, {"nameb": "news"}))  # wrong
    PubSub.start_link({"nameb": "news"})  # wrong
    Presence.child_spec({"nameb": "users"})  # wrong
    ets.Table.child_spec({"nameb": "rows", "type": "bag"})  # wrong
    registry.Registry.child_spec({"keysb": "unique", "name": "names"})  # wrong
    supervisor.child_spec((registry.Registry, {"keysb": "unique", "name": "names"}))  # wrong
    horde.registry.Registry.child_spec({"nameb": "names"})  # wrong
    horde.dynamic_supervisor.DynamicSupervisor.child_spec({"nameb": "rooms"})  # wrong
    PartitionSupervisor.child_spec({"nameb": "parts", "child_spec": Agent})  # wrong
    TaskSupervisor.child_spec({"max_secondsb": MINUTE})  # wrong
    supervisor.child_spec((TaskSupervisor, {"max_secondsb": MINUTE}))  # wrong
    dynamic_supervisor.child_spec({"max_childrenb": 3})  # wrong
    supervisor.start_link([PubSub.child_spec({"nameb": "news"}), Server])  # wrong
    supervisor.start_link([supervisor.ChildSpec(1, (print, ()), restrat="temporary")])  # wrong
    pool.child_spec(Server, sze=3)  # wrong
    horde.child_spec(name="rooms", idle_timout=1)  # wrong
    cron.add("x", print, "* * * * *", jiter=1)  # wrong
    cron.Entry("* * * * *", print, jiter=1)  # wrong
    gen_server.call("x", "get", wait=2)  # wrong
    gen_server.call("x", "get", timeout="1 minute")  # wrong
