"""Signatures and annotations of users' functions.

An annotation needs no quotes around a name that only the type checker imports.
``inspect.signature`` and ``__annotations__`` raise ``NameError`` for it; these functions do not.
"""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable
from typing import Any


def signature(function: Callable[..., Any], follow_wrapped: bool = True) -> inspect.Signature:
    """Return what ``inspect.signature`` does; an unknown name is a ``ForwardRef``."""
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def annotations(function: Callable[..., Any]) -> dict[str, Any]:
    return get_annotations(function, format=Format.FORWARDREF)
