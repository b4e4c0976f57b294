"""The program that each node runs: every subsystem at once, each with a little work.

Its processes record what they did, and ``promises.py`` says what must hold.
"""

import asyncio
import gc
import itertools
import os
import sqlite3
import time
from functools import partial
from pathlib import Path

from otpy import (
    At,
    ChildSpec,
    Cron,
    GenServer,
    GenStage,
    Global,
    Leader,
    NoReply,
    Ok,
    Pg,
    Presence,
    PubSub,
    Reply,
    TaskSupervisor,
    Via,
    dynamic_supervisor,
    erpc,
    ets,
    gen_server,
    gen_stage,
    global_,
    horde,
    node,
    pg,
    presence,
    process,
    pubsub,
    ra,
    registry,
    self_pid,
    supervisor,
    task,
    task_supervisor,
)
from otpy._runtime._current import current
from otpy.cron import RaftLedger
from otpy.gen_stage import Consumer, Emit, Producer
from otpy.horde.dynamic_supervisor import DynamicSupervisor as Horde
from otpy.horde.registry import Registry as HordeRegistry
from otpy.terms.errors import CallExit, OtpyError
from otpy.testing import record
from tests.across.endurance import failures

FOLDER = Path(os.environ["ENDURANCE_FOLDER"])
PACE = float(os.environ["ENDURANCE_PACE"])  # seconds between two pieces of a process's work
NAME = os.environ["ENDURANCE_NAME"]
NODES = [f"{short}@127.0.0.1" for short in "abc"]
OTHERS = [name for name in NODES if name != NAME]
SESSIONS = range(6)
EVERY = 10  # work that costs more is done once in so many times
leases = {}  # of this node's leaders, by election


class Worker(GenServer):
    """A server that works at intervals."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg):
        self.begin()
        self.rounds = 0
        process.send(self_pid(), "work")
        return Ok(None)

    def begin(self):
        """Prepare the work."""

    def handle_info(self, message, state):
        if message == "work":
            process.send_after(self_pid(), "work", PACE)
            self.rounds += 1
            self.work()
        else:
            self.hear(message)


class Founder(Worker):
    """Starts the sessions once, on the first node."""

    def work(self):
        """Start the sessions when the supervisors of all nodes are there."""
        started = FOLDER / "sessions"
        if NODES[0] != NAME or started.exists() or len(horde.dynamic_supervisor.members("h")) < 3:
            return
        for number in SESSIONS:
            horde.dynamic_supervisor.start_child("h", (Session, number))
        started.touch()


# Leaders.


class Led(Leader):
    """Works while it leads. Each record proves that the term was valid between two instants."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg):
        process.send(self_pid(), "work")
        return Ok(None)

    def elected(self, state, lease):
        self.lease = leases[type(self).__name__] = lease
        record("elected", election=type(self).__name__, token=number_of(lease))

    def surrendered(self, state):
        self.lease = None
        leases.pop(type(self).__name__, None)
        record("surrendered", election=type(self).__name__)

    lease = None

    def handle_info(self, message, state):
        if message == "work":
            process.send_after(self_pid(), "work", PACE)
            before = time.monotonic()
            if self.lease is not None and self.lease.valid():
                kind, token = type(self).__name__, number_of(self.lease)
                record("led", election=kind, token=token, since=before)


def number_of(lease):
    """Return the token of a lease, or None if its election gives none."""
    return lease.token if isinstance(lease.token, int) else None


class ByName(Led, election=Global("by_name")): ...


class ByQuorum(Led, election=Global("by_quorum", quorum=NODES)): ...


class ByGroup(Led, election=Pg("by_group")): ...


class ByRaft(Led, election=ra.Raft("by_raft")): ...


class ByHorde(Led, election=horde.Horde("by_horde", registry="sessions")): ...


ELECTIONS = [ByName, ByQuorum, ByGroup, ByRaft, ByHorde]


# A pipeline whose producer runs on one node, and whose consumers run on all.


def open_orders():
    """Open the database of the handled orders."""
    connection = sqlite3.connect(FOLDER / "orders.db", timeout=60, isolation_level=None)
    connection.execute("PRAGMA synchronous = OFF")  # a killed process loses nothing by that
    connection.execute("CREATE TABLE IF NOT EXISTS handled (number INTEGER PRIMARY KEY, at REAL)")
    return connection


class Orders(GenStage):
    """Emits the numbers that were not handled yet. The other nodes have a standby."""

    @classmethod
    def start_link(cls, arg):
        return gen_stage.start_link(cls, arg, name=Global("orders"))

    def init(self, arg):
        self.database = open_orders()
        handled = {number for (number,) in self.database.execute("SELECT number FROM handled")}
        self.last, self.demand = 0, 0  # the last number that was emitted
        while self.last + 1 in handled:
            self.last += 1
        record("orders", begins=self.last + 1)
        process.send(self_pid(), "work")
        return Producer(None)

    def handle_demand(self, demand, state):
        self.demand += demand

    def handle_info(self, message, state):
        if message != "work":
            return None
        process.send_after(self_pid(), "work", PACE)
        if not self.demand:
            return None
        self.demand -= 1
        self.last += 1
        while self.is_handled(self.last):  # by the consumers of another side of a split
            self.last += 1
        return Emit([self.last])

    def is_handled(self, number):
        """Return whether an order needs no further shipping."""
        query = "SELECT 1 FROM handled WHERE number = ?"
        return self.database.execute(query, (number,)).fetchone() is not None


class Shipping(GenStage):
    """Ships orders. An order that comes twice is shipped once, because its number is a key."""

    @classmethod
    def start_link(cls, arg):
        return gen_stage.start_link(cls, arg, name=cls)

    def init(self, arg):
        self.database = open_orders()
        options = {"cancel": "resubscribe", "max_demand": 4, "max_deliveries": 20}
        return Consumer(None, subscribe_to=[(Global("orders"), options)])

    def handle_events(self, events, from_, state):
        for number in events:
            self.database.execute(
                "INSERT OR IGNORE INTO handled VALUES (?, ?)", (number, time.monotonic())
            )


# A horde of sessions.


class Session(GenServer):
    """One of the named processes that the horde spreads over the nodes. It counts its work."""

    @classmethod
    def start_link(cls, number):
        return gen_server.start_link(cls, number, name=Via(horde.registry, ("sessions", number)))

    def init(self, number):
        self.number = number
        count = horde.dynamic_supervisor.handed_over()
        registry.register("local", "session", number)
        record("session", number=number, count=count)
        process.send(self_pid(), "work")
        return Ok(count or 0)

    def handle_info(self, message, count):
        if message != "work":
            return NoReply(count)
        process.send_after(self_pid(), "work", PACE)
        return NoReply(count + 1)

    def hand_off(self, count):
        record("handed_off", number=self.number, count=count)
        return count


# A replicated counter.


class Tally(ra.Machine):
    """Keeps the number of each command."""

    def init(self, config):
        return []

    def apply(self, meta, number, state):
        state.append(number)
        return state, len(state), [ra.ReleaseCursor()] if meta.index % 500 == 0 else []


def raft():
    """Return the child with the Raft members. Fewer heartbeats than usual spare the processor."""
    # Members keep the commands since their last snapshot in memory. The usual 20,000 of them would
    # hide for an hour whether anything else grows.
    timings = ra.Timings(heartbeat=0.3, election=1.8, snapshot_entries=500)
    machines = {"tally": Tally, "cron": RaftLedger, "elections": ra.Elections}
    machines["replicated"] = failures.Ledger
    clusters = [ra.ClusterSpec(name, machine, NODES) for name, machine in machines.items()]
    return ra.child_spec(os.environ["ENDURANCE_DISK"], timings=timings, clusters=clusters)


def count(number):
    """Send a command, and send it again if nobody knows whether it has counted."""
    try:
        return ra.process_command("tally", number, once=(NAME, number)).reply
    except ra.MaybeDone:
        return ra.process_command("tally", number, once=(NAME, number)).reply


def counted():
    """Return the numbers of all commands."""
    return ra.consistent_query("tally", list).value


# Calls between all nodes, tasks, and short-lived processes.


class Echo(GenServer):
    """An async server that answers how often a caller has called it."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="echo")

    def init(self, arg):
        return Ok(os.getpid())

    async def handle_call(self, caller, from_, life):
        await asyncio.sleep(0.001)
        return Reply((life, ets.update_counter("calls", caller, (2, 1), (caller, 0))))


class Visitor(GenServer):
    """Lives for one call."""

    @classmethod
    def start_link(cls, number):
        return gen_server.start_link(cls, number, name=Via(registry, ("visitors", number)))

    def init(self, number):
        return Ok(number)

    def handle_call(self, request, from_, number):
        return Reply(number)


def square(number):
    """Return the square of a number, as a task on another node does."""
    return number * number


class Calling(Worker):
    """Calls each other node."""

    def begin(self):
        self.answers = {}  # of each node, the last: its life and its count
        self.me = f"{NAME} {os.getpid()} {self_pid()!r}"

    def work(self):
        for name in OTHERS:
            try:
                self.call(name)
            except (OtpyError, CallExit) as error:
                self.answers.pop(name, None)
                record("call_failed", to=name, why=f"{type(error).__name__}: {error}")
        self.visit()
        if self.rounds % EVERY == 0:
            record("called", count=EVERY * len(OTHERS))

    def call(self, name):
        life, count = gen_server.call(At("echo", name), self.me)
        known, last = self.answers.get(name, (life, count - 1))
        if known == life and count != last + 1:
            record("miscounted", to=name, expected=last + 1, count=count)
        self.answers[name] = life, count
        if self.rounds % EVERY == 0:
            pid = erpc.call(name, os.getpid)
            job = task_supervisor.async_nolink(At("jobs", name), square, self.rounds)
            if task.await_(job) != self.rounds**2 or pid != life:
                record("miscounted", to=name, expected=life, count=pid)

    def visit(self):
        """Start a named process under the local supervisor, call it and stop it."""
        visitor = Via(registry, ("visitors", self.rounds))
        pid = dynamic_supervisor.start_child("guests", (Visitor, self.rounds))
        answer = gen_server.call(visitor, "who")
        dynamic_supervisor.terminate_child("guests", pid)
        if answer != self.rounds or registry.lookup("visitors", self.rounds):
            record("visitor_left_behind", number=self.rounds)


# Requests that fail.


class Failing(Worker):
    """Lets requests fail in every way, at one kind of server after the other."""

    def work(self):
        turn, number = divmod(self.rounds - 1, len(failures.KINDS))
        kind = [*failures.KINDS][number]
        names = [kind]
        if kind in failures.ON_ANY_NODE:
            names.append(At(kind, OTHERS[turn % 2]))
        ways = ["timed_out", "cancelled", "refused", "refused", "refused"]
        if turn % EVERY == 0:  # not always, because a restart frees what the server has kept
            ways.append("crashed")
        for way, name in itertools.product(ways, names):
            request = failures.KINDS[kind].send, name, way
            if way == "cancelled":
                task.await_(task.async_(failures.attempt_async, *request), None)
            else:
                failures.attempt(*request)
        record("failed", server=kind, count=len(ways) * len(names))
        if self.rounds % EVERY == 0:
            gc.collect()
            record("kept", count=failures.parcels_left())


def failing_servers():
    """Return a supervisor of every kind of server. ``raft`` has the members of the Raft machine."""
    kinds = {name: kind for name, kind in failures.KINDS.items() if name != "replicated"}
    servers = [
        supervisor.child_spec(kind.child(name, FOLDER), id=name) for name, kind in kinds.items()
    ]
    start = partial(supervisor.start_link, max_restarts=1000)
    return ChildSpec("failing servers", (start, (servers,)), type="supervisor")


# Messages to all nodes.


class Users(Presence): ...


class News(Worker):
    """Broadcasts numbered messages, and notes which of the others' it misses."""

    def begin(self):
        self.count, self.heard = 0, {}  # of each sender, the last number
        pubsub.subscribe("news", "all")
        pg.join("readers", self_pid())
        presence.track(Users, self_pid(), "readers", NAME, os.getpid())

    def work(self):
        pubsub.broadcast("news", "all", (NAME, os.getpid(), self.rounds))
        if self.rounds % EVERY == 0:
            record("heard", count=self.count)
            self.count = 0

    def hear(self, message):
        self.count += 1
        name, life, number = message
        last = self.heard.get((name, life), number - 1)
        if number != last + 1:
            record("missed" if number > last else "repeated", of=name, last=last, number=number)
        if (name, life) not in self.heard:
            self.heard = {known: n for known, n in self.heard.items() if known[0] != name}
        self.heard[name, life] = number


# Jobs at a time of day.


def once_at_most(slot):
    record("job", entry="at most once", slot=slot.id)


def once_at_least(slot):
    record("job", entry="at least once", slot=slot.id)


def exactly_once(slot):
    with slot.transaction() as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS effect (slot TEXT)")
        connection.execute(f"INSERT INTO effect VALUES ('{slot.id}')")


def crontab(promise, *jobs):
    """Return entries that run every few seconds, and miss no slot."""
    options = {"promise": promise, "catch_up": "all", "max_runs": 1000, "overlap": "allow"}
    if promise == "at_least_once":
        options |= {"max_attempts": 20, "backoff": 1.0}
    return [("*/5 * * * * *", job, {"name": job.__name__, **options}) for job in jobs]


# Looking at the node.


def view():
    """Return what this node sees, so that the driver can compare all nodes."""
    return {
        "nodes": sorted(node.list_()),
        "global names": {name: repr(global_.whereis_name(name)) for name in ("orders",)},
        "group": [repr(pid) for pid in pg.get_members("readers")],
        "users": {name: user["metas"] for name, user in presence.list_(Users, "readers").items()},
        "names of sessions": [
            repr(gen_server.whereis(Via(horde.registry, ("sessions", number))))
            for number in SESSIONS
        ],
        "raft leaders": [ra.lookup_leader(name) for name in ("tally", "cron", "elections")],
        "sessions": sorted(number for _, number in registry.lookup("local", "session")),
        "leads": sorted(name for name, lease in [*leases.items()] if lease.valid()),
    }


def processes():
    """Return the number of this node's processes."""
    return len(current().node.procs)


def children():
    """Return the children of a node's supervisor."""
    at_most = crontab("at_most_once", once_at_most)
    at_least = crontab("at_least_once", once_at_least)
    exactly = crontab("at_least_once", exactly_once)
    return [
        raft(),
        pg.child_spec(),
        (PubSub, {"name": "news"}),
        Users,
        (ets.Table, {"name": "calls"}),
        registry.child_spec(keys="duplicate", name="local"),
        registry.child_spec(keys="unique", name="visitors"),
        dynamic_supervisor.child_spec(name="guests"),
        (TaskSupervisor, {"name": "jobs"}),
        (HordeRegistry, {"name": "sessions"}),
        (Horde, {"name": "h"}),
        (Founder, None),
        (Echo, None),
        *((leader, None) for leader in ELECTIONS),
        (Orders, None),
        (Shipping, None),
        (Cron, {"name": "raft", "crontab": at_most + at_least, "ledger": "raft", "keep": 600.0}),
        (
            Cron,
            {
                "name": "sqlite",
                "crontab": exactly,
                "ledger": f"sqlite:///{FOLDER}/jobs.db",
                "keep": 600.0,
            },
        ),
        (Calling, None),
        (News, None),
        failing_servers(),
        (Failing, None),
    ]
