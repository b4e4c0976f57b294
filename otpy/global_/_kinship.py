"""Tells whether the holder of a global name does the same job as a process that would stand by.

Two applications on one host join one cluster. If both use a name, one of the jobs would never run.
Two releases of one application must pass, so a class may move within its top-level package, a
script stands for its module, and ``@formerly`` counts on both sides.
"""

import re
import sys
from pathlib import Path
from typing import Any

from otpy import erpc
from otpy._distribution.codec.naming import former_names, module_name
from otpy._inspection.answers import answer
from otpy._runtime.node import Node
from otpy._runtime.reports import class_of, stands_for_another
from otpy.terms.errors import OtpyError
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

QUESTION = "class_names"
MAIN = re.compile(r"^__(mp_)?main__(?=:)")  # a script's module, also in a child of multiprocessing
TIMEOUT = 2.0  # seconds to wait for the holder's node


def why_stranger(node: Node, name: Any, pid: Pid, holder: Pid) -> str | None:
    """Return why ``pid`` must not wait for ``holder``; None also if that is not known."""
    ours = class_names(node, pid)[QUESTION]
    if not ours or node.is_here(holder):  # the claims of a node are compared with each other
        return None
    try:
        found = erpc.call(holder.node, answer, QUESTION, {"pid": holder}, timeout=TIMEOUT)
    except OtpyError:
        return None
    theirs: list[str] = found.get(QUESTION, [])
    if not theirs or any(_is_same(one, other) for one in ours for other in theirs):
        return None
    return (
        f"{ours[0]} would never run, because {theirs[0]} on {holder.node} has the name "
        f"Global({shown(name)}). If that is another application, give each its own OTPY_COOKIE, or "
        "with OTPY_CLUSTER its own OTPY_CLUSTER_NAME. If it is another job, give each its own "
        f'name. If you have renamed the class, write @formerly("{theirs[0]}") above it'
    )


def class_names(node: Node, pid: Pid) -> dict[str, Any]:
    """Answer with the present and former names of a process's class, if that is the user's."""
    kind = None if (proc := node.procs.get(pid)) is None else class_of(proc)
    if not isinstance(kind, type) or stands_for_another(kind):
        return {QUESTION: []}
    names = (f"{module_name(kind.__module__)}:{kind.__qualname__}", *former_names(kind))
    script = Path(getattr(sys.modules.get("__main__"), "__file__", None) or "__main__").stem
    return {QUESTION: [MAIN.sub(lambda _: script, name) for name in names]}


def _is_same(one: str, other: str) -> bool:
    (module, _, name), (other_module, _, other_name) = one.partition(":"), other.partition(":")
    parts, others = module.split("."), other_module.split(".")
    is_near = parts[0] == others[0] or parts == others[-1:] or others == parts[-1:]
    return name == other_name and is_near
