"""The internals that the conformance tests of 0.1 and 0.2 use, where they were then.

``test_conformance.py`` makes this file the ``__init__.py`` of the released tests, so that it also
runs in the programs that they start.
"""

import sys
from importlib import import_module
from operator import attrgetter
from pkgutil import resolve_name

# The released module and the present one.
MODULES = {
    "otpy.behaviours._app_find": "otpy.behaviours._application_spec",
    "otpy.cluster._deaths": "otpy.cluster._dead_pids",
    "otpy.cluster._lease_contests": "otpy.cluster._lease_candidates",
    "otpy.runtime.simulated": "otpy.simulation.scheduler",
}
# The present module, the released name and the present one.
NAMES = [
    ("otpy.cluster._dead_pids", "Deaths", "DeadPids"),
    ("otpy.cluster._dead_pids", "MASKS", "MAX_UNHELD_PIDS"),
    ("otpy.runtime._current", "HERE", "THREAD"),
]
# The class, the released name of an attribute that the tests read, and the present one.
ATTRIBUTES = [
    ("otpy.behaviours.child_spec:ChildSpec", "patience", "shutdown_timeout"),
    ("otpy.distribution.membership:Membership", "telling", "report_due"),
    ("otpy.machines.overlapping_partitions:Peer", "accounts", "reachable"),
]

for released, present in MODULES.items():
    module = import_module(present)
    package, _, name = released.rpartition(".")
    sys.modules[released] = module
    setattr(import_module(package), name, module)
for present, old, new in NAMES:
    module = import_module(present)
    setattr(module, old, getattr(module, new))
for owner, old, new in ATTRIBUTES:
    setattr(resolve_name(owner), old, property(attrgetter(new)))

transport = import_module("otpy.distribution.transport")
transport.MAX_MESSAGE = resolve_name("otpy.distribution.fragments:MAX_MESSAGE")

# A test replaces ``mask``, so otpy must call the method by that name.
DeadPids = resolve_name("otpy.cluster._dead_pids:DeadPids")
DeadPids.mask = DeadPids.mark_dead
DeadPids.mark_dead = lambda self, pid: self.mask(pid)

# A test compares a peer's report with a dict, which did not have the peer itself.
Overlaps = resolve_name("otpy.machines.overlapping_partitions:OverlappingPartitions")
on_report = Overlaps.on_report
Overlaps.on_report = lambda self, peer, names: on_report(
    self, peer, names and dict.fromkeys(name for name in names if name != peer)
)

# A test replaces ``encode_signal_apart`` by a function of the signal alone, after the start.
routing = import_module("otpy.distribution.routing")
encode_signal_apart = routing.encode_signal_apart


def encode(signal, form):
    if routing.encode_signal_apart is encode:
        return encode_signal_apart(signal, form)
    return routing.encode_signal_apart(signal)


routing.encode_signal_apart = encode
frames = import_module("otpy.distribution.frames")
Form = resolve_name("otpy.distribution.codec:Form")
frames.encode_signal_apart = lambda signal, form=Form.MESSAGE, *more: encode_signal_apart(
    signal, form, *more
)

# A test makes a task's child specification, for which the supervisor is now needed.
tasks = import_module("otpy.task_supervisor")
self_pid = resolve_name("otpy.process:self_pid")
tasks.spec = lambda called, *args, **options: tasks._spec(called, self_pid(), *args, **options)
