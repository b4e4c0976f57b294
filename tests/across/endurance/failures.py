"""Every kind of server, and requests to it that are refused, crash, time out or are cancelled.

Each request carries a ``Parcel``, which is also a variable of its caller. So a parcel that stays in
memory shows that something keeps a failed request.
"""

import asyncio
import time
import uuid
import weakref
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import pykka

import otpy
from otpy import (
    At,
    GenServer,
    GenStage,
    GenStatem,
    Leader,
    Ok,
    OtpyError,
    Pg,
    TaskSupervisor,
    aio,
    gen_server,
    gen_statem,
    horde,
    pool,
    process,
    pykka_child,
    ra,
)
from otpy.gen_stage import Producer

WAYS = ("refused", "crashed", "timed_out", "cancelled")
PATIENT = 60.0  # seconds that a caller waits, unless it is meant to give up
IMPATIENT = 0.002  # seconds after which a caller gives up
SLOW = 0.02  # seconds that a server needs for a request whose caller gives up
PLANNED = "a planned failure"  # the text of the exceptions
PARCELS = weakref.WeakValueDictionary()  # those in the memory of this OS process, by their id


@dataclass
class Parcel:
    """The argument of a request. ``way`` says how the request fails, and None that it succeeds."""

    way: str | None = None

    def __post_init__(self):
        self.track()

    def track(self):
        """Count this parcel, which may be a copy from another OS process."""
        PARCELS[id(self)] = self

    def open(self, state, sleep=process.sleep):
        """Do the work of a request, and return how many other parcels this OS process has."""
        self.track()
        if self.way == "refused":
            raise SoldOut(PLANNED)
        if self.way == "crashed":
            state.append(self)  # so the parcel also shows whether the old state is freed
            raise RuntimeError(PLANNED)
        if self.way is not None:
            sleep(SLOW)
        return parcels_left()


def parcels_left():
    """Return how many parcels of failed requests are in the memory of this OS process."""
    parcels = (reference() for reference in PARCELS.valuerefs())
    return sum(parcel is not None and parcel.way is not None for parcel in parcels)


class SoldOut(Exception):
    pass


# The servers.


class Shop(GenServer):
    def init(self, arg):
        return Ok([])

    @gen_server.request(raises=SoldOut)
    def take(self, state, parcel):
        return parcel.open(state)

    @gen_server.request(raises=SoldOut, read_only=True)
    def look(self, state, parcel):
        return parcel.open([])


class GreenShop(Shop, green=True): ...


class TrappingShop(Shop):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok([])


class IsolatedShop(Shop, isolated=True): ...


class LeadingShop(Leader, election=Pg("shops")):
    init, take = Shop.init, vars(Shop)["take"]


class AsyncShop(Shop):
    @gen_server.request(raises=SoldOut)
    async def take(self, state, parcel):
        await asyncio.sleep(SLOW if parcel.way in ("timed_out", "cancelled") else 0)
        return parcel.open(state, sleep=lambda seconds: None)


class Stage(GenStage):
    take = vars(Shop)["take"]

    def init(self, arg):
        return Producer([])


class Door(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        return gen_statem.Ok("open", [])

    def handle_event(self, event, parcel, state, data):
        try:
            gen_server.reply(event.from_, parcel.open(data))
        except SoldOut as error:
            gen_server.reply_error(event.from_, error)
        return gen_statem.KeepStateAndData()


class Actor(pykka.ThreadingActor):
    def on_receive(self, parcel):
        return parcel.open([])


class Ledger(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, parcel, count):
        parcel.open([], sleep=time.sleep)
        return count + 1, 0


def open_parcel(state, parcel):
    """Do the work of a request in an agent, a task or ``erpc``."""
    return parcel.open(state)


# The requests. ``api`` is ``otpy`` or ``otpy.aio``, and ``name`` is that of the server.


def call(api, name, parcel, timeout):
    return api.gen_server.call(name, Shop.take(parcel), timeout)


def call_and_wait(api, name, parcel, timeout):
    return api.gen_server.call(name, Shop.take(parcel), timeout, wait=True)


def cast_and_call(api, name, parcel, timeout):
    gen_server.cast(name, Shop.take(parcel))
    return api.gen_server.call(name, Shop.take(Parcel()), timeout)


def send_request(api, name, parcel, timeout):
    asked = gen_server.send_request(name, Shop.take(parcel))
    return api.gen_server.receive_response(asked, timeout)


def watch(api, name, parcel, timeout):
    values = api.horde.watch(name, (Shop, "tea"), Shop.look(parcel), timeout=timeout)
    return next(values) if api is otpy else anext(values)


def call_plainly(api, name, parcel, timeout):
    return api.gen_server.call(name, parcel, timeout)


def call_machine(api, name, parcel, timeout):
    return api.gen_statem.call(name, parcel, timeout)


def call_agent(api, name, parcel, timeout):
    return api.agent.get(name, open_parcel, parcel, timeout=timeout)


def call_key(api, name, parcel, timeout):
    return api.horde.call(name, (Shop, "tea"), Shop.take(parcel), timeout)


def call_async_key(api, name, parcel, timeout):
    return api.horde.call(name, (AsyncShop, "tea"), Shop.take(parcel), timeout)


def call_key_with_id(api, name, parcel, timeout):
    once = uuid.uuid4().hex
    return api.horde.call(name, (Shop, "tea"), Shop.take(parcel), timeout, request_id=once)


def command(api, name, parcel, timeout):
    return api.ra.process_command(name, parcel, timeout=timeout)


def call_function(api, name, parcel, timeout):
    where = name.node if isinstance(name, At) else otpy.self_pid().node
    return api.erpc.call(where, open_parcel, [], parcel, timeout=timeout)


def run_task(api, name, parcel, timeout):
    if api is otpy:
        job = otpy.task_supervisor.async_nolink(name, open_parcel, [], parcel)
        return otpy.task.await_(job, timeout)

    async def run():
        job = await aio.task_supervisor.async_nolink(name, open_parcel, [], parcel)
        return await aio.task.await_(job, timeout)

    return run()


def ask(api, name, parcel, timeout):
    if api is otpy:
        return process.actor_ref(name).ask(parcel, timeout=timeout)
    return asyncio.wait_for(process.actor_ref(name).ask(parcel, block=False), timeout)


def proxy(api, name, parcel, timeout):
    answer = process.actor_ref(name).proxy().take(parcel)
    return answer.get(timeout=timeout) if api is otpy else asyncio.wait_for(answer, timeout)


class Kind(NamedTuple):
    child: object  # takes the server's name and a folder, and returns its child specification
    send: object


def served_by(cls, start_link=gen_server.start_link):
    def child(name, folder):
        return otpy.ChildSpec(name, (partial(start_link, name=name), (cls, None)))

    return child


def pooled(cls):
    return lambda name, folder: pool.child_spec(cls, name=name, size=1)


def durable(name, folder):
    return horde.child_spec(name=name, store=f"sqlite:///{folder}/{name}.db")


def agent(name, folder):
    return otpy.ChildSpec(name, (partial(otpy.agent.start_link, name=name), (list,)))


def tasks(name, folder):
    return TaskSupervisor, {"name": name}


def actor(name, folder):
    return pykka_child(Actor, name=name)


def raft(name, folder):
    cluster = ra.ClusterSpec(name, Ledger, [otpy.self_pid().node])
    return ra.child_spec(folder / name, clusters=[cluster])


KINDS = {
    "thread": Kind(served_by(Shop), call),
    "waiting_call": Kind(served_by(Shop), call_and_wait),
    "cast": Kind(served_by(Shop), cast_and_call),
    "async_cast": Kind(served_by(AsyncShop), cast_and_call),
    "send_request": Kind(served_by(Shop), send_request),
    "watch": Kind(durable, watch),
    "green": Kind(served_by(GreenShop), call),
    "async": Kind(served_by(AsyncShop), call),
    "trapping": Kind(served_by(TrappingShop), call),
    "isolated": Kind(served_by(IsolatedShop), call),
    "pool": Kind(pooled(Shop), call),
    "isolated_pool": Kind(pooled(IsolatedShop), call),
    "leader": Kind(served_by(LeadingShop), call),
    "stage": Kind(served_by(Stage, otpy.gen_stage.start_link), call),
    "state_machine": Kind(served_by(Door, gen_statem.start_link), call_machine),
    "agent": Kind(agent, call_agent),
    "task": Kind(tasks, run_task),
    "erpc": Kind(tasks, call_function),
    "durable": Kind(durable, call_key),
    "durable_async": Kind(durable, call_async_key),
    "durable_with_id": Kind(durable, call_key_with_id),
    "replicated": Kind(raft, command),
    "actor": Kind(actor, ask),
    "called_actor": Kind(actor, call_plainly),
    "proxy": Kind(served_by(Shop), proxy),
}
# The kinds to which the requests above can also be sent from another node.
ON_ANY_NODE = ("thread", "async", "isolated", "pool", "state_machine", "task", "erpc")


# The callers.

ERRORS = (OtpyError, SoldOut, RuntimeError, TimeoutError, pykka.Timeout, pykka.ActorDeadError)


def attempt(send, name, way):
    """Send a request from this process, and return the class of its error, or None."""
    parcel = Parcel(way)
    try:
        send(otpy, name, parcel, IMPATIENT if way == "timed_out" else PATIENT)
    except ERRORS as error:
        return type(error)
    return None


async def attempt_async(send, name, way):
    """Do as ``attempt``, in a coroutine, which can also be cancelled."""
    parcel = Parcel(way)
    try:
        async with asyncio.timeout(IMPATIENT if way == "cancelled" else None):
            await send(aio, name, parcel, IMPATIENT if way == "timed_out" else PATIENT)
    except ERRORS as error:
        return type(error)
    return None
