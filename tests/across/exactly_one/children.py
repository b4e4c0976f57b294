"""The children of the matrix: each behaviour, written so that it works all the time.

None of them helps otpy. They do not check a lease, do not stop their tasks, and ignore every
``Exit``. In a supervisor or a pool, it is the workers that trap exits and have linked tasks.
"""

import asyncio
from contextlib import suppress
from functools import cache

from otpy import (
    Agent,
    CallExit,
    ConsumerSupervisor,
    DynamicSupervisor,
    GenServer,
    GenStage,
    GenStatem,
    Leader,
    Ok,
    PartitionSupervisor,
    Supervisor,
    Task,
    TaskSupervisor,
    agent,
    consumer_supervisor,
    dynamic_supervisor,
    election,
    gen_stage,
    gen_statem,
    pool,
    process,
    self_pid,
    supervisor,
    task,
    task_supervisor,
)
from otpy._runtime._current import current
from otpy.supervisor import child_spec
from tests.across.exactly_one.witness import PERIOD

CLEANUP_TIME = 0.3  # seconds that ``terminate`` takes in a server that traps exits
CALLBACKS = ("init", "elected", "handle_info", "handle_tick", "handle_event")


class Setting:
    """What the children of one node know about their test."""

    cell = witness = spec = None
    child = None  # the pid of the latest start on this node


def setting():
    return current().node.own(Setting)


# Work.


def new_worker(role, lease=None):
    cell = setting().cell
    if cell.made_by == "child_spec" or (cell.made_by, cell.elected_by) == ("name", "quorum"):
        lease = election.lease()
    return setting().witness.new_worker(self_pid().node, role, lease)


def begin(role, lease=None):
    """Trap exits and start a linked task if the cell says so. Return the process's worker."""
    cell, worker = setting().cell, new_worker(role, lease)
    process.flag(trap_exit=cell.traps)
    if cell.has_task:
        task.async_(loop_of(cell), new_worker, f"task of {role}", lease, green=cell.is_green)
    return worker


def loop(make_worker, *args):
    worker = make_worker(*args)
    while not worker.must_return:
        worker.work()
        process.sleep(PERIOD)


async def async_loop(make_worker, *args):
    worker = make_worker(*args)
    while not worker.must_return:
        worker.work()
        await asyncio.sleep(PERIOD)


def loop_of(cell):
    return async_loop if cell.runs_as == "async" else loop


class Working:
    """The callbacks of a server that works by a timer, and once more while it cleans up."""

    worker = cleanup = None

    def begin(self, role, lease=None):
        self.worker = begin(role, lease)
        if setting().cell.traps:
            self.cleanup = new_worker(f"cleanup of {role}", lease)
        self.arm(0)

    def arm(self, seconds):
        process.send_after(self_pid(), self.worker, seconds)

    def init(self, role):
        self.begin(role)
        return Ok(None)

    def handle_info(self, message, state):
        if message is self.worker:
            self.worker.work()
            self.arm(PERIOD)

    def terminate(self, reason, *state):
        if self.cleanup:
            process.sleep(CLEANUP_TIME)
            self.cleanup.work()

    async def async_terminate(self, reason, *state):
        if self.cleanup:
            await asyncio.sleep(CLEANUP_TIME)
            self.cleanup.work()


class Ticking(Working):
    def arm(self, seconds):
        """Arm no timer."""

    def handle_tick(self, state):
        self.worker.work()


# Behaviours.


class Server(Working, GenServer):
    pass


class Ticker(Ticking, GenServer, every=PERIOD):
    pass


class Stage(Working, GenStage):
    def init(self, role):
        self.begin(role)
        return gen_stage.Producer(None)

    def handle_demand(self, demand, state):
        return gen_stage.Emit([])


class Machine(Working, GenStatem, callback_mode="handle_event_function"):
    def init(self, role):
        self.begin(role)
        return gen_statem.Ok("working", None)

    def handle_event(self, event_type, content, state, data):
        Working.handle_info(self, content, state)
        return gen_statem.KeepStateAndData()


class Counter(Agent):
    @classmethod
    def first(cls, role):
        process.spawn(keep_updating, self_pid())
        return begin(role)


def keep_updating(pid):
    """Be a client that has kept the pid of an agent, because an agent does nothing by itself."""
    with suppress(CallExit):
        while True:
            agent.get(pid, lambda worker: worker.work())
            process.sleep(PERIOD)


class Loop(Task, restart="permanent"):
    @classmethod
    def run(cls, role):
        loop(begin, role)


class AsyncLoop(Loop):
    @classmethod
    async def run(cls, role):
        await async_loop(begin, role)


class Tree(Supervisor):
    def init(self, children):
        return supervisor.init(children, max_restarts=0)


class OneEvent(GenStage):
    def init(self, event):
        return gen_stage.Producer([event])

    def handle_demand(self, demand, events):
        return gen_stage.Emit(events, [])


class Consumers(ConsumerSupervisor):
    def init(self, child):
        source = gen_stage.start(OneEvent, "main")
        return consumer_supervisor.init(child, subscribe_to=[source], max_restarts=0)


class Candidate(Working, Leader):
    def init(self, role):
        return Ok(role)

    def elected(self, role, lease):
        self.begin(role, lease)

    def surrendered(self, role):
        self.worker = None  # a timer is the user's own business; ticks and tasks are not


class TickingCandidate(Ticking, Candidate, every=PERIOD):
    def surrendered(self, role):
        pass


class DelegatingCandidate(Leader):
    def elected(self, role, lease):
        cell = setting().cell
        task.start_link(loop_of(cell), begin, role, lease, green=cell.is_green)


def as_coroutine(function):
    async def callback(*args):
        return function(*args)

    return callback


@cache
def running_as(base, kind):
    """Return a subclass whose process is of this kind."""
    if kind != "async":
        return subclass(base, green=kind == "green")
    if base is Loop:
        return AsyncLoop
    if base is Counter:
        return subclass(base, {"first": as_coroutine(base.first)})
    own = [name for name in CALLBACKS if hasattr(base, name)]
    own = [name for name in own if getattr(base, name).__module__ == __name__]
    methods = {name: as_coroutine(getattr(base, name)) for name in own}
    if issubclass(base, Working):
        methods["terminate"] = base.async_terminate
    return subclass(base, methods)


def subclass(base, methods=(), **options):
    return type(base.__name__, (base,), {"__module__": __name__, **dict(methods)}, **options)


# Child specifications.

SINGLE = {
    "server": Server,
    "ticker": Ticker,
    "statem": Machine,
    "stage": Stage,
    "agent": Counter,
    "task": Loop,
}
LEADERS = {"server": Candidate, "ticker": TickingCandidate, "task": DelegatingCandidate}


def leader_spec(cell, chosen):
    kind = subclass(running_as(LEADERS[cell.child], cell.runs_as), election=chosen)
    return child_spec((kind, "main"))


def plain_spec(cell, name=None):
    """Return the specification of a cell's child, which knows of no election except ``name``."""
    named = {} if name is None else {"name": name}
    options = {**named, "green": cell.is_green}
    server = running_as(Server, cell.runs_as)
    match cell.child:
        case "supervisor":
            child = subclass(Tree, **options), [(server, "main")]
        case "nested_tree":
            inner = Tree, [(running_as(Loop, cell.runs_as), "second")]
            child = subclass(Tree, **options), [(Tree, [inner, (server, "main")])]
        case "dynamic_supervisor":
            child = DynamicSupervisor, {**options, "max_restarts": 0}
        case "task_supervisor":
            child = TaskSupervisor, {**options, "max_restarts": 0}
        case "partition_supervisor":
            child = PartitionSupervisor.child_spec(
                {
                    "name": name or "partitions",
                    "child_spec": server,
                    "partitions": 2,
                    "with_arguments": lambda _, number: [("main", "second")[number]],
                    "max_restarts": 0,
                }
            )
        case "consumer_supervisor":
            child = subclass(Consumers, **options), subclass(server, restart="transient")
        case "pool":
            child = pool.child_spec(server, "main", size=1, **named)
        case single:
            child = subclass(running_as(SINGLE[single], cell.runs_as), **named), "main"
    return child_spec(child, id="job")


def roles_of(cell):
    """Return the roles of the workers that a running child has."""
    own = ["main", "second"] if cell.child in ("nested_tree", "partition_supervisor") else ["main"]
    return own + [f"task of {role}" for role in own if cell.has_task]


def start_child():
    """Start the child of this node's cell, and note its pid. A horde can send this function."""
    here = setting()
    function, args = here.spec.start
    here.child = function(*args)
    if here.cell.child in ("dynamic_supervisor", "task_supervisor"):
        process.spawn(fill, here.child, here.cell)
    return here.child


def fill(pid, cell):
    """Give a dynamic supervisor its worker, as soon as it is no standby."""
    while process.alive(pid):
        with suppress(CallExit):
            if cell.child == "dynamic_supervisor":
                dynamic_supervisor.start_child(pid, (running_as(Server, cell.runs_as), "main"))
            else:
                options = {"restart": "permanent", "green": cell.is_green}
                task_supervisor.start_child(pid, loop_of(cell), begin, "main", **options)
            return
        process.sleep(PERIOD)
