"""The names of functions and classes that have moved since they were released.

Nodes send a function or class as its name, ``module:qualname``. After a move it is still sent and
received under its released name, because nodes of earlier versions know no other.
``tests/released/test_wire_names.py`` compares all public names with the released version.
"""

# The released module of functions and classes, the present one, and their names.
MOVED: tuple[tuple[str, str, str], ...] = (
    (
        "otpy.behaviours._app_spec",
        "otpy.behaviours._application_spec",
        "Application ApplicationSpec",
    ),
    ("otpy.behaviours._enter", "otpy.behaviours._start", "enter_loop"),
    ("otpy.behaviours._flags", "otpy.behaviours.supervisor", "Flags init"),
    ("otpy.behaviours._registry", "otpy.behaviours._registry_server", "Registry"),
    ("otpy.behaviours._remote", "otpy.distribution.erpc", "run run_later"),
    ("otpy.behaviours._remote", "otpy.distribution.rpc", "BadRpc"),
    (
        "otpy.behaviours._reqids",
        "otpy.behaviours._requests",
        "Request RequestId RequestIds reqids_add reqids_new reqids_size reqids_to_list",
    ),
    ("otpy.behaviours._rex", "otpy.distribution.rpc", "in_turn"),
    (
        "otpy.behaviours._stage_loop",
        "otpy.behaviours._stage_messages",
        "Ask Cancel Closed Events Leave Options Subscribe Subscription",
    ),
    ("otpy.cron.entry", "otpy.cron.callables", "Call"),
    ("otpy.cron.scheduler", "otpy.cron.options", "CronOptions"),
    ("otpy.cron.scheduler", "otpy.cron.slot", "Slot SlotLost"),
    (
        "otpy.ra._applier",
        "otpy.ra._answers",
        "Applied Rejected cast_if_connected send_if_connected",
    ),
    ("otpy.ra._applier", "otpy.ra._applier_messages", "AuxCommand"),
    ("otpy.ra._applier", "otpy.ra._effects", "MachineEvent"),
    ("otpy.runtime.belongings", "otpy.runtime.resources", "controlling_process disown own"),
    ("otpy.runtime.dictionary", "otpy.runtime.process", "delete get get_keys put"),
    ("otpy.runtime.info", "otpy.runtime.process", "alive info list_"),
    ("otpy.runtime.outside", "otpy.runtime.offload", "await_coroutine blocking"),
    (
        "otpy.runtime.times",
        "otpy.runtime.process",
        "cancel_timer monotonic_time read_timer send_after start_timer",
    ),
    ("otpy.runtime.units", "otpy.runtime.arguments", "hours minutes seconds"),
    ("otpy.terms.calls", "otpy.terms.signals", "From"),
)

# By module, then by name: the module where it is now, and the one that it was released in.
_NOW: dict[str, dict[str, str]] = {}
_RELEASED: dict[str, dict[str, str]] = {}
for _old, _new, _names in MOVED:
    for _name in _names.split():
        _NOW.setdefault(_old, {})[_name] = _new
        _RELEASED.setdefault(_new, {})[_name] = _old


def released_name(module: str, qualname: str) -> tuple[str, str]:
    """Return the name for other nodes of what is at ``module:qualname``."""
    return _moved(_RELEASED, module, qualname), qualname


def current_name(module: str, qualname: str) -> tuple[str, str]:
    """Return where the function or class is that another node names so."""
    return _moved(_NOW, module, qualname), qualname


def _moved(table: dict[str, dict[str, str]], module: str, qualname: str) -> str:
    names = table.get(module)  # almost always None: this runs for each object that is sent
    return module if names is None else names.get(qualname.partition(".")[0], module)


__all__ = ["MOVED", "current_name", "released_name"]
