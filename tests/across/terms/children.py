"""The children of the check: each behaviour, around the same ``Worker``.

None of them helps otpy. They do not check a lease, cancel no timer, stop no task, and ignore every
``Exit``.
"""

from functools import cache

from otpy import (
    GenServer,
    GenStage,
    GenStatem,
    Global,
    Leader,
    NoReply,
    Ok,
    Reply,
    Stop,
    Supervisor,
    Task,
    gen_stage,
    gen_statem,
    pool,
    process,
    self_pid,
    supervisor,
)
from otpy.supervisor import child_spec
from tests.across.terms.cells import name_of
from tests.across.terms.work import PERIOD, Worker, now

QUORUM = ("a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1")
DONE = ("shutdown", "done")


class Working:
    """The callbacks of a server. A method ``on_X`` becomes the callback ``X``."""

    worker = None
    has_ticks = False

    async def on_init(self, arg):
        await self.begin(arg)
        return Ok(None)

    async def begin(self, arg):
        self.worker = Worker(*arg)
        process.flag(trap_exit=self.worker.cell.traps)
        await self.worker.begin()
        if not self.has_ticks:
            process.send(self_pid(), "beat")

    def worker_named(self, name):
        return self.worker

    async def on_handle_info(self, message, state):
        match message:
            case "beat":
                process.send_after(self_pid(), "beat", PERIOD)
                return None if await self.worker.beat() else Stop(DONE)
            case ("timer", str(name)):
                await self.worker_named(name).handle("timer")
                process.send_after(self_pid(), message, PERIOD)
                if isinstance(self, GenServer):
                    return NoReply(state, continue_=name)
            case ("interval" | "queued_timer" as role, str(name)):
                await self.worker_named(name).handle(role)
        return None

    async def on_handle_continue(self, name, state):
        await self.worker_named(name).handle("continue")

    async def on_handle_cast(self, gate, state):
        await self.worker.handle("cast", gate)

    async def on_handle_call(self, request, from_, state):
        await self.worker.handle("call")
        return Reply(None)


class Ticking:
    has_ticks = True

    async def on_handle_tick(self, state):
        return None if await self.worker.beat() else Stop(DONE)


class Terminating:
    async def on_terminate(self, reason, *state):
        if self.worker is not None:
            await self.worker.clean_up()


class Stage(Working):
    async def on_init(self, arg):
        await self.begin(arg)
        return gen_stage.Producer(None)

    async def on_handle_demand(self, demand, state):
        return gen_stage.Emit([])

    async def on_handle_call(self, request, from_, state):
        await self.worker.handle("call")
        gen_stage.reply(from_, None)


class Machine(Working):
    async def on_init(self, arg):
        await self.begin(arg)
        return gen_statem.Ok("working", None)

    async def on_handle_event(self, event_type, content, state, data):
        if isinstance(event_type, gen_statem.Cast):
            await self.on_handle_cast(content, None)
        elif isinstance(event_type, gen_statem.Call):
            await self.worker.handle("call")
            gen_statem.reply(event_type.from_, None)
        elif await self.on_handle_info(content, None):
            return gen_statem.Stop(DONE)
        return gen_statem.KeepStateAndData()


class Leading(Ticking, Working):
    """A timer's message names its worker, so that a loop of an earlier term shows as such."""

    async def on_init(self, arg):
        self.arg, self.workers = arg, {}
        return Ok(None)

    async def on_elected(self, state, lease):
        self.worker = Worker(*self.arg)
        self.workers[self.worker.name] = self.latest = self.worker
        if self.worker.cell.doing == "backlog":
            process.send_after(self_pid(), ("timer", self.worker.name), PERIOD)
        await self.worker.begin()

    def worker_named(self, name):
        return self.workers[name]

    async def on_surrendered(self, state):
        worker, self.worker = self.worker, None
        await worker.clean_up()

    async def on_handle_cast(self, gate, state):
        if self.worker is not None:  # a follower handles casts, too
            await self.worker.handle("cast", gate)

    async def on_handle_call(self, request, from_, state):
        await (self.worker or self.latest).handle("call")
        return Reply(None)


def callback(method, executor):
    def plain(self, *args):
        return now(method(self, *args))

    return method if executor == "async" else plain


@cache
def behaviour(base, mixins, executor, **options):
    """Return a class whose callbacks are the methods of the mixins, and run on this executor."""
    mixed = type("Mixed", mixins, {})
    names = [name for name in dir(mixed) if name.startswith("on_") and hasattr(base, name[3:])]
    methods = {name[3:]: callback(getattr(mixed, name), executor) for name in names}
    if Ticking not in mixed.__mro__:
        methods.pop("handle_tick", None)
    else:
        options["every"] = PERIOD
    if executor in ("green", "isolated"):
        options[executor] = True
    return type(f"My{base.__name__}", (mixed, base), {"__module__": __name__, **methods}, **options)


def renamed(name, kind, /, **options):
    return type(name, (kind,), {"__module__": __name__}, **options)


def global_name(arg):
    return Global(name_of(arg[0]), quorum=QUORUM if arg[1][0].startswith("quorum") else None)


def isolated(name, /, *mixins, **options):
    """Return a class that an OS process can import, if it is assigned to this name."""
    return renamed(name, behaviour(GenServer, (*mixins, Working), "isolated"), **options)


Isolated = isolated("Isolated")
IsolatedTerminating = isolated("IsolatedTerminating", Terminating)
IsolatedGlobal = isolated("IsolatedGlobal", Ticking, name=global_name)
IsolatedGlobalTerminating = isolated(
    "IsolatedGlobalTerminating", Terminating, Ticking, name=global_name
)


async def work_in_a_loop(arg):
    worker = Worker(*arg)
    await worker.begin()
    while True:
        await worker.beat("step")
        await worker.sleep(PERIOD, worker.mode)


class Loop(Task, restart="permanent", backoff=True):
    @classmethod
    def run(cls, arg):
        now(work_in_a_loop(arg))


class GreenLoop(Loop, green=True):
    pass


class IsolatedLoop(Loop, isolated=True):
    pass


class AsyncLoop(Loop):
    @classmethod
    async def run(cls, arg):
        await work_in_a_loop(arg)


LOOPS = {"thread": Loop, "green": GreenLoop, "async": AsyncLoop, "isolated": IsolatedLoop}


class Tree(Supervisor):
    def init(self, children):
        return supervisor.init(children, max_restarts=0)


def actor_spec(arg, has_terminate):
    import pykka

    from otpy import pykka_child

    class Actor(Working, pykka.ThreadingActor):
        def on_start(self):
            now(self.begin(arg))

        def on_receive(self, message):
            match message:
                case ("cast" | "call" as role, gate):
                    now(self.worker.handle(role, gate))
                case _ if now(self.on_handle_info(message, None)):
                    self.stop()

        def on_stop(self):
            if has_terminate:
                now(self.worker.clean_up())

    return pykka_child(Actor)


def spec_of(cell, arg, election):
    """Return the child specification of a cell. ``arg`` has the arguments of its ``Worker``."""
    executor = cell.executor
    end = (Terminating,) if cell.traps or cell.doing == "terminate" else ()
    server = behaviour(GenServer, (*end, Working), executor)
    ticker = behaviour(GenServer, (*end, Ticking, Working), executor)
    if executor == "isolated":
        server = IsolatedTerminating if end else Isolated
    match cell.child:
        case "leader":
            return renamed("Job", behaviour(Leader, (Leading,), executor), election=election), arg
        case "global_server" if executor == "isolated":
            return IsolatedGlobalTerminating if end else IsolatedGlobal, arg
        case "global_server" | "global_trapping_server":
            return renamed("Job", ticker, name=global_name), arg
        case "quorum_server" | "quorum_trapping_server":
            return renamed("Job", server, name=global_name), arg
        case "global_supervisor":
            tree = renamed("Job", Tree, name=global_name(arg))
            return child_spec((tree, [child_spec((ticker, arg), backoff=False)]))
        case "server" | "trapping_server":
            child = server, arg
        case "ticker":
            child = ticker, arg
        case "statem":
            mode = "handle_event_function"
            child = behaviour(GenStatem, (*end, Machine), executor, callback_mode=mode), arg
        case "stage":
            child = behaviour(GenStage, (*end, Stage), executor), arg
        case "task":
            child = LOOPS[executor], arg
        case "supervisor":
            child = Tree, [(Tree, [(server, arg)])]
        case "pool":
            child = pool.child_spec(server, arg, size=1)
        case "actor":
            child = actor_spec(arg, bool(end))
    return child_spec(child, election=election)
