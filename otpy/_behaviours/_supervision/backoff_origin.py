"""Whether a child's ``backoff`` comes from the user, or is implied by one of otpy's options."""

from typing import Any

from otpy._behaviours._callback_module import ChildClass
from otpy._behaviours._supervision.titles import title_of
from otpy._behaviours.child_spec import ChildSpec, ElectedSpec
from otpy._runtime._role import Role
from otpy._runtime.node import Node
from otpy.terms.errors import BadArgument
from otpy.terms.values import is_tuple, type_of


def has_written_backoff(node: Node, spec: ChildSpec) -> bool:
    """Return whether the user has given the child a ``backoff=``, instead of otpy implying one.

    ``Command``, ``every=`` and ``election=`` can each imply ``backoff=True``. A specification does
    not record who has set that value, so in these cases it counts only in the user's own class.
    """
    if spec.backoff is None or spec.backoff is False or not node.own(Role).has_user_code:
        return False
    if spec.backoff is not True:
        return True
    if (cls := _class_with_backoff(spec)) is not None:
        return cls._otpy_has_users_backoff
    return not isinstance(spec, ElectedSpec)


def _class_with_backoff(spec: ChildSpec) -> type[ChildClass] | None:
    cls: Any = spec.code[0] if is_tuple(spec.code) and spec.code else None
    if issubclass(type_of(cls), type) and issubclass(cls, ChildClass):
        found: type[ChildClass] = cls
        if spec.backoff == found._otpy_child_options.get("backoff"):
            return found
    return None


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
    cls = _class_with_backoff(spec)
    if cls is None:
        return True
    restart = cls._otpy_child_options.get("restart", cls._otpy_default_restart)
    return cls._otpy_states_backoff and restart == "temporary"
