"""``max_queue`` and ``overflow`` within a node."""

import asyncio
import threading
from contextlib import suppress
from functools import partial
from itertools import islice

import pykka
import pytest

from otpy import (
    Agent,
    At,
    BadArgument,
    Busy,
    CallExit,
    CallTimeout,
    Down,
    Exit,
    GenStage,
    GenStatem,
    Global,
    Node,
    NotHandled,
    Supervisor,
    Task,
    agent,
    aio,
    gen_server,
    gen_stage,
    gen_statem,
    process,
    pubsub,
    pykka_child,
    self_pid,
    supervisor,
    sys,
    task,
    timer,
)
from otpy._behaviours._loop import OwnItem
from otpy._runtime._current import current
from otpy._runtime.limits import BYPASSING, REPORT_INTERVAL
from otpy._simulation.cluster import ClusterSimulation
from otpy._simulation.scheduler import Simulation
from otpy.gen_stage._loop import HANDLERS
from otpy.testing import capture_log, eventually
from tests.across.conformance.runner import run as run
from tests.runtime.limited import (
    FULL,
    LIMIT,
    SERVERS,
    Green,
    Thread,
    got,
    length,
    paused,
    suspended,
)

pytestmark = pytest.mark.otpy_leaves_processes
MANY = list(range(20))
each_server = pytest.mark.parametrize("cls", SERVERS.values(), ids=SERVERS)
each_halt = pytest.mark.parametrize("halted", [paused, suspended])


def start(cls, overflow, **options):
    return gen_server.start(cls, None, max_queue=LIMIT, overflow=overflow, **options)


def fill(pid):
    for number in range(LIMIT):
        gen_server.cast(pid, number)


def waiters(pid):
    return len(current().node.procs[pid].limit.waiters)


def by_name(send):
    def sender(pid, item):
        name = process.info(pid, "registered_name")["registered_name"]
        send(At(name, pid.node), item)

    return sender


def broadcast(pid, item):
    pubsub.broadcast("news", "topic", item)


WAYS = {
    "send": process.send,
    "cast": gen_server.cast,
    "send_request": gen_server.send_request,
    "send to a name": by_name(process.send),
    "cast to a name": by_name(gen_server.cast),
    "broadcast": broadcast,
    "Pykka": lambda pid, item: process.actor_ref(pid).tell(item),
}


def start_for(way, cls, overflow):
    pid = start(cls, overflow, name="server")
    if way == "broadcast":
        pubsub.PubSub.start_link({"name": "news"})
        gen_server.cast(pid, ("run", partial(pubsub.subscribe, "news", "topic")))
        got(pid)
    return pid


@each_server
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("overflow", "kept"), [("refuse", MANY[:LIMIT]), ("drop_oldest", MANY[-LIMIT:])]
)
def test_a_full_mailbox_keeps_the_first_or_the_last_messages(run, cls, way, overflow, kept):
    def body():
        pid = start_for(way, cls, overflow)
        with paused(pid):
            for number in MANY:
                WAYS[way](pid, number)
            eventually(lambda: length(pid) == LIMIT)
        assert got(pid) == kept

    run(body)


@each_server
@pytest.mark.parametrize("way", WAYS)
def test_a_sender_waits_for_room_and_nothing_is_lost(run, cls, way):
    def body():
        pid, sent = start_for(way, cls, "wait"), []

        def produce():
            for number in MANY:
                WAYS[way](pid, number)
                sent.append(number)

        with paused(pid):
            producer = task.async_(produce, green=run.green)
            eventually(lambda: waiters(pid))
            assert (len(sent), length(pid)) == (LIMIT, LIMIT)
        task.await_(producer, 30)
        assert got(pid) == MANY

    run(body)


@each_server
@pytest.mark.parametrize(
    ("overflow", "kept"),
    [("refuse", MANY[:LIMIT]), ("drop_oldest", MANY[-LIMIT:]), ("wait", MANY)],
)
def test_the_limit_holds_while_a_server_is_suspended(run, cls, overflow, kept):
    def body():
        pid = start(cls, overflow)

        def produce():
            for number in MANY:
                gen_server.cast(pid, number)
                sys.get_state(pid)
                assert length(pid) <= LIMIT

        with suspended(pid):
            producer = task.async_(produce, green=run.green)
            if overflow == "wait":
                eventually(lambda: waiters(pid))
            else:
                task.await_(producer, 30)
        eventually(lambda: got(pid) == kept)

    run(body)


@pytest.mark.parametrize(
    ("overflow", "kept"), [("refuse", MANY[:LIMIT]), ("drop_oldest", MANY[-LIMIT:])]
)
def test_the_limit_holds_for_a_standby_and_the_calls_that_it_declines_take_no_place(overflow, kept):
    class Job(Green, name=Global("job"), max_queue=LIMIT, overflow=overflow):
        pass

    def body():
        holder = gen_server.start(Job, None)
        ((_, standby, *_),) = supervisor.which_children(supervisor.start_link([(Job, None)]))
        for _ in MANY:
            with pytest.raises(CallExit, match="standby"):
                gen_server.call(standby, "got")
        for number in MANY:
            gen_server.cast(standby, number)
            process.sleep(0.01)
        gen_server.stop(holder)
        process.sleep(1)
        return got(standby)

    assert ClusterSimulation(1, ("a@sim",)).run(body) == kept


@each_server
@each_halt
def test_a_refused_or_dropped_call_fails_at_once(run, cls, halted):
    def body():
        refusing, dropping = start(cls, "refuse"), start(cls, "drop_oldest")
        with halted(refusing), halted(dropping):
            fill(refusing)
            with pytest.raises(CallExit) as refused:
                gen_server.call(refusing, "late", None)
            with pytest.raises(NotHandled, match="mailbox_full"):
                gen_server.call(refusing, "late", None, wait=True)
            assert process.send(refusing, "late", nosuspend=True) == "nosuspend"
            request = gen_server.send_request(dropping, "early")
            fill(dropping)
            assert gen_server.receive_response(request, 30) == ("error", (FULL, dropping))
        assert refused.value.reason == FULL
        assert got(refusing) == got(dropping) == MANY[:LIMIT]

    run(body)


def test_a_caller_that_tries_again_at_once_lets_the_server_work():
    def body():
        pid = start(Green, "refuse")
        fill(pid)
        for _ in range(1_000):
            with suppress(CallExit):
                return gen_server.call(pid, "got")

    assert Simulation(1).run(body) == MANY[:LIMIT]


@each_server
def test_a_process_can_end_when_its_mailbox_overflows_even_if_it_traps_exits(run, cls):
    def body():
        pid = start(cls, "exit")
        ref = process.monitor(pid)
        gen_server.cast(pid, ("run", partial(process.flag, trap_exit=True)))
        with paused(pid):
            fill(pid)
            assert length(pid) <= LIMIT
            with pytest.raises(CallExit) as failed:
                gen_server.call(pid, "one too many", None)
            assert process.receive(Down, timeout=30) == Down(ref, pid, FULL)
        assert failed.value.reason == FULL

    with capture_log() as log:
        run(body)
    assert f"{cls.__name__}.init) ends, because its mailbox is full (max_queue=3)" in log.text


@pytest.mark.parametrize("overflow", ["wait", "refuse", "drop_oldest", "exit"])
def test_exits_downs_replies_and_own_timers_pass_a_full_mailbox_and_stay(run, overflow):
    def full():
        process.flag(trap_exit=True)
        echo = gen_server.start(Thread, None)
        process.limit_mailbox(LIMIT, overflow)
        for number in range(LIMIT):
            process.send(self_pid(), number)
        linked = process.spawn_link(process.exit, "over")
        _, ref = process.spawn_monitor(int)
        request = gen_server.send_request(echo, "got")
        job = task.async_(int, "7")
        process.send_after(self_pid(), "tick", 0)
        # The task has sent a Down and an Exit, too.
        eventually(lambda: length(self_pid()) == LIMIT + 7)
        if overflow != "exit":
            for number in MANY:
                process.send(self_pid(), number)
        assert process.receive(Exit, where=lambda exit_: exit_.pid == linked, timeout=0)
        assert process.receive(Down, where=lambda down: down.ref == ref, timeout=0)
        assert gen_server.receive_response(request, 0) == ("reply", [])
        assert task.await_(job, 0) == 7
        return process.receive(str, timeout=0), gen_server.call(echo, "got")

    assert run(lambda: task.await_(task.async_(full, green=run.green), 30)) == ("tick", [])


@each_server
def test_a_call_waits_for_room_no_longer_than_its_time_out(run, cls):
    def body():
        pid = start(cls, "wait", name="server")
        with paused(pid):
            fill(pid)
            with pytest.raises(CallTimeout):
                gen_server.call(pid, "late", 0.01)
            assert gen_server.multi_call("server", "late", timeout=0.01) == ([], [pid.node])
            assert not waiters(pid)
        assert gen_server.call(pid, "got") == MANY[:LIMIT]

    run(body)


@each_server
def test_senders_get_room_in_turn_and_one_that_is_killed_takes_none(run, cls):
    def body():
        pid, senders = start(cls, "wait"), {}
        with paused(pid):
            fill(pid)
            for name in "abc":
                senders[name] = process.spawn(gen_server.cast, pid, name, green=run.green)
                eventually(lambda: waiters(pid) == len(senders))
            process.exit(senders["a"], "kill")
            eventually(lambda: waiters(pid) == 2)
        eventually(lambda: len(got(pid)) == LIMIT + 2)
        assert sorted(got(pid)[LIMIT:]) == ["b", "c"]
        assert current().node.procs[pid].limit.used == 0

    run(body)


@each_server
def test_waiting_senders_go_on_when_the_receiver_ends(run, cls):
    def call(pid):
        with pytest.raises(CallExit) as failed:
            gen_server.call(pid, "late", None)
        return failed.value.reason

    def body():
        pid = start(cls, "wait")
        with paused(pid):
            fill(pid)
            caster = task.async_(gen_server.cast, pid, "late", green=run.green)
            caller = task.async_(call, pid, green=run.green)
            eventually(lambda: waiters(pid) == 2)
            process.exit(pid, "kill")
            assert task.await_many([caster, caller], 30) == [None, "noproc"]

    run(body)


@each_server
def test_a_coroutine_awaits_room_or_learns_how_to(run, cls):
    async def produce(pid):
        fill(pid)
        with pytest.raises(Busy, match=r"await aio\.sending"):
            gen_server.cast(pid, "late")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(aio.sending(gen_server.cast, pid, "late"), 0.01)
        with pytest.raises(CallTimeout):
            await aio.call(pid, "late", 0.01)
        process.send(process.whereis("test"), "full")
        for number in MANY[LIMIT:]:
            await aio.sending(gen_server.cast, pid, number)
        return await aio.call(pid, "got", 30)

    def body():
        pid = start(cls, "wait")
        process.register(self_pid(), "test")
        with paused(pid):
            producer = task.async_(produce, pid)
            process.receive(str, timeout=30)
            eventually(lambda: waiters(pid))
        assert task.await_(producer, 30) == MANY

    run(body)


def test_a_process_does_not_wait_for_room_in_its_own_mailbox(run):
    def floods_itself():
        process.limit_mailbox(LIMIT)
        for number in MANY:
            process.send(self_pid(), number)
        return [process.receive() for _ in MANY]

    assert run(lambda: task.await_(task.async_(floods_itself, green=run.green))) == MANY


@pytest.mark.parametrize("overflow", ["wait", "refuse", "drop_oldest"])
@pytest.mark.parametrize("name", [None, "server"])
def test_timers_keep_the_limit(overflow, name):
    def body():
        pid = start(Green, overflow, name="server")
        with paused(pid):
            interval = timer.send_interval(1, name or pid, "tick")
            for number in MANY:
                process.send_after(name or pid, number, 10 + number)
            process.sleep(100)
            timer.cancel(interval)
            assert length(pid) == LIMIT
        process.sleep(1)
        return got(pid)

    assert Simulation(1).run(body) == ["tick"] * LIMIT + (MANY if overflow == "wait" else [])


@pytest.mark.parametrize("overflow", ["refuse", "drop_oldest"])
def test_messages_do_not_pile_up_in_front_of_a_scheduler_that_is_held(node, done, overflow):
    pid, held = start(Green, overflow), threading.Event()
    gen_server.cast(pid, ("run", lambda: held.set() or done.wait(30)))
    assert held.wait(30)
    requests = [gen_server.send_request(pid, number) for number in MANY]
    for request in requests[LIMIT:] if overflow == "refuse" else requests[:-LIMIT]:
        assert gen_server.receive_response(request, 30) == ("error", (FULL, pid))
    done.set()
    assert len(got(pid)) == LIMIT


def test_a_down_does_not_overtake_the_messages_that_wait_for_a_scheduler(node, done):
    def receiver():
        process.monitor(process.receive())
        held.set()
        done.wait(30)
        process.send(me, [process.receive() for _ in range(3)])

    me, held = self_pid(), threading.Event()
    pid = process.spawn(receiver, green=True, max_queue=LIMIT)
    sender = process.spawn(lambda: process.send(pid, process.receive()))
    process.send(pid, sender)
    assert held.wait(30)
    process.monitor(sender)  # after the receiver's monitor, whose ``Down`` is thus sent first
    process.send(sender, "before")
    process.receive(Down)
    process.send(pid, "after")
    done.set()
    before, down, after = process.receive(list, timeout=30)
    assert (before, down.pid, after) == ("before", sender, "after")


@pytest.mark.parametrize("kind", ["thread", "green", "async"])
def test_a_selective_receive_misses_no_message_while_older_ones_are_dropped(
    node, eager_switching, kind
):
    def picks(to):
        while True:
            process.send(to, process.receive(str))

    async def picks_async(to):
        while True:
            process.send(to, await aio.receive(str))

    body = picks_async if kind == "async" else picks
    options = {"green": kind == "green", "max_queue": LIMIT, "overflow": "drop_oldest"}
    pid = process.spawn_link(body, self_pid(), **options)
    for round_ in range(200):
        for number in range(round_ % 7):
            process.send(pid, number)
        process.send(pid, str(round_))
        assert process.receive(timeout=30) == str(round_)


@each_server
@pytest.mark.parametrize("overflow", ["wait", "refuse", "drop_oldest"])
def test_racing_senders_keep_their_order_and_leak_no_place(node, eager_switching, cls, overflow):
    def produce(name):
        for number in range(100):
            gen_server.cast(pid, (name, number))
            assert length(pid) <= LIMIT

    pid = start(cls, overflow)
    task.await_many([task.async_(produce, name, green=name == "a") for name in "abc"], 60)
    for name in "abc":
        numbers = [number for sender, number in got(pid) if sender == name]
        assert numbers == (list(range(100)) if overflow == "wait" else sorted(set(numbers)))
    assert node.procs[pid].limit.used == 0


def test_lost_messages_are_a_problem_until_no_more_are_lost():
    def body():
        pid, problems = start(Green, "refuse", name="sink"), current().node.problems
        with paused(pid):
            for number in MANY:
                gen_server.cast(pid, number)
        process.sleep(1)
        (problem,) = problems.current()
        process.sleep(REPORT_INTERVAL)
        return problem, problems.current()

    problem, later = Simulation(1).run(body)
    assert (problem["kind"], problem["subject"], later) == ("mailbox_full", "sink", [])
    assert "is full (max_queue=3) and has refused 17 messages" in problem["text"]


class LimitedServer(Green, max_queue=LIMIT, overflow="refuse"):
    pass


class Inherits(LimitedServer, green=False):
    pass


class Machine(GenStatem, callback_mode="handle_event_function", max_queue=LIMIT):
    def init(self, arg):
        return gen_statem.Ok("idle", None)


class LimitedAgent(Agent, max_queue=LIMIT, overflow="exit"):
    pass


class LimitedTask(Task, max_queue=LIMIT):
    @classmethod
    def run(cls, arg):
        process.receive()


def enters():
    process.spawn(gen_server.enter_loop, LimitedServer, [], name="entered")
    eventually(lambda: current().node.procs[process.whereis("entered")].server)
    got("entered")
    return process.whereis("entered")


@pytest.mark.parametrize(
    ("starter", "expected"),
    [
        (lambda: Inherits.start_link(None), (LIMIT, "refuse")),
        (lambda: gen_server.start(LimitedServer, None, max_queue=9), (9, "refuse")),
        (lambda: gen_server.start_monitor(Inherits, None, overflow="exit")[0], (LIMIT, "exit")),
        (lambda: Machine.start_link(None), (LIMIT, "wait")),
        (lambda: gen_statem.start(Machine, None, max_queue=9), (9, "wait")),
        (lambda: LimitedAgent.start_link(None), (LIMIT, "exit")),
        (lambda: agent.start(int, max_queue=9), (9, "wait")),
        (lambda: LimitedTask.start_link(None), (LIMIT, "wait")),
        (lambda: task.start(process.receive, max_queue=9), (9, "wait")),
        (lambda: process.spawn_monitor(process.receive, max_queue=9)[0], (9, "wait")),
        (enters, (LIMIT, "refuse")),
    ],
)
def test_classes_and_start_functions_take_the_options(node, starter, expected):
    limit = node.procs[starter()].limit
    assert (limit.size, limit.overflow) == expected


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"max_queue": 0}, "1 or more"),
        ({"max_queue": True}, "1 or more"),
        ({"max_queue": "many"}, "1 or more"),
        ({"overflow": "wait"}, "add max_queue="),
        ({"max_queue": 1, "overflow": "drop"}, "'drop_oldest'"),
    ],
)
def test_bad_options_are_refused(node, options, text):
    with pytest.raises(BadArgument, match=text):
        gen_server.start(Thread, None, **options)
    with pytest.raises(BadArgument, match=text):
        process.spawn(int, **options)
    with pytest.raises(BadArgument, match=f"class Bad: .*{text}"):
        type("Bad", (Thread,), {}, **options)


def test_a_supervisor_takes_no_limit():
    with pytest.raises(BadArgument, match="limit its children"):
        type("Bad", (Supervisor,), {}, max_queue=1)


def test_a_plain_thread_that_tells_a_pykka_reference_waits_for_room():
    with Node() as node, node.attached():
        pid = start(Thread, "wait")
        ref = process.actor_ref(pid)
        teller = threading.Thread(target=lambda: [ref.tell(number) for number in MANY])
        with paused(pid):
            teller.start()
            eventually(lambda: waiters(pid))
        teller.join(30)
        assert got(pid) == MANY


def test_the_future_of_a_refused_message_to_a_pykka_actor_fails(start_supervised, done):
    started = threading.Event()

    class Slow(pykka.ThreadingActor):
        def on_start(self):
            process.limit_mailbox(1, "refuse")

        def on_receive(self, message):
            started.set()
            return done.wait(30)

    ref = process.actor_ref(start_supervised(pykka_child(Slow)))
    ref.tell("first")
    assert started.wait(30)
    second, third = ref.ask("second", block=False), ref.ask("third", block=False)
    with pytest.raises(CallExit, match="mailbox_full"):
        third.get(timeout=30)
    done.set()
    assert second.get(timeout=30)


class Numbers(GenStage, max_queue=1, overflow="exit"):
    def init(self, arg):
        return gen_stage.Producer(0)

    def handle_demand(self, demand, first):
        return gen_stage.Emit(list(range(first, first + demand)), first + demand)


def test_the_demand_and_the_events_of_stages_pass_any_limit(run):
    def consume():
        process.limit_mailbox(1, "exit")
        producer = (gen_stage.start_link(Numbers, None), {"max_demand": 4, "min_demand": 3})
        return list(islice(gen_stage.stream([producer]), 100))

    assert run(lambda: task.await_(task.async_(consume, green=run.green), 30)) == list(range(100))


def test_no_limit_applies_to_any_item_of_the_protocol_of_stages():
    assert [kind for kind in HANDLERS if not issubclass(kind, (*BYPASSING, OwnItem))] == []
