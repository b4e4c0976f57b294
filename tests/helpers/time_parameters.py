"""Find every parameter and field of the API that takes seconds, and pass a value to it."""

import asyncio
import inspect
import re
from typing import get_args, get_overloads, is_typeddict
from unittest.mock import MagicMock

import otpy
from otpy import (
    GenServer,
    NoReply,
    Ok,
    Reply,
    aio,
    cron,
    gen_stage,
    horde,
)
from tests.across.released.surface import listed, public_modules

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
    if function is otpy.election.in_database:
        given["url"] = "sqlite:///never-opened.db"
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


def unconverted(probe):
    """Return a line for each parameter that does not convert the probe."""
    missed = {}
    for path, (function, name, _) in TIMES.items():
        if is_result(function) or name in FAULTS_OF_DRILLS or is_interval(function, name):
            continue
        try:
            missed[path] = call_with(function, name, probe)
        except Converted:
            pass
        except Exception as error:  # noqa: BLE001 - the assertion shows it
            missed[path] = error
    return "\n".join(f"{path}: {outcome!r:.120}" for path, outcome in missed.items())
