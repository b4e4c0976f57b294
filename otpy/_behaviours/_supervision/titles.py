"""The text by which a warning names a child, so that the user can find it in the program."""

from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime.reports import code_name
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of


def title_of(spec: ChildSpec) -> str:
    """Return the class of a child, or else the function or class that otpy's own class runs.

    The id is only the last resort, because dynamic children have none, or each has its own.
    """
    code = spec.code[0] if is_tuple(spec.code) and spec.code else None
    is_class = issubclass(type_of(code), type)
    if is_class and not code_name(code).startswith("otpy."):
        return class_name(code)
    function, args = spec.start
    if code_name(function).startswith("otpy."):
        given = next(filter(callable, args), None)
        if given is not None:
            return code_name(given)
    if issubclass(type_of(spec.id), type):
        return class_name(spec.id)
    return shown(spec.id)
