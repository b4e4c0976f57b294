"""The events of a node: the TEL lines of the contract."""

import json
import re
import sys
import threading
from pathlib import Path
from textwrap import dedent

import pytest

from otpy import (
    At,
    Crash,
    Down,
    GenServer,
    Global,
    Node,
    Ok,
    dynamic_supervisor,
    gen_server,
    process,
    supervisor,
    telemetry,
)
from otpy._runtime import events, handlers
from otpy._runtime.events import Events
from otpy.terms.plain import class_name, plain, reason_text
from otpy.testing import eventually
from tests.helpers import programs


class Loud:
    """A value of a user whose text cannot be had."""

    def __repr__(self):
        raise RuntimeError("no")


class Session(GenServer, green=True, restart="temporary"):
    def init(self, arg, /):
        return Ok(arg)


@pytest.fixture
def made():
    return Events()


def test_tel_01_each_kind_of_problem_is_described():
    source = "".join(file.read_text() for file in Path(telemetry.__file__).parent.glob("*/**/*.py"))
    reported = set(re.findall(r'\bProblem\([^"\n]*LOG, "(\w+)"', source))
    assert len(reported) > 20
    assert reported <= telemetry.PROBLEMS.keys()
    assert [kind for kind in telemetry.PROBLEMS if f'"{kind}"' not in source] == []


def test_tel_01_released_events_keep_their_keys():
    released = {
        "node_up": {"node"},
        "node_down": {"node", "reason"},
        "busy_peer": {"peer", "pid"},
        "peer_overloaded": {"peer"},
        "send_unreachable": {"signal"},
        "message_unreadable": {"peer", "why"},
        "overlapping_partitions": {"peer", "unseen"},
        "names_registered_often": {"name", "count", "seconds", "rate"},
        "orphan_interrupted": {"pid", "reason"},
        "orphan": {"label", "pid", "registered_name", "reason", "seconds", "stack"},
        "scheduler_held": {"label", "scheduler", "pid", "registered_name", "class", "callback"},
        "scheduler_released": {"scheduler", "pid", "seconds", "ended"},
    }
    for event, keys in released.items():
        assert keys <= set(telemetry.EVENTS[event].keys), event


def test_tel_02_one_text_for_each_pid_class_and_reason():
    with Node("a@127.0.0.1") as node, node.attached() as me:
        assert plain(me) == f"a@127.0.0.1.{me.number}"
    assert plain(Session) == f"{__name__}.Session"
    assert class_name("otpy.pg") == "otpy.pg"  # as a child specification has it
    assert plain(eval("type('Odd', (), {'__module__': None})")) == "Odd"
    assert plain(Global("prices")) == "prices"
    crash = Crash("shop.OutOfStock", "none left")
    assert (plain(crash), reason_text(crash)) == ("shop.OutOfStock: none left",) * 2
    assert reason_text(("shutdown", 3)) == "('shutdown', 3)"


@pytest.mark.parametrize(
    "value",
    [
        Loud(),
        float("nan"),
        float("inf"),
        2**80,
        "half a pair \ud800",
        "x" * 10_000,
        {Loud(): [Loud()]},
        [[[[[[[1]]]]]]],
        b"bytes",
        {"deep": {1: {2: {3: {4: 5}}}}},
    ],
    ids=lambda value: type(value).__name__,
)
def test_tel_02_any_value_becomes_plain(value):
    data = telemetry.plain({"value": value, "reason": value})
    assert isinstance(data["reason"], str)
    assert len(json.dumps(data, allow_nan=False).encode()) < 5_000


def test_tel_03_a_handler_that_raises_is_detached_and_an_event_says_so(made, caplog):
    seen = []

    def broken(event, data):
        seen.append(event)
        raise ValueError("broken")

    for handler in ("one", "two"):
        made.attach(handler, "shop.closed", broken)
    made.attach("watcher", "handler_detached", lambda _, data: seen.append(data))
    for _ in range(3):
        made.emit("shop.closed")
    told = {"event": "shop.closed", "error": "ValueError"}
    assert seen == ["shop.closed", told | {"id": "one"}, "shop.closed", told | {"id": "two"}]


def test_tel_03_a_handler_stays_when_its_process_is_killed_or_ctrl_c_ends_it(node):
    begun, killed, seen = threading.Event(), threading.Event(), []

    def handler(event, data):
        if data["wait"]:
            begun.set()
            killed.wait(60)
        seen.append(process.self_pid())

    node.events.attach("log", "shop.closed", handler)
    pid, ref = process.spawn_monitor(lambda: node.events.emit("shop.closed", wait=True))
    assert begun.wait(60)
    process.exit(pid, "kill")
    process.receive(Down, where=lambda down: down.ref == ref)
    killed.set()
    assert eventually(lambda: not node.orphans)
    node.events.emit("shop.closed", wait=False)
    assert seen == [process.self_pid()]

    def interrupted(event, data):
        raise KeyboardInterrupt

    node.events.attach("log", "shop.closed", interrupted)
    node.events.attach("log", "send_unreachable", interrupted)
    for _ in range(2):
        with pytest.raises(KeyboardInterrupt):
            node.events.emit("shop.closed")
        with pytest.raises(KeyboardInterrupt):
            process.monitor(At("shop", "far@127.0.0.1"))
        assert process.receive(Down, timeout=30).reason == "noconnection"  # not lost with the event


def test_tel_03_events_that_no_handler_gets_behind_one_that_hangs_are_counted(node, caplog):
    begun, go_on, seen = threading.Event(), threading.Event(), []

    def handler(event, data):
        begun.set()
        go_on.wait(60)
        seen.append(data["number"])

    def emit(numbers):
        for number in numbers:
            node.events.emit("shop.closed", number=number)

    node.events.attach("log", "shop.closed", handler)
    process.spawn(emit, [0], green=True)
    assert begun.wait(60)
    process.spawn(emit, range(1, handlers.MAX_QUEUED_CALLS + 15), green=True)
    assert eventually(lambda: node.events.handler_thread.dropped == 14)
    go_on.set()
    assert eventually(lambda: seen == list(range(handlers.MAX_QUEUED_CALLS + 1)))
    assert "the handlers of 14 telemetry events were not called" in caplog.text


def test_tel_03_a_handler_of_that_event_that_raises_ends_nothing(made, caplog):
    made.attach("one", "handler_detached", lambda *_: 1 / 0)
    made.attach("two", "shop.closed", lambda *_: 1 / 0)
    made.emit("shop.closed")
    assert [kept.data["id"] for kept in made.kept.since(event="handler_detached")] == ["two", "one"]


def test_tel_04_children_that_come_and_go_often_are_events_only_for_a_handler():
    seen = []
    with Node("a@127.0.0.1") as node, node.attached():
        top = dynamic_supervisor.start_link(green=True)

        def start_and_stop():
            pid = dynamic_supervisor.start_child(top, (Session, 1))
            process.exit(pid, "shutdown")
            eventually(lambda: dynamic_supervisor.count_children(top).specs == 0)

        start_and_stop()
        assert node.events.kept.since(event="child_started") == []
        for event in ("child_started", "child_ended"):
            node.events.attach("seen", event, lambda event, data: seen.append((event, data)))
        start_and_stop()
        assert eventually(lambda: len(seen) == 2)
        assert [event for event, _ in seen] == ["child_started", "child_ended"]
        assert seen[1][1]["reason"] == "shutdown"
        assert node.events.kept.since(event="child_started") == []


def test_tel_04_the_starts_of_many_children_do_not_push_out_other_events():
    with Node("a@127.0.0.1") as node, node.attached():
        for number in (100, 101):
            children = [supervisor.child_spec((Session, 1), id=number) for number in range(number)]
            supervisor.start_link(children, strategy="one_for_one")
        assert len(node.events.kept.since(event="child_started")) == 100


def test_tel_05_users_emit_events_of_their_own(made):
    seen = []
    made.attach("seen", "shop.order_paid", lambda event, data: seen.append((event, data)))
    made.emit("shop.order_paid", euros=3)
    assert seen == [("shop.order_paid", {"euros": 3})]
    assert not any("." in event for event in telemetry.EVENTS)


def test_tel_06_a_node_keeps_its_last_thousand_events(made):
    for number in range(events.MAX_EVENTS + 500):
        made.emit("shop.order_paid", number=number)
    kept = made.kept.since()
    assert [one.data["number"] for one in kept] == list(range(500, events.MAX_EVENTS + 500))
    assert made.kept.since(kept[-2].number) == kept[-1:]


def test_tel_06_a_frequent_event_does_not_push_out_a_rare_one(made):
    made.emit("process_crashed", reason="why")
    for number in range(3 * events.MAX_EVENTS):
        made.emit("busy_peer", number=number)
    assert len(made.kept.since()) == events.MAX_EVENTS
    assert made.kept.since(event="process_crashed")[0].data == {"reason": "why"}


def test_tel_06_large_events_are_kept_in_about_a_megabyte(made):
    large = ["x" * 10_000] * 100
    for _ in range(250):
        made.emit("shop.report", rows=large, why=["y" * 100] * 30)
    kept = made.kept.since()
    assert 100 < len(kept) < 250
    assert len(json.dumps([one.as_dict() for one in kept])) < 1_000_000


def test_tel_06_a_list_of_long_texts_is_not_written_out():
    """It runs in a program of its own, because ``tracemalloc`` counts all threads."""
    program = """
        import tracemalloc
        from otpy.terms.texts import shown

        large = ["x" * 10_000] * 10_000
        tracemalloc.start()
        assert len(shown(large, 500)) < 1_000
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    """
    programs.run([programs.PYTHON, "-c", dedent(program)])


def test_tel_06_who_waits_for_an_event_gets_it_at_once(made):
    found = []
    waiting = threading.Thread(
        target=lambda: found.extend(made.kept.after(0, "shop.closed", 30.0)), daemon=True
    )
    waiting.start()
    made.emit("shop.order_paid", euros=3)
    made.emit("shop.closed")
    waiting.join(20)
    assert [one.event for one in found] == ["shop.closed"]


def test_tel_06_each_of_many_who_wait_gets_the_event_at_once(made):
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)  # a thread that has been woken runs before the next one is
    try:
        for number in range(1, 30):
            waiting = [
                threading.Thread(target=made.kept.after, args=(number - 1, None, 60.0), daemon=True)
                for _ in range(10)
            ]
            for thread in waiting:
                thread.start()
            assert eventually(lambda: len(made.kept._waiting) == 10)
            made.emit("shop.closed")
            for thread in waiting:
                thread.join(30)
                assert not thread.is_alive()
    finally:
        sys.setswitchinterval(before)


def test_the_metrics_of_events_have_names_as_prometheus_wants_them():
    for event in telemetry.EVENTS.values():
        for metric in event.metrics:
            assert re.fullmatch(r"otpy_[a-z_]+(\{[a-z_,]+\})?", metric)


class Broken(type):
    """The metaclass of a class of which nothing can be said."""

    @property
    def __module__(cls):
        raise SystemExit

    def __hash__(cls):
        raise RuntimeError("no hash")


def test_a_class_of_which_nothing_can_be_said_ends_like_any_other():
    with Node("a@127.0.0.1") as node, node.attached():
        pid = gen_server.start(Session, 1)
        server = node.procs[pid].server
        server.module = Broken("Odd", (), {})()
        node.procs[pid].handled = 7
        ref = process.monitor(pid)
        process.exit(pid, "kill")
        assert process.receive(where=lambda down: down.ref == ref, timeout=10).reason == "killed"
        assert node.counts.handled == {None: 7}
