"""The warning about a ``backoff`` on a child that is never restarted."""

from otpy.behaviours._supervision.expected_ends import class_with_backoff
from otpy.behaviours._supervision.titles import title_of
from otpy.behaviours.child_spec import ChildSpec
from otpy.runtime._mistakes import warn_once
from otpy.runtime.logger import logger
from otpy.runtime.node import Node

LOG = logger("otpy.supervisor")
WARNING = (
    "The child {} has backoff=, but is never restarted, because its restart type is "
    '"temporary", which is the default for tasks. To keep it running, give it restart="permanent"'
)


def check_backoff(node: Node, spec: ChildSpec) -> None:
    """Warn if the user has asked for pauses between the restarts of this temporary child."""
    if spec.backoff is not None and spec.backoff is not False and _is_explicit(spec):
        warn_once(node, "unused_backoff", WARNING.format(title_of(spec)), LOG)


def _is_explicit(spec: ChildSpec) -> bool:
    """Return False if ``every=`` has implied the backoff, or a later ``restart=`` overrules it."""
    cls = class_with_backoff(spec)
    if cls is None:
        return True
    restart = cls._otpy_child_options.get("restart", cls._otpy_default_restart)
    return cls._otpy_states_backoff and restart == "temporary"
