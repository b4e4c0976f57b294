"""Wherever the API takes seconds, it takes a ``timedelta``.

The parameters and fields are found in the code, so a new one is tested without a change here. The
type checkers add that the converted value is the one in use, because ``Seconds`` has no arithmetic.
"""

import dataclasses
from datetime import timedelta

import pytest

import otpy
from otpy import (
    ChildSpec,
    ClusterReady,
    Cron,
    DynamicSupervisor,
    GenServer,
    NoReply,
    Ok,
    Reply,
    TaskSupervisor,
    Timeout,
    cron,
    gen_server,
    gen_stage,
    horde,
    process,
    supervisor,
)
from otpy.testing import _drill as drill
from otpy.testing import assert_receive
from tests.helpers.time_parameters import (
    NEED_A_SERVER,
    OWN_INIT,
    TIMES,
    Converted,
    call_with,
    is_result,
    unconverted,
)

MINUTE, MOMENT = timedelta(minutes=1), timedelta(milliseconds=1)


class Probe(timedelta):
    """A time that ends the function which converts it, so that the function starts nothing."""

    def total_seconds(self):
        raise Converted


def test_the_times_are_found():
    labels = {path.split(".", 1)[1] for path in TIMES}
    assert {"gen_server.call.timeout", "_cluster.start.start_node.lease_time"} <= labels
    assert {"aio.supervisor.stop.timeout", "asgi.lifespan.max_seconds"} <= labels
    assert {"_behaviours.results.Reply.timeout", "election._etcd.Etcd.ttl"} <= labels


def test_every_annotation_of_a_time_accepts_a_timedelta():
    narrow = [
        path
        for path, (owner, _, annotation) in TIMES.items()
        if "Duration" not in str(annotation) and owner not in OWN_INIT
    ]
    assert narrow == []


def test_every_time_is_converted_where_it_enters(node):
    assert unconverted(Probe(seconds=10)) == ""


def test_a_class_stores_the_seconds(node):
    for kind, name, _ in TIMES.values():
        has_fields = dataclasses.is_dataclass(kind) or hasattr(kind, "__struct_fields__")
        if has_fields and not is_result(kind) and kind not in NEED_A_SERVER:
            seconds = 10 if kind is otpy.Backoff else 60
            made = call_with(kind, name, timedelta(seconds=seconds))
            assert name == "every" or getattr(made, name) == seconds, (kind, name)


def test_an_interval_of_cron_is_the_same_either_way():
    assert cron.Entry(job=int, every=MINUTE) == cron.Entry(job=int, every=60)


def test_a_fault_of_a_drill_lasts_for_a_timedelta():
    with pytest.raises(Converted):
        drill._pass(Probe(seconds=1))


@pytest.mark.parametrize(
    ("child", "option"),
    [
        ((Cron, {"crontab": []}), "poll"),
        ((Cron, {"crontab": []}), "shutdown"),
        ((ClusterReady, {"min_nodes": 1}), "timeout"),
        ((horde.dynamic_supervisor.DynamicSupervisor, {"name": "horde"}), "takeover_after"),
        ((DynamicSupervisor, {}), "max_seconds"),
        ((TaskSupervisor, {}), "max_seconds"),
        ((otpy.PartitionSupervisor, {"name": "x", "child_spec": GenServer}), "max_seconds"),
    ],
)
def test_a_child_specification_has_the_seconds_of_an_option(child, option):
    kind, options = child
    given, plain = (supervisor.child_spec((kind, {**options, option: t})) for t in (MINUTE, 60.0))
    assert given == plain


def test_a_child_specification_has_the_seconds_of_its_fields():
    class Child(GenServer, shutdown=MINUTE, backoff=(MOMENT, MINUTE)):
        pass

    spec = supervisor.child_spec(Child)
    assert (spec.shutdown, spec.backoff) == (60.0, (0.001, 60.0))
    assert supervisor.child_spec(spec, shutdown=MOMENT).shutdown == 0.001
    assert supervisor.child_spec({"id": 1, "start": (int, ()), "shutdown": MINUTE}).shutdown == 60


def test_an_id_or_an_argument_stays_a_timedelta():
    assert supervisor.child_spec((GenServer, MINUTE), id=MINUTE) == ChildSpec(
        MINUTE, (GenServer.start_link, (MINUTE,))
    )


class Idle(GenServer):
    def init(self, test):
        return Ok(test, timeout=MOMENT)

    def handle_call(self, request, from_, test):
        return Reply(request, timeout=MOMENT)

    def handle_cast(self, request, test):
        return NoReply(timeout=MOMENT)

    def handle_info(self, message, test):
        process.send(test, message)


class IsolatedIdle(Idle, isolated=True):
    pass


@pytest.mark.parametrize("kind", [Idle, IsolatedIdle])
def test_the_timeout_of_a_result(node, kind):
    server = gen_server.start_link(kind, otpy.self_pid())
    assert_receive(Timeout, timeout=MINUTE)
    assert gen_server.call(server, "echo", MINUTE) == "echo"
    assert_receive(Timeout, timeout=MINUTE)
    gen_server.cast(server, None)
    assert_receive(Timeout, timeout=MINUTE)
    gen_server.stop(server, timeout=MINUTE)


def test_the_timeout_of_a_stage(node):
    class Source(otpy.GenStage):
        def init(self, test):
            return gen_stage.Producer(test)

        def handle_cast(self, request, test):
            return gen_stage.Emit([], timeout=MOMENT)

        def handle_info(self, message, test):
            process.send(test, message)

    stage = gen_stage.start_link(Source, otpy.self_pid())
    gen_server.cast(stage, None)
    assert_receive(Timeout, timeout=MINUTE)
    gen_stage.stop(stage)


def test_the_error_of_a_call_has_the_seconds(node):
    silent = process.spawn(process.receive, int)
    with pytest.raises(otpy.CallTimeout) as raised:
        gen_server.call(silent, "echo", MOMENT)
    assert raised.value.request[2] == (silent, "echo", 0.001)
    process.send(silent, 1)
