"""The internals that the released conformance tests import, at the places that they had then.

``test_conformance.py`` makes this file the ``__init__.py`` of the released tests, so that it also
runs in the programs that they start.
"""

import sys
from importlib import import_module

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
    ("otpy.runtime._current", "HERE", "THREAD"),
]

for released, present in MODULES.items():
    module = import_module(present)
    package, _, name = released.rpartition(".")
    sys.modules[released] = module
    setattr(import_module(package), name, module)
for present, old, new in NAMES:
    module = import_module(present)
    setattr(module, old, getattr(module, new))
