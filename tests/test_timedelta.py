"""Wherever the API takes seconds, it takes a ``timedelta``.

The parameters and fields are found in the code, so a new one is tested without a change here. The
type checkers add that the converted value is the one in use, because ``Seconds`` has no arithmetic.
"""

import asyncio
import dataclasses
import inspect
import re
from datetime import timedelta
from typing import get_args, get_overloads, is_typeddict
from unittest.mock import MagicMock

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
    aio,
    cron,
    gen_server,
    gen_stage,
    horde,
    process,
    supervisor,
)
from otpy.testing import assert_receive, drill
from tests.released.surface import listed, public_modules

MINUTE, MOMENT = timedelta(minutes=1), timedelta(milliseconds=1)
# Numbers that are no seconds, and seconds that otpy gives rather than takes.
OTHER_NUMBERS = re.compile(
    r""".*\.(request|now|hook|retries|most|max_deliveries|buffer_size|rate|factor|least_ttl|_otpy_\w+)
    | (seconds|minutes|hours|hms)\.\w+ | Backoff\.(pause|count)\.\w+ | Backoff\.jitter
    | (Flags|Meta|Tally|TimerCancelled|TimerRead|ClusterNotReady|SimulationFailed)\.\w+
    | Machine\.tick\.time | Timer\.at | MemoryServer\..* | Node\.replace_watchdog\.\w+
    | Leader\.stall_limit""",
    re.VERBOSE,
)


class Converted(BaseException):
    pass


class Probe(timedelta):
    """A time that ends the function which converts it, so that the function starts nothing."""

    def total_seconds(self):
        raise Converted


def public_values():
    modules = public_modules()
    del modules["otpy.testing.suites"]  # pytest calls these methods, not programs
    for module in modules.values():
        for name in listed(module):
            yield getattr(module, name)
    yield aio.Node.wait


def functions_of(value):
    if not inspect.isclass(value):
        return [value] if inspect.isfunction(value) else []
    own = [base for base in value.__mro__ if base.__module__.startswith("otpy")]
    members = [(name, one) for base in own for name, one in vars(base).items()]
    public = [one for name, one in members if name[0] != "_" or name == "__init_subclass__"]
    plain = [getattr(one, "__func__", one) for one in public]
    return [one for one in plain if inspect.isfunction(one)]


def annotations_of(value):
    """The annotation of each parameter, also of those in ``**options: Unpack[...]``."""
    try:
        parameters = inspect.signature(value).parameters
    except ValueError:
        return {}
    found = {name: one.annotation for name, one in parameters.items()}
    for name, one in parameters.items():
        if one.kind is one.VAR_KEYWORD:
            for options in filter(is_typeddict, get_args(found.pop(name))):
                found |= options.__annotations__
    for overload in get_overloads(value):
        found |= {name: one for name, one in overload.__annotations__.items() if name in found}
    return found


def times():
    found = {}
    for value in public_values():
        for one in [value] * inspect.isclass(value) + functions_of(value):
            for name, annotation in annotations_of(one).items():
                label = f"{one.__qualname__}.{name}"
                if "float" in str(annotation) and not OTHER_NUMBERS.fullmatch(label):
                    found[f"{one.__module__}.{label}"] = (one, name, annotation)
    return dict(sorted(found.items()))


TIMES = times()
# Their fields are floats for those who read them, and type checkers see an ``__init__``.
OWN_INIT = (otpy.Backoff, cron.Entry, otpy.ra.Timer, otpy.ra.Timings)
# The process that gets one of these converts it: see the tests below.
RESULTS = (Ok, Reply, NoReply, gen_stage.Emit)
# These take a function, too. It needs a running drill to reach the place where they convert.
FAULTS_OF_DRILLS = ("during", "between")
# Arguments that are checked before the time is; all others are None.
ARGUMENTS = {
    "name": "name",
    "module": GenServer,
    "fn": int,
    "count": 1,
    "nodes": ["a@sim"],
    "cookie": "x",
    "url": "redis://127.0.0.1",
    "tasks": [],
    "enumerable": [],
    "subscriptions": [],
    "job": int,
    "test": int,
    "app": int,
    "child": GenServer,
    "supervisor": "name",
}
NEED_A_SERVER = (otpy.KubernetesLease, otpy.MySQL)  # their other arguments must name one
SHAPES = {
    "window": lambda time: (time, time),
    "batch": lambda time: (1, time),
    "faults": lambda time: [(time, otpy.testing.faults.Pause("a@sim", 1))],
}


def is_result(value):
    return inspect.isclass(value) and issubclass(value, RESULTS)


def is_interval(function, name):
    """Cron keeps an interval as the text of a schedule."""
    return name == "every" and function.__name__ in ("add", "Entry")


def call_with(function, name, time):
    if function.__name__ == "__init_subclass__":
        base = getattr(otpy, function.__qualname__.partition(".")[0], GenServer)
        return type("Sub", (base,), {}, **{name: time})
    given = {
        "self": MagicMock(),
        **ARGUMENTS,
        name: SHAPES.get(name, lambda one: one)(time),
    }
    args, kwargs = [], {name: given[name]}
    for one in inspect.signature(function).parameters.values():
        if one.kind is one.POSITIONAL_ONLY:
            args.append(given.get(one.name))
            kwargs.pop(one.name, None)
        elif one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            kwargs[one.name] = given.get(one.name)
    if function is horde.child_spec:
        kwargs["name"] = "horde"
    result = function(*args, **kwargs)
    return asyncio.run(result) if inspect.iscoroutine(result) else result


def test_the_times_are_found():
    labels = {path.split(".", 1)[1] for path in TIMES}
    assert {"gen_server.call.timeout", "cluster.start.start_node.lease_time"} <= labels
    assert {"aio.supervisor.stop.timeout", "asgi.lifespan.max_seconds"} <= labels
    assert {"behaviours.results.Reply.timeout", "election.etcd.Etcd.ttl"} <= labels


def test_every_annotation_of_a_time_accepts_a_timedelta():
    narrow = [
        path
        for path, (owner, _, annotation) in TIMES.items()
        if "Duration" not in str(annotation) and owner not in OWN_INIT
    ]
    assert narrow == []


@pytest.mark.second_tier
def test_every_time_is_converted_where_it_enters(node):
    missed = {}
    for path, (function, name, _) in TIMES.items():
        if is_result(function) or name in FAULTS_OF_DRILLS or is_interval(function, name):
            continue
        try:
            missed[path] = call_with(function, name, Probe(seconds=10))
        except Converted:
            pass
        except Exception as error:  # noqa: BLE001 - the assertion shows it
            missed[path] = error
    assert not missed, "\n".join(f"{path}: {outcome!r:.120}" for path, outcome in missed.items())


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


@pytest.mark.second_tier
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
