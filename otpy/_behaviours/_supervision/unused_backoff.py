"""The refusal of a ``backoff`` on a child that is never restarted."""

from otpy._behaviours._supervision.expected_ends import class_with_backoff
from otpy._behaviours._supervision.titles import title_of
from otpy._behaviours.child_spec import ChildSpec
from otpy.terms.errors import BadArgument


def check_backoff(spec: ChildSpec) -> None:
    """Raise ``BadArgument`` if the user wants pauses between the restarts of a temporary child."""
    if spec.backoff is not None and spec.backoff is not False and _is_explicit(spec):
        raise BadArgument(
            f"the child {title_of(spec)} has backoff=, but is never restarted, because its restart "
            'type is "temporary", which is the default for tasks. To keep it running, give it '
            'restart="permanent"; otherwise remove backoff='
        )


def _is_explicit(spec: ChildSpec) -> bool:
    """Return False if ``every=`` has implied the backoff, or a later ``restart=`` overrules it."""
    cls = class_with_backoff(spec)
    if cls is None:
        return True
    restart = cls._otpy_child_options.get("restart", cls._otpy_default_restart)
    return cls._otpy_states_backoff and restart == "temporary"
