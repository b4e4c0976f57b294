"""A sample of each public value of otpy, for the tests of pickles.

``python pickles.py`` prints the pickles of the ``otpy`` that Python finds, one in each line.
"""

import base64
import dataclasses
import enum
import inspect
import pickle
from pkgutil import resolve_name

import msgspec

from otpy import ra

# Classes that are values although they have no fields.
PLAIN = "Atom Dns Gossip RequestIds Static"
# The release itself cannot pickle and load these.
NEVER_PICKLED = ("Memory", "Producer", "ProducerConsumer", "SimulationFailed", "StoreElection")
WITHOUT_INSTANCES = ("Command",)  # it inherits the fields of ``Task``, but cannot be called
# Where the name of a parameter does not do as its value.
ARGUMENTS = {
    "At": {"node": "a@host"},
    "ClusterNotReady": {"timeout": 1.0},
    "ClusterSpec": {"machine": ra.Elections, "nodes": 3},
    "Dns": {"port": 9100},
    "Entry": {"expression": "* * * * *", "job": "job"},
    "KubernetesLease": {"namespace": "shop", "server": "https://127.0.0.1", "token": "token"},
    "MySQL": {"url": "mysql://shop@127.0.0.1/shop"},
    "Redis": {"url": "redis://127.0.0.1"},
    "Static": {"nodes": ["a@host:9100"]},
}


def is_value(found):
    if not inspect.isclass(found):
        return type(found).__module__.startswith("otpy.") and not callable(found)
    return found.__name__ not in (*NEVER_PICKLED, *WITHOUT_INSTANCES) and (
        issubclass(found, msgspec.Struct | tuple | BaseException | enum.Enum)
        or dataclasses.is_dataclass(found)
        or found.__name__ in PLAIN.split()
    )


def sample(path):
    """The constant with this name, or an instance of the class."""
    found = resolve_name(path)
    if not inspect.isclass(found):
        return found
    if issubclass(found, enum.Enum):
        return next(iter(found))
    if found.__name__ == "Tls":  # whose constructor reads the files
        made = object.__new__(found)
        for name in ("ca", "cert", "key"):
            object.__setattr__(made, name, name)
        return made
    try:
        parameters = inspect.signature(found).parameters.values()
    except ValueError:
        return found("text")
    named = [one for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)]
    if len(named) < len(parameters) and not named:
        return found("text")
    required = {one.name: one.name for one in named if one.default is one.empty}
    special = ARGUMENTS.get(found.__name__, {})
    given = required | {one.name: special[one.name] for one in named if one.name in special}
    bound = inspect.signature(found).bind(**given)
    return found(*bound.args, **bound.kwargs)


def contents(value):
    """The class of a value and all that it holds, in a form that can be compared."""
    if isinstance(value, msgspec.Struct):
        held = msgspec.structs.asdict(value)
    elif dataclasses.is_dataclass(value) and not inspect.isclass(value):
        held = {one.name: getattr(value, one.name) for one in dataclasses.fields(value)}
    elif isinstance(value, BaseException):
        held = {"args": value.args, **vars(value)}
    elif isinstance(value, dict):
        held = value
    elif inspect.ismethod(value):
        return value.__func__
    elif type(value).__name__ in (*PLAIN.split(), "Queue") and not isinstance(value, str):
        slots = [name for base in type(value).__mro__ for name in getattr(base, "__slots__", ())]
        held = getattr(value, "__dict__", {}) | {name: getattr(value, name) for name in slots}
    else:
        return type(value), value
    return type(value), {name: contents(one) for name, one in held.items()}


def paths():
    """One path of each public value."""
    import surface

    found = {
        id(value): f"{module.__name__}:{name}"
        for module in reversed(surface.public_modules().values())
        for name in surface.listed(module)
        if is_value(value := getattr(module, name))
    }
    return sorted(found.values())


def main():
    for path in paths():
        print(path, base64.b64encode(pickle.dumps(sample(path))).decode())


if __name__ == "__main__":
    main()
