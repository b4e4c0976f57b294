"""Children of every behaviour and kind whose callback waits until the test lets it go on.

A callback gets a *job*: the name of a wait in ``WAITS`` or ``ASYNC_WAITS``. It sends its pid to the
process "test", waits, and sends "finished".
"""

import asyncio
import types

import pykka

from otpy import (
    Down,
    GenServer,
    GenStage,
    GenStatem,
    Global,
    NoReply,
    Ok,
    Reply,
    agent,
    aio,
    erpc,
    gen_server,
    gen_stage,
    gen_statem,
    global_,
    horde,
    pool,
    process,
    pykka_child,
    supervisor,
    task,
)
from otpy._runtime._current import current
from otpy._simulation.scheduler import Simulation
from otpy.election import Leader
from otpy.terms.pid import Pid
from otpy.testing import eventually

LONG = 30.0  # seconds; no test that passes waits for them
KINDS = ("thread", "green", "async", "simulated thread", "simulated green", "simulated async")


class Gate(GenServer, name="gate", green=True):
    """Holds a lock and all calls until it gets a cast; then it starts the server "late"."""

    def init(self, arg):
        return Ok([])

    def handle_call(self, request, from_, held):
        if request == "lock":
            return Reply(global_.set_lock(("lock", "gate")))
        return Reply(None) if held is None else NoReply([*held, from_])

    def handle_cast(self, request, held):
        for from_ in held:
            gen_server.reply(from_, None)
        gen_server.start_link(Relay, None, name="late")
        if request == "lock":
            global_.del_lock(("lock", "gate"))
        return NoReply(None)


class Relay(GenServer):
    def handle_call(self, job, from_, state):
        return Reply(WAITS[job]())


class SlowStart(GenServer):
    def init(self, arg):
        return Ok(pass_gate())


def pass_gate(*_):
    gen_server.call("gate", None, LONG)


def ask_top(*_):
    supervisor.which_children("top")


def ask_top_in_vain():
    assert task.yield_(task.async_(ask_top), 1.0) is None


def on_this_node(fn):
    """Return ``fn`` for a thread of the pool, which belongs to no node."""
    node = current().node

    def attached():
        with node.attached():
            fn()

    return fn if node.simulated or current().kind == "thread" else attached


def yield_forever():
    while True:
        process.sleep(0)


def here():
    return process.self_pid().node


WAITS = {
    "call": pass_gate,
    "multi_call": lambda: gen_server.multi_call("gate", None, [here()], LONG),
    "response": lambda: gen_server.receive_response(gen_server.send_request("gate", None)),
    "erpc": lambda: erpc.call(here(), pass_gate, timeout=LONG),
    "horde.call": lambda: horde.call("relays", (Relay, 1), "call", LONG),
    "retries": lambda: gen_server.call("late", "call", LONG, wait=True),
    "start": lambda: gen_server.start_link(SlowStart, None),
    "lock": lambda: global_.set_lock(("lock", "child")),
    "await_": lambda: task.await_(task.async_(pass_gate), LONG),
    "yield_": lambda: task.yield_(task.async_(pass_gate), LONG),
    "await_many": lambda: task.await_many([task.async_(pass_gate)], LONG),
    "async_stream": lambda: list(task.async_stream([1, 2], pass_gate, timeout=LONG)),
    "blocking": lambda: process.blocking(on_this_node(pass_gate)),
}
FOR_ANSWERS = tuple(WAITS)
WAITS |= {
    "sleep": lambda: process.sleep(float("inf")),
    "receive": lambda: process.receive(float),
    "sleep(0)": yield_forever,
    "top": ask_top,
    "top in vain": ask_top_in_vain,
    "top by task": lambda: task.await_(task.async_(ask_top), None),
    "top by stream": lambda: list(task.async_stream([1], ask_top, timeout=None)),
    "top by sibling": lambda: gen_server.call("relay", "top", None),
    "top by blocking": lambda: process.blocking(on_this_node(ask_top)),
    "stop top": lambda: supervisor.stop("top"),
    "terminate me": lambda: supervisor.terminate_child("top", "child"),
}
ASYNC_WAITS = {  # a coroutine runs the other waits as the wrappers in ``aio`` do
    "call": lambda: aio.call("gate", None, LONG),
    "blocking": lambda: aio.blocking(pass_gate),
    "gather": lambda: asyncio.gather(aio.call("gate", None, LONG), asyncio.sleep(0)),
    "sleep": lambda: aio.sleep(float("inf")),
    "receive": lambda: aio.receive(float),
    "top by blocking": lambda: aio.blocking(ask_top),
}


def work(job):
    process.send("test", process.self_pid())
    for wait in job.split(", "):
        WAITS[wait]()
    process.send("test", "finished")


async def work_async(job):
    process.send("test", process.self_pid())
    for wait in job.split(", "):
        await (ASYNC_WAITS[wait]() if wait in ASYNC_WAITS else aio.sending(WAITS[wait]))
    process.send("test", "finished")


class Server(GenServer):
    def handle_cast(self, job, state):
        work(job)

    def terminate(self, reason, state):
        process.send("test", "terminate")


class Isolated(Server, isolated=True):
    pass


class Abrupt(Server, terminate_on_shutdown=False):
    pass


class IsolatedAbrupt(Abrupt, isolated=True):
    pass


class Trapping(Server):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)


class Ticking(Server, every=3600):
    def handle_tick(self, state):
        pass


class Leading(Server, Leader, election=Global("leading")):
    pass


class Stage(Server, GenStage):
    def init(self, arg):
        return gen_stage.Producer(None)

    def handle_demand(self, demand, state):
        return gen_stage.Emit([])


class Machine(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        return gen_statem.Ok("idle", None)

    def handle_event(self, kind, job, state, data):
        work(job)
        return gen_statem.KeepStateAndData()


class Actor(pykka.ThreadingActor):
    def on_receive(self, job):
        work(job)


def of_kind(base, kind):
    """Return a subclass that runs as a process of this kind."""

    async def handle_cast(self, job, state):
        await work_async(job)

    async def handle_event(self, kind, job, state, data):
        await work_async(job)
        return gen_statem.KeepStateAndData()

    callback = handle_event if base is Machine else handle_cast
    members = {"__module__": __name__, **({callback.__name__: callback} if kind == "async" else {})}
    options = {"green": True} if kind == "green" else {}
    name = kind.title() + base.__name__
    made = types.new_class(name, (base,), options, lambda space: space.update(members))
    globals()[name] = made  # a horde finds a class by its name
    return made


BASES = {
    "server": Server,
    "abrupt": Abrupt,
    "trapping": Trapping,
    "ticking": Ticking,
    "leader": Leading,
    "stage": Stage,
    "machine": Machine,
}
CLASSES = {(name, kind): of_kind(base, kind) for name, base in BASES.items() for kind in KINDS[:3]}
CLASSES["server", "isolated"] = Isolated
CLASSES["abrupt", "isolated"] = IsolatedAbrupt


def spec_of(behaviour, kind):
    match behaviour:
        case "pool":
            return pool.child_spec(CLASSES["server", kind], size=1)
        case "key":
            return horde.child_spec(name="keys")
        case "agent":
            start = (lambda: agent.start_link(list, green=kind == "green"), ())
            return {"id": "child", "start": start}
        case "pykka":
            return pykka_child(Actor)
        case _:
            return CLASSES[behaviour, kind]


def run_as(kind, request, body):
    """Run ``body(kind)`` as the process "test", on a real node or in simulations."""

    def prepared():
        process.register(process.self_pid(), "test")
        if current().node.simulated:
            global_.start(current().node)
        gen_server.start_link(Gate, None)
        body(kind.removeprefix("simulated "))

    if kind.startswith("simulated"):
        for seed in range(2):
            Simulation(seed).run(prepared)
    else:
        request.getfixturevalue("node")
        prepared()


def start_tree(behaviour, kind, shutdown="infinity", nested=False):
    """Start the supervisor "top" with a relay and the child; return the child's pid."""
    relay = {"id": "relay", "start": (lambda: gen_server.start_link(Relay, None, name="relay"), ())}
    parent = supervisor.start_link([relay], name="top")
    if nested:
        inner = {"id": "inner", "start": (supervisor.start_link, ([],)), "type": "supervisor"}
        parent = supervisor.start_child(parent, inner)
    spec = supervisor.child_spec(spec_of(behaviour, kind), id="child", shutdown=shutdown)
    return supervisor.start_child(parent, spec)


def begin(behaviour, kind, job, **options):
    """Start a tree and a job in it; return the monitored process whose callback runs."""
    pid = start_tree(behaviour, kind, **options)
    if behaviour == "key":
        horde.cast("keys", (CLASSES["server", kind], 1), job)
    elif behaviour == "agent":
        agent.cast(pid, lambda _: work(job))
    else:
        gen_server.cast(pid, job)
    worker = process.receive(Pid, timeout=LONG)
    process.monitor(worker)
    return worker


def await_shutdown(pid):
    """Wait until a supervisor's request to end has reached a process."""
    procs = current().node.procs
    eventually(lambda: (proc := procs.get(pid)) is None or proc.ending.is_awaited)


def await_waiting(pid):
    proc = current().node.procs[pid]
    eventually(lambda: proc.waiting)


def ending(pid):
    """Return the words that a monitored process sends until its end, and its exit reason."""
    seen = []
    while True:
        item = process.receive(
            str, Down, where=lambda x: getattr(x, "pid", pid) == pid, timeout=LONG
        )
        if isinstance(item, Down):
            return [*seen, item.reason]
        seen.append(item)


def stop_during(pid, job=None):
    """Stop the tree, open the gate when ``pid`` knows of that, and return ``ending(pid)``."""
    stopping = task.async_(supervisor.stop, "top")
    await_shutdown(pid)
    gen_server.cast("gate", job)
    seen = ending(pid)
    task.await_(stopping, LONG)
    return seen
